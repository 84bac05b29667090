//! Snapshot files on their way between members. Both ends verify the checksum.

use std::io;
use std::sync::Arc;

use raftring::{FileSink, FileSource, SinkError, SnapshotFolder, SnapshotSink, SnapshotSource};
use rustix::io::Errno;

use super::directory::Directory;
use super::shared::Shared;
use crate::disk::{Checksum, check_room};
use crate::error::lock;
use crate::group::node::Input;
use crate::{Config, StateMachine};

pub(super) struct SnapshotTransfers<S: StateMachine> {
    files: SnapshotFolder,
    shared: Arc<Shared<S>>,
}

impl<S: StateMachine> SnapshotTransfers<S> {
    /// Lets the inbox receive snapshots.
    pub(super) fn start(
        dir: &Directory,
        config: &Config,
        reserve: u64,
        shared: &Arc<Shared<S>>,
    ) -> io::Result<Self> {
        let files = SnapshotFolder::open(dir.path())?.with_reserve(reserve, 0);
        let no_room = format!(
            "a snapshot does not fit into {}, where {} KiB must stay free for the log",
            dir.path().display(),
            reserve >> 10
        );
        let (sinks, logger) = (files.clone(), config.logger.clone());
        // The inbox owns these functions.
        let weak = Arc::downgrade(shared);
        let report: OnError = Arc::new(move |error| {
            if let Some(shared) = weak.upgrade().filter(|_| *error == SinkError::Space)
                && shared.no_room.set(no_room.clone()).is_ok()
            {
                slog::warn!(logger, "{}: make room on the disk", no_room);
            }
        });
        let (weak, dir) = (Arc::downgrade(shared), dir.clone());
        let has_room: HasRoom = Arc::new(move |bytes| check_room(&dir, bytes, reserve).is_ok());
        shared.inbox.set_snapshot_sinks(move |index| {
            if weak.upgrade().is_some_and(|shared| lock(&shared.view).is_restoring) {
                return Err(SinkError::Failed("the member is still restoring the last snapshot".to_owned()));
            }
            let file = Box::new(sinks.sink(index).inspect_err(&*report)?);
            let (has_room, report) = (Arc::clone(&has_room), Arc::clone(&report));
            Ok(CheckedSink { file, checksum: Checksum::default(), has_room, report })
        });
        Ok(Self { files, shared: Arc::clone(shared) })
    }

    /// Opens a snapshot to send it. The node is notified if the file is missing, or turns out to be damaged.
    pub(super) fn source(&self, index: u64) -> io::Result<impl SnapshotSource + use<S>> {
        let inbox = Arc::clone(&self.shared.inbox);
        let report_loss = move || inbox.push_report(Input::SnapshotIsLost(index));
        let file = FileSource::open(self.files.file(index)).inspect_err(|error| {
            // A new snapshot would fail for the same reason.
            if !matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) {
                report_loss();
            }
        })?;
        if file.size() == 0 {
            report_loss();
        }
        Ok(CheckedSource { file, checksum: Checksum::default(), checked: 0, report_loss })
    }
}

/// Receives the errors of sinks.
type OnError = Arc<dyn Fn(&SinkError) + Send + Sync>;

/// True if so many more bytes leave the reserve free. A `FileSink` checks that only every few MiB.
type HasRoom = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// Refuses a damaged snapshot before the log is replaced by it.
struct CheckedSink {
    file: Box<FileSink>,
    checksum: Checksum,
    has_room: HasRoom,
    report: OnError,
}

impl SnapshotSink for CheckedSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError> {
        self.checksum.add(bytes);
        let room = if (self.has_room)(bytes.len() as u64) { Ok(()) } else { Err(SinkError::Space) };
        room.and_then(|()| self.file.write(bytes)).inspect_err(&*self.report)
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        if !self.checksum.is_whole() {
            return Err(SinkError::Failed(
                "the snapshot has a wrong checksum: check the sender's disk".to_owned(),
            ));
        }
        self.file.commit().inspect_err(&*self.report)
    }
}

/// A transfer that resumes is not checked here. If its receiver finds damage, the next transfer begins at the start.
struct CheckedSource<F> {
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

    #[test]
    fn only_a_snapshot_with_its_checksum_gets_a_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = SnapshotFolder::open(&dir).expect("it is there").with_reserve(0, 0);
        for (index, checked) in [(1, "other"), (2, "state")] {
            let file = Box::new(files.sink(index).expect("a file"));
            let (has_room, report): (HasRoom, OnError) = (Arc::new(|_| true), Arc::new(|_| ()));
            let mut sink = Box::new(CheckedSink { file, checksum: Checksum::default(), has_room, report });
            sink.write(b"state").expect("room");
            sink.write(&crc32fast::hash(checked.as_bytes()).to_le_bytes()).expect("room");
            assert_eq!(sink.commit().is_ok(), index == 2);
            assert_eq!(dir.path().join(snapshot_file::name(index)).exists(), index == 2);
        }
    }
}
