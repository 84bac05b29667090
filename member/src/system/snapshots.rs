//! Snapshot files on their way between members. Both ends verify the checksum.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use raftring::{FileSink, FileSource, SinkError, SnapshotFolder, SnapshotSink, SnapshotSource};
use rustix::io::Errno;

use super::directory::Directory;
use super::shared::Shared;
use crate::StateMachine;
use crate::disk::{Checksum, Dir as _, check_room};
use crate::error::lock;

/// Lets the inbox receive snapshots.
pub(super) fn receive<S: StateMachine>(
    shared: &Arc<Shared<S>>,
    dir: &Directory,
    reserve: u64,
) -> io::Result<SnapshotFolder> {
    // The inbox in `shared` owns these closures, so strong references would form a cycle.
    let weak = Arc::downgrade(shared);
    let reported = Arc::downgrade(shared);
    let sinks = Sinks::new(dir, reserve, move |text| {
        let Some(shared) = reported.upgrade() else { return };
        let is_first_report = shared.no_room.set(text.to_owned()).is_ok();
        if is_first_report {
            slog::warn!(shared.config.logger, "{}: make room on the disk", text);
        }
    })?;
    let files = sinks.files.clone();
    let is_restoring = move || weak.upgrade().is_some_and(|shared| lock(&shared.view).is_restoring);
    shared.inbox.set_snapshot_sinks(move |index| sinks.open(index, is_restoring()));
    Ok(files)
}

/// Receives snapshots into one directory.
pub(super) struct Sinks {
    files: SnapshotFolder,
    dir: Directory,
    reserve: u64,
    report: OnError,
}

impl Sinks {
    /// `no_room` gets the message whenever a snapshot does not fit.
    pub(super) fn new(
        dir: &Directory,
        reserve: u64,
        no_room: impl Fn(&str) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let files = SnapshotFolder::open(dir.path())?.with_reserve(reserve, 0);
        let path = dir.path().display();
        let kib = reserve >> 10;
        let text = format!("a snapshot does not fit into {path}, where {kib} KiB must stay free for the log");
        let report = Arc::new(move |error: &SinkError| {
            if *error == SinkError::Space {
                no_room(&text);
            }
        });
        Ok(Self { files, dir: dir.clone(), reserve, report })
    }

    pub(super) fn open(&self, index: u64, is_restoring: bool) -> Result<CheckedSink, SinkError> {
        if is_restoring {
            return Err(SinkError::Failed("the member is still restoring the last snapshot".to_owned()));
        }
        let file = Box::new(self.files.sink(index).inspect_err(&*self.report)?);
        let dir = self.dir.clone();
        let report = Arc::clone(&self.report);
        let path = self.files.file(index);
        Ok(CheckedSink { file, path, checksum: Checksum::default(), dir, reserve: self.reserve, report })
    }
}

/// Opens a snapshot to send it. `report_loss` is called if the file is missing, or turns out to be damaged.
pub(super) fn source<F: Fn()>(path: PathBuf, report_loss: F) -> io::Result<CheckedSource<F>> {
    let file = FileSource::open(path).inspect_err(|error| {
        // A lack of descriptors or memory is no loss of the file, and a new snapshot would fail for the same reason.
        if !matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) {
            report_loss();
        }
    })?;
    if file.size() == 0 {
        report_loss();
    }
    Ok(CheckedSource { file, checksum: Checksum::default(), checked: 0, report_loss })
}

/// Receives the errors of sinks.
type OnError = Arc<dyn Fn(&SinkError) + Send + Sync>;

/// Refuses a damaged snapshot before the log is replaced by it.
pub(super) struct CheckedSink {
    file: Box<FileSink>,
    /// The final name of the file.
    path: PathBuf,
    checksum: Checksum,
    dir: Directory,
    /// The bytes that must stay free. Each write checks them, whereas a `FileSink` checks only every few MiB.
    reserve: u64,
    report: OnError,
}

impl SnapshotSink for CheckedSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError> {
        self.checksum.add(bytes);
        let room = check_room(&self.dir, bytes.len() as u64, self.reserve).map_err(|_| SinkError::Space);
        room.and_then(|()| self.file.write(bytes)).inspect_err(&*self.report)
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        if !self.checksum.is_whole() {
            let cause = "the snapshot has a wrong checksum: check the sender's disk";
            return Err(SinkError::Failed(cause.to_owned()));
        }
        // A file at this index has the same state, and may be the member's own snapshot. The log knows the size and the head of that
        // file, and the sender's program may write a format that this one cannot restore.
        if self.path.try_exists()? {
            return Ok(self.dir.sync()?);
        }
        self.file.commit().inspect_err(&*self.report)
    }
}

/// Verifies a snapshot's checksum the first time that a transfer reads the file.
pub(super) struct CheckedSource<F> {
    file: FileSource,
    /// The checksum of the first `checked` bytes.
    checksum: Checksum,
    checked: u64,
    report_loss: F,
}

impl<F> CheckedSource<F> {
    fn read_and_check(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(offset, buffer)?;
        if offset == self.checked {
            self.checksum.add(&buffer[..length]);
            self.checked += length as u64;
        }
        if self.checked == self.file.size() && !self.checksum.is_whole() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot has a wrong checksum"));
        }
        Ok(length)
    }
}

impl<F: Fn() + Send + 'static> SnapshotSource for CheckedSource<F> {
    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_and_check(offset, buffer).inspect_err(|_| (self.report_loss)())
    }

    fn tag(&self) -> Option<Vec<u8>> {
        self.file.tag()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::snapshot_file;

    /// Receives a state at index 1, followed by the checksum of `checked`.
    fn receive(sinks: &Sinks, state: &str, checked: &str) -> Result<(), SinkError> {
        let mut sink = Box::new(sinks.open(1, false)?);
        sink.write(state.as_bytes())?;
        sink.write(&crc32fast::hash(checked.as_bytes()).to_le_bytes())?;
        sink.commit()
    }

    #[test]
    fn only_a_snapshot_with_its_checksum_gets_a_name_and_it_replaces_no_other() {
        let dir = tempfile::tempdir().expect("a directory");
        let locked = Directory::lock(dir.path()).expect("it is free");
        let sinks = Sinks::new(&locked, 0, |_| ()).expect("it is there");
        let path = dir.path().join(snapshot_file::name(1));
        assert!(receive(&sinks, "state", "other").is_err());
        assert!(!path.exists());
        for state in ["state", "STATE"] {
            assert_eq!(receive(&sinks, state, state), Ok(()));
            assert!(std::fs::read(&path).expect("it has its name").starts_with(b"state"));
        }
    }
}
