//! The store of a `Member`, with the two threads that work on its log: one appends, and one reads old entries and truncates.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use raftring::raft_rs::{Inbox, SaveThread};

use super::backup_files::BackupFiles;
use super::directory::Directory;
use super::host::spawn;
use crate::disk::Dir as _;
use crate::error::{catching, lock};
use crate::group::blocking_executor::Store;
use crate::group::delay::SharedMeter;
use crate::group::ports::{Input, OwnDisk};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Done, Job, Segments, Usage};
use crate::wal::writer::Writer;
use crate::{Failure, StateMachine};

pub(super) struct DiskStore<S: StateMachine> {
    dir: Directory,
    inbox: Arc<Inbox<Input<S>>>,
    /// The raft thread uses the writer only while the appending thread is idle.
    writer: Arc<Mutex<Writer<Directory, MemberBase>>>,
    appends: SaveThread<Record>,
    meter: SharedMeter,
    jobs: Jobs,
    backups: BackupFiles,
}

impl<S: StateMachine> DiskStore<S> {
    pub(super) fn start(
        dir: Directory,
        writer: Writer<Directory, MemberBase>,
        meter: SharedMeter,
        inbox: &Arc<Inbox<Input<S>>>,
    ) -> Result<Self, Failure> {
        let jobs = Jobs::start(&writer.segments, Arc::clone(&meter), inbox)?;
        let writer = Arc::new(Mutex::new(writer));
        let shared_writer = Arc::clone(&writer);
        let raft_inbox = Arc::clone(inbox);
        let shared_meter = Arc::clone(&meter);
        let write = move |record| write_and_measure(&shared_writer, &record, &shared_meter);
        let appends = SaveThread::start(write, move || raft_inbox.saved())?;
        Ok(Self {
            dir,
            inbox: Arc::clone(inbox),
            writer,
            appends,
            meter,
            jobs,
            backups: BackupFiles::default(),
        })
    }
}

fn write_and_measure(
    writer: &Mutex<Writer<Directory, MemberBase>>,
    record: &Record,
    meter: &SharedMeter,
) -> io::Result<()> {
    let began = Instant::now();
    lock(writer).write(record)?;
    lock(meter).note_sync(began.elapsed());
    Ok(())
}

impl<S: StateMachine> Store for DiskStore<S> {
    fn persist(&mut self, record: &Record) -> io::Result<()> {
        self.appends.saved(true)?;
        write_and_measure(&self.writer, record, &self.meter)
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
        self.jobs = Jobs::start(&writer.segments, Arc::clone(&self.meter), &self.inbox)?;
        Ok(())
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        if let Some(thread) = &self.jobs.thread {
            // A thread that has failed has reported the cause.
            let _ = thread.queue.send(job);
        }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.dir.free_bytes()
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>> {
        let file = fs_err::File::open(self.dir.path().join(snapshot_file::name(index)))?;
        Ok(Box::new(self.backups.add(file)))
    }
}

impl<S: StateMachine> OwnDisk for DiskStore<S> {
    fn usage(&self) -> Usage {
        self.jobs.segments.usage()
    }

    fn begin_probe(&mut self) {
        self.submit(Job::Probe);
    }

    fn has_snapshot(&self, index: u64) -> io::Result<bool> {
        self.dir.has(&snapshot_file::name(index))
    }

    fn remove_snapshot(&mut self, index: u64) -> io::Result<()> {
        self.dir.remove(&snapshot_file::name(index))
    }

    fn cancel_backups(&mut self, reserve: u64) -> bool {
        self.backups.make_room(|| self.dir.free_bytes(), reserve)
    }
}

/// The background jobs of one log.
struct Jobs {
    segments: Arc<Segments<Directory, MemberBase>>,
    /// `None` after `finish`.
    thread: Option<JobThread>,
}

struct JobThread {
    /// The queue needs no limit: it has at most one read for each follower, one probe, and the truncations.
    queue: Sender<Job<MemberBase>>,
    handle: JoinHandle<()>,
}

impl Jobs {
    fn start<S: StateMachine>(
        segments: &Arc<Segments<Directory, MemberBase>>,
        meter: SharedMeter,
        inbox: &Arc<Inbox<Input<S>>>,
    ) -> Result<Self, Failure> {
        let (queue, jobs) = channel();
        let log = Arc::clone(segments);
        let inbox = Arc::clone(inbox);
        let handle = spawn("raft-segments", move || {
            for job in jobs {
                let began = Instant::now();
                let done = catching(|| log.run(job));
                // A write of the log does not wait behind other jobs, so only the probe itself is timed.
                if matches!(done, Ok(Done::Probed(_))) {
                    lock(&meter).note_sync(began.elapsed());
                }
                let has_failed = done.is_err();
                inbox.push_report(Input::Store(done));
                if has_failed {
                    return;
                }
            }
        })?;
        Ok(Self { segments: Arc::clone(segments), thread: Some(JobThread { queue, handle }) })
    }

    /// Returns when all jobs are done.
    fn finish(&mut self) {
        if let Some(JobThread { queue, handle }) = self.thread.take() {
            drop(queue);
            let _ = handle.join();
        }
    }
}

/// The directory must not be unlocked while a job changes it.
impl Drop for Jobs {
    fn drop(&mut self) {
        self.finish();
    }
}
