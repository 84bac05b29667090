//! The steps of the two threads that wait for the disk: one writes the journal, and the other keeps the own logs.

use std::io::{self, Read};

use raft::eraftpb::Message;

use super::journal::{Commit, Journal, ShardRecord};
use super::logs::ShardLogs;
use super::own_log::UnopenedReplica;
use crate::disk::Dir;
use crate::shards::router::Router;
use crate::shards::worker::barrier::LogJob;
use crate::shards::worker::traffic::ShardEvent;
use crate::snapshot::base::MemberBase;
use crate::wire::ids::MemberId;
use crate::{Failure, Sharded};

/// The batches of all workers that share the journal's next fsync (group commit).
#[derive(Default)]
pub(crate) struct NextCommit {
    records: Vec<ShardRecord>,
    /// The worker and the number of each batch.
    batches: Vec<(usize, u64)>,
}

impl NextCommit {
    pub(crate) fn add(&mut self, worker: usize, batch: u64, records: &mut Vec<ShardRecord>) {
        self.records.append(records);
        self.batches.push((worker, batch));
    }

    /// Returns when the records survive a crash. `submit` must queue the commit for the thread of the own logs.
    pub(crate) fn write<S: Sharded>(
        self,
        journal: &mut Journal<impl Dir>,
        router: &Router<S>,
        submit: impl FnOnce(LogTask),
    ) -> io::Result<()> {
        // The own logs get the commit before the workers learn of it, because the jobs that the workers then release need its records.
        if let Some(commit) = journal.write(self.records)? {
            submit(LogTask::Commit(commit));
        }
        for (worker, batch) in self.batches {
            router.note_durable(worker, batch);
        }
        Ok(())
    }
}

/// An input of the thread of the own logs, which runs its tasks in order.
pub(crate) enum LogTask {
    Commit(Commit),
    Jobs(Vec<(u16, LogJob)>),
    /// Creates a replica for each of these shards, and opens its state machine.
    Create(Vec<(u16, MemberBase)>),
    /// Deletes the closed replica of this shard, or sets it aside.
    Delete(u16),
    /// Forgets the list of restored shards, because all their replicas exist.
    ForgetPart,
}

/// What the thread of the own logs needs of its executor. Each `dir` is the directory of a replica.
pub(crate) trait LogPorts<D> {
    /// The id of this member.
    fn member(&self) -> MemberId;
    /// Sends a MsgSnap with its file. [`ShardEvent::SnapshotSent`] follows, whatever happens.
    fn send_snapshot(&mut self, shard: u16, dir: &D, message: Message);
    /// Opens the snapshot file at this index for a backup.
    fn open_snapshot(&mut self, dir: &D, index: u64) -> io::Result<Box<dyn Read + Send>>;
    /// Opens the state machines. [`ShardEvent::Start`] or [`ShardEvent::Failed`] follows for each.
    fn open_states(&mut self, replicas: Vec<UnopenedReplica<D>>);
}

impl LogTask {
    /// After an error the member must stop.
    pub(crate) fn run<S: Sharded, D: Dir>(
        self,
        logs: &mut ShardLogs<D>,
        router: &Router<S>,
        ports: &mut impl LogPorts<D>,
    ) -> Result<(), Failure> {
        let registry = router.registry();
        let report = &mut |shard, report| router.push(shard, ShardEvent::Log(report));
        match self {
            Self::Commit(commit) => logs.add_commit(commit, registry, report)?,
            Self::Jobs(jobs) => {
                for (shard, job) in jobs {
                    match job {
                        LogJob::Request(request) => logs.serve(shard, request, registry, report)?,
                        LogJob::SendSnapshot(message) => {
                            ports.send_snapshot(shard, logs.dir_of(shard), *message)
                        }
                        LogJob::OpenSnapshot(index, backup) => {
                            // The caller may have dropped the backup.
                            let _ = backup.send(ports.open_snapshot(logs.dir_of(shard), index));
                        }
                    }
                }
            }
            Self::Create(bases) => {
                let replicas = logs.create(ports.member(), bases)?;
                ports.open_states(replicas);
            }
            Self::Delete(shard) => logs.delete(shard, &router.table(), report)?,
            Self::ForgetPart => logs.forget_part()?,
        }
        Ok(())
    }
}

/// The thread of the own logs calls this once a tick. After an error the member must stop.
pub(crate) fn tick_logs<S: Sharded>(
    logs: &mut ShardLogs<impl Dir>,
    router: &Router<S>,
) -> Result<(), Failure> {
    logs.tick(router.registry(), &mut |shard, report| router.push(shard, ShardEvent::Log(report)))
}
