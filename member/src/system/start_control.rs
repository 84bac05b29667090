//! What a start shares with the threads that watch or cancel it.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use raftring::Transport;

use crate::apply::progress::Saving;
use crate::error::lock;
use crate::{Failure, StartProgress};

#[derive(Default)]
pub(crate) struct StartControl {
    pub(super) reads: Arc<DirectoryReads>,
    /// Cancels the save of a kept state.
    pub(super) saving: Arc<Saving>,
    pub(super) transport: OnceLock<Transport>,
    pub(crate) progress: Arc<Mutex<StartProgress>>,
    pub(super) is_local: bool,
}

impl StartControl {
    /// Returns the control for a member of a `LocalCluster`. Such a member starts faster: no earlier cluster had its URL, and all
    /// members start at the same time.
    pub(crate) fn local() -> Self {
        Self { is_local: true, ..Self::default() }
    }

    /// Cancels the start. From now on reads of the data directory fail, and the member's threads exit without finishing their
    /// work.
    pub(crate) fn cancel(&self) {
        self.reads.is_cancelled.store(true, Relaxed);
        self.saving.cancel();
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.reads.is_cancelled()
    }

    /// Fails if the start is cancelled.
    pub(super) fn check(&self) -> Result<(), Failure> {
        Ok(self.reads.count(0)?)
    }

    pub(crate) fn report(&self, progress: StartProgress) {
        let mut current = lock(&self.progress);
        self.reads.bytes.store(0, Relaxed);
        *current = progress;
    }

    pub(crate) fn progress(&self) -> StartProgress {
        let mut progress = lock(&self.progress);
        if let StartProgress::ReadingLog { bytes } | StartProgress::Replaying { bytes } = &mut *progress {
            *bytes = self.reads.bytes.load(Relaxed);
        }
        progress.clone()
    }

    pub(crate) fn transport(&self) -> Option<&Transport> {
        self.transport.get()
    }
}

/// Counts and cancels the reads of a data directory. A scan, a restore and a replay all read their files piece by piece.
#[derive(Default)]
pub(super) struct DirectoryReads {
    bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl DirectoryReads {
    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }

    /// Counts a read of `bytes`, or fails if the start is cancelled.
    pub(super) fn count(&self, bytes: usize) -> io::Result<()> {
        if self.is_cancelled() {
            // The kind is not `Interrupted`, because readers would retry that.
            return Err(io::Error::other("the start of the member was cancelled"));
        }
        self.bytes.fetch_add(bytes as u64, Relaxed);
        Ok(())
    }
}
