//! Writes the snapshot of a running member. A snapshot that fails is only a file to discard, so it never stops the member.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::progress::Saving;
use super::work::Report;
use crate::Failure;
use crate::disk::{Dir, check_room};
use crate::error::catching;
use crate::rules::Rule;
use crate::snapshot::checkpoint::Checkpoint;
use crate::snapshot::snapshot_file;

/// The cure for a snapshot that is newer than its index.
pub(crate) const FREEZE_COPY: &str = "let `StateMachine::copy` return a frozen view or `None`, and check that later writes do not change a `frozen_view`";

/// The error of a copy that writes have reached.
#[derive(Debug, thiserror::Error)]
#[error("{FREEZE_COPY}")]
pub(crate) struct NotFrozen;

/// One snapshot to write.
pub(crate) struct Attempt {
    pub(crate) checkpoint: Checkpoint,
    /// The bytes that must stay free on the volume.
    pub(crate) reserve: u64,
    pub(crate) saving: Arc<Saving>,
}

impl Attempt {
    /// `save` only reads the state, so the member survives its panic, too.
    pub(crate) fn run(
        self,
        dir: &impl Dir,
        save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<Report, Failure> {
        match catching(|| Ok(self.write(dir, save)?)) {
            Ok(bytes) => {
                Ok(Report::Checkpoint(Box::new(Checkpoint { file_bytes: Some(bytes), ..self.checkpoint })))
            }
            Err(failure) => {
                // If even that fails, the next snapshot or the next start removes the file.
                let _ = snapshot_file::remove_part(dir);
                report_of(failure)
            }
        }
    }

    fn write(&self, dir: &impl Dir, save: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<u64> {
        self.saving.check()?;
        let reserve = kept_free(self.reserve, dir.free_bytes()?);
        let before_write = |offset: u64, bytes: u64| {
            if Rule::SnapshotKeepsReserve.holds() {
                check_room(dir, bytes, reserve)?;
            }
            self.saving.bytes.store(offset + bytes, Relaxed);
            Ok(())
        };
        snapshot_file::write_checked(dir, &self.checkpoint.head, &before_write, |to| {
            let mut to = Watched { to, saving: &self.saving, error: None };
            let saved = save(&mut to);
            to.error.map_or(saved, Err)
        })
    }
}

/// The bytes that a snapshot leaves free. On a volume that is nearly full a small one is still taken, because it lets the log be
/// truncated.
pub(crate) fn kept_free(reserve: u64, free: u64) -> u64 {
    reserve.min(free - free / 8)
}

/// What the node learns of a snapshot that has failed.
pub(crate) fn report_of(failure: Failure) -> Result<Report, Failure> {
    Ok(match failure {
        Failure::Disk(error) if error.get_ref().is_some_and(|error| error.is::<NotFrozen>()) => {
            Report::CopyIsNotFrozen
        }
        failure if !Rule::FailedSnapshotIsDiscarded.holds() => return Err(failure),
        Failure::Disk(error) if error.kind() == io::ErrorKind::StorageFull => {
            Report::SnapshotFailed(format!("{error}: make room on the disk"))
        }
        Failure::Disk(error) => Report::SnapshotFailed(error.to_string()),
        Failure::Panicked(text) => Report::SnapshotFailed(format!("the state machine has panicked: {text}")),
        failure => Report::SnapshotFailed(failure.to_string()),
    })
}

/// Keeps the first error, because the state machine may wrap or ignore it.
struct Watched<'a> {
    to: &'a mut dyn Write,
    saving: &'a Saving,
    error: Option<io::Error>,
}

impl Watched<'_> {
    fn watch<T>(&mut self, call: impl FnOnce(&mut dyn Write) -> io::Result<T>) -> io::Result<T> {
        self.saving.check().and_then(|()| call(self.to)).inspect_err(|error| {
            self.error.get_or_insert_with(|| io::Error::new(error.kind(), error.to_string()));
        })
    }
}

impl Write for Watched<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.watch(|to| to.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.watch(|to| to.flush())
    }
}
