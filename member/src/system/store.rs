//! The threads that work on the log: one appends, and one reads old entries and truncates.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use raftring::raft_rs::{Inbox, SaveThread};

use super::backup_files::BackupFiles;
use super::directory::Directory;
use super::host::spawn;
use crate::disk::Dir as _;
use crate::error::{catching, lock};
use crate::group::ports::{Input, Store};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Job, Segments, Usage};
use crate::wal::writer::Writer;
use crate::{Failure, StateMachine};

pub(super) struct DiskStore<S: StateMachine> {
    dir: Directory,
    inbox: Arc<Inbox<Input<S>>>,
    /// The raft thread uses it only while the appending thread is idle.
    writer: Arc<Mutex<Writer<Directory, MemberBase>>>,
    appends: SaveThread<Record>,
    jobs: Jobs,
    backups: BackupFiles,
}

impl<S: StateMachine> DiskStore<S> {
    pub(super) fn start(
        dir: Directory,
        writer: Writer<Directory, MemberBase>,
        inbox: &Arc<Inbox<Input<S>>>,
    ) -> Result<Self, Failure> {
        let jobs = Jobs::start(&writer.segments, inbox)?;
        let writer = Arc::new(Mutex::new(writer));
        let (shared_writer, woken) = (Arc::clone(&writer), Arc::clone(inbox));
        let appends =
            SaveThread::start(move |record| lock(&shared_writer).write(&record), move || woken.saved())?;
        Ok(Self { dir, inbox: Arc::clone(inbox), writer, appends, jobs, backups: BackupFiles::default() })
    }
}

impl<S: StateMachine> Store for DiskStore<S> {
    fn persist(&mut self, record: &Record) -> io::Result<()> {
        self.appends.saved(true)?;
        lock(&self.writer).write(record)
    }

    fn begin_persist(&mut self, record: Record) -> io::Result<()> {
        let bytes = record.entries.iter().map(|entry| entry.data.len()).sum();
        let begun = self.appends.begin(record.entries.len(), bytes, |waiting| {
            waiting.extend(record);
            Ok(())
        });
        begun.map(drop)
    }

    fn persisted(&mut self, all: bool) -> io::Result<u64> {
        self.appends.saved(all)
    }

    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
        snapshot_file::checkpoint(&self.dir, snapshot)
    }

    fn install(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure> {
        self.appends.saved(true)?;
        self.jobs.finish();
        let mut writer = lock(&self.writer);
        writer.install(manifest)?;
        self.jobs = Jobs::start(&writer.segments, &self.inbox)?;
        Ok(())
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        if let Some((queue, _)) = &self.jobs.running {
            // A thread that has failed has reported why.
            let _ = queue.send(job);
        }
    }

    fn usage(&self) -> Usage {
        self.jobs.segments.usage()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.dir.free_bytes()
    }

    fn has_snapshot(&self, index: u64) -> io::Result<bool> {
        self.dir.has(&snapshot_file::name(index))
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>> {
        let file = fs_err::File::open(self.dir.path().join(snapshot_file::name(index)))?;
        Ok(Box::new(self.backups.add(file)))
    }

    fn cancel_backups(&mut self, reserve: u64) -> bool {
        self.backups.make_room(|| self.dir.free_bytes(), reserve)
    }

    fn remove_snapshot(&mut self, index: u64) -> io::Result<()> {
        self.dir.remove(&snapshot_file::name(index))
    }
}

/// The thread for the jobs of one log. Its queue has one read for each follower, and the checkpoints.
struct Jobs {
    segments: Arc<Segments<Directory, MemberBase>>,
    running: Option<(Sender<Job<MemberBase>>, JoinHandle<()>)>,
}

impl Jobs {
    fn start<S: StateMachine>(
        segments: &Arc<Segments<Directory, MemberBase>>,
        inbox: &Arc<Inbox<Input<S>>>,
    ) -> Result<Self, Failure> {
        let (queue, jobs) = channel();
        let (log, inbox) = (Arc::clone(segments), Arc::clone(inbox));
        let thread = spawn("raft-segments", move || {
            for job in jobs {
                let done = catching(|| log.run(job));
                let has_failed = done.is_err();
                inbox.push_report(Input::Store(done));
                if has_failed {
                    return;
                }
            }
        })?;
        Ok(Self { segments: Arc::clone(segments), running: Some((queue, thread)) })
    }

    /// Returns when all jobs are done.
    fn finish(&mut self) {
        if let Some((queue, thread)) = self.running.take() {
            drop(queue);
            let _ = thread.join();
        }
    }
}

/// The directory must not be unlocked while a job changes it.
impl Drop for Jobs {
    fn drop(&mut self) {
        self.finish();
    }
}
