//! The thread of the journal, and that of the own logs.

use std::error::Error;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Instant;

use raft::eraftpb::Message;
use raftring::raft_rs::{SaveThread, from_raft_rs};
use raftring::{MemberId, SnapshotStatus};

use super::appliers::Appliers;
use crate::disk::{Dir as _, reserve};
use crate::group::ports::Input;
use crate::shards::barrier::LogJob;
use crate::shards::journal::{Commit, Journal, ShardRecord};
use crate::shards::logs::ShardLogs;
use crate::shards::traffic::{ShardEvent, WorkerInput};
use crate::snapshot::base::MemberBase;
use crate::snapshot::snapshot_file;
use crate::system::backup_files::BackupFiles;
use crate::system::directory::Directory;
use crate::system::snapshots;
use crate::{Failure, Sharded};

/// The batches that share the next fsync.
#[derive(Default)]
pub(super) struct Batches {
    pub(super) records: Vec<ShardRecord>,
    /// The raft thread and the number of each.
    pub(super) numbers: Vec<(usize, u64)>,
}

pub(super) enum LogTask {
    Commit(Commit),
    Jobs(Vec<(u16, LogJob)>),
    Create(Vec<(u16, MemberBase)>),
    Delete(u16),
    ForgetPart,
}

pub(super) fn start_journal<S: Sharded>(
    mut journal: Journal<Directory>,
    appliers: &Appliers<S>,
    logs: Sender<LogTask>,
) -> io::Result<SaveThread<Batches>> {
    let (router, metrics) = (Arc::clone(&appliers.router), appliers.transport.metrics().member.clone());
    let write = move |Batches { records, numbers }| {
        let began = Instant::now();
        let commit = journal.write(records).map_err(|error| {
            let copy = io::Error::new(error.kind(), error.to_string());
            router.check(Err(error.into()));
            copy
        })?;
        // First, because the jobs that follow from these records count on them.
        if let Some(commit) = commit {
            metrics.observe_sync(began.elapsed());
            let _ = logs.send(LogTask::Commit(commit));
        }
        numbers
            .into_iter()
            .for_each(|(lane, number)| router.lanes[lane].inbox.push_report(WorkerInput::Durable(number)));
        Ok(())
    };
    SaveThread::start(write, || ())
}

pub(super) struct LogThread<S: Sharded> {
    pub(super) dir: Directory,
    pub(super) logs: ShardLogs<Directory>,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) backups: BackupFiles,
}

impl<S: Sharded> LogThread<S> {
    /// Returns when all senders are gone.
    pub(super) fn run(mut self, tasks: &Receiver<LogTask>) -> Result<(), Failure> {
        let (router, mut next_tick) = (Arc::clone(&self.appliers.router), Instant::now());
        let reports = &mut |shard, report| router.push(shard, ShardEvent::Log(report));
        while !self.dir.is_cancelled() {
            match tasks.recv_timeout(next_tick.saturating_duration_since(Instant::now())) {
                Ok(LogTask::Commit(commit)) => self.logs.file(commit, &router.registry, reports)?,
                Ok(LogTask::Jobs(log_jobs)) => {
                    for (shard, job) in log_jobs {
                        match job {
                            LogJob::Request(request) => {
                                self.logs.serve(shard, request, &router.registry, reports)?
                            }
                            LogJob::SendSnapshot(message) => self.send_snapshot(shard, *message),
                            LogJob::OpenSnapshot(index, reader) => {
                                _ = reader.send(self.open_snapshot(shard, index))
                            }
                        }
                    }
                }
                Ok(LogTask::Create(bases)) => {
                    self.appliers.open(self.logs.create(self.appliers.transport.id().0, bases)?)
                }
                Ok(LogTask::Delete(shard)) => self.logs.delete(shard, &router.table(), reports)?,
                Ok(LogTask::ForgetPart) => self.logs.forget_part()?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + router.config.tick();
                self.logs.tick(&router.registry, reports);
                if self.backups.make_room(
                    || self.dir.free_bytes(),
                    reserve(router.config.log_bytes, router.registry.volume_bytes()),
                ) {
                    slog::warn!(
                        router.config.logger,
                        "a backup is cancelled, because writes need its space: make room on the disk"
                    );
                }
            }
        }
        Ok(())
    }

    fn send_snapshot(&self, shard: u16, message: Message) {
        let (router, to, index) =
            (&self.appliers.router, message.to, message.get_snapshot().get_metadata().index);
        let send = || -> Result<(), Box<dyn Error>> {
            let reported = Arc::clone(router);
            let report_loss = move || reported.push(shard, ShardEvent::Input(Input::SnapshotIsLost(index)));
            let source = snapshots::source(
                self.logs.dir_of(shard).path().join(snapshot_file::name(index)),
                report_loss,
            )?;
            // The transport reports the outcome to the mailbox.
            drop(
                self.appliers
                    .group(shard)
                    .ok_or("its replica has moved away")?
                    .send_snapshot(from_raft_rs(message)?, source),
            );
            Ok(())
        };
        if let Err(error) = send() {
            slog::info!(router.config.logger, "shard {}: a snapshot cannot be sent: {}", shard, error);
            router.push(shard, ShardEvent::SnapshotSent(MemberId(to), SnapshotStatus::Failure));
        }
    }

    fn open_snapshot(&mut self, shard: u16, index: u64) -> io::Result<Box<dyn Read + Send>> {
        let file = fs_err::File::open(self.logs.dir_of(shard).path().join(snapshot_file::name(index)))?;
        Ok(Box::new(self.backups.add(file)))
    }
}
