//! A file that a peer has sent to an engine.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Held;
use crate::runtime::helpers::Helpers;
use crate::runtime::oneshot;
use crate::snapshot::TemporaryFile;

/// The file of an engine, from its first byte on. A helper thread removes it when this is dropped.
pub(crate) struct OwnedFile {
    path: PathBuf,
    pub(super) removal: Held<Arc<TemporaryFile>>,
}

impl OwnedFile {
    pub(crate) fn new(helpers: Arc<Helpers>, file: &Arc<TemporaryFile>) -> Self {
        Self { path: file.path().to_owned(), removal: Held::new(helpers, Arc::clone(file)) }
    }
}

/// A file that a peer has sent with [`Peers::send_file`](crate::Peers::send_file). It is whole and synced, and has passed
/// [the checks](crate::manual::files#checks).
///
/// Read it, or rename it to keep it, and then call [`ReceivedFile::confirm`]. If this is dropped instead, the sender gets
/// [`FileRefusal::Declined`](crate::errors::FileRefusal::Declined). Either way, a file that is still at its path is removed.
#[must_use = "the transfer fails unless the file is confirmed"]
pub struct ReceivedFile {
    file: OwnedFile,
    confirmation: oneshot::Sender<()>,
}

impl ReceivedFile {
    pub(crate) const fn new(file: OwnedFile, confirmation: oneshot::Sender<()>) -> Self {
        Self { file, confirmation }
    }

    /// The temporary path in `Config::file_folder`. The next `SnapshotFolder::open` removes a file that a crash has left there.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// Tells the sender that the file was taken. It works on any thread, and never blocks.
    pub fn confirm(self) {
        self.confirmation.send(());
    }
}

impl fmt::Debug for ReceivedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReceivedFile").field(&self.path()).finish()
    }
}
