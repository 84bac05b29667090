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
use crate::snapshot::{kept_backup, snapshot_file};
use crate::wire::hello::Identity;

/// The cure for a snapshot that is newer than its index.
pub(crate) const FREEZE_COPY: &str = "let `StateMachine::copy` return a frozen view or `None`, and check that later writes do not change a `frozen_view`";

/// The error for a `StateMachine::copy` that later writes have changed.
#[derive(Debug, thiserror::Error)]
#[error("{FREEZE_COPY}")]
pub(crate) struct NotFrozen;

/// One snapshot to write.
pub(crate) struct Attempt {
    pub(crate) checkpoint: Checkpoint,
    /// The bytes that must stay free on the volume.
    pub(crate) reserve: u64,
    pub(crate) saving: Arc<Saving>,
    pub(crate) kept_replica: Option<Identity>,
}

impl Attempt {
    /// Writes the snapshot file, or discards it after a failure. `save` only reads the state, so the member also survives its
    /// panic.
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
                // If the removal fails too, the next snapshot or the next start removes the file.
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
        let save = |to: &mut dyn Write| {
            let mut to = CancellableWriter { to, saving: &self.saving, error: None };
            let saved = save(&mut to);
            to.error.map_or(saved, Err)
        };
        match &self.kept_replica {
            Some(identity) => kept_backup::write(dir, identity, &self.checkpoint, &before_write, save),
            None => snapshot_file::write_checked(dir, &self.checkpoint.head, &before_write, save),
        }
    }
}

/// Returns the bytes that a snapshot must leave free. A snapshot may always take an eighth of the free bytes: even on a nearly
/// full volume a small snapshot is worth taking, because it lets the log be truncated.
pub(crate) fn kept_free(reserve: u64, free: u64) -> u64 {
    reserve.min(free - free / 8)
}

/// Turns the failure of a snapshot into the report for the node.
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

/// The writer that `StateMachine::save` gets. It fails once the snapshot is cancelled, and keeps the first error, because the
/// state machine may wrap or ignore that error.
struct CancellableWriter<'a> {
    to: &'a mut dyn Write,
    saving: &'a Saving,
    error: Option<io::Error>,
}

impl CancellableWriter<'_> {
    fn checked<T>(&mut self, call: impl FnOnce(&mut dyn Write) -> io::Result<T>) -> io::Result<T> {
        let result = self.saving.check().and_then(|()| call(self.to));
        if let Err(error) = &result
            && self.error.is_none()
        {
            self.error = Some(io::Error::new(error.kind(), error.to_string()));
        }
        result
    }
}

impl Write for CancellableWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.checked(|to| to.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.checked(|to| to.flush())
    }
}
