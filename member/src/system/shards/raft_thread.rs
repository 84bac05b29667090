//! One raft thread: it runs a worker, and passes its outputs to the transport and the other threads. It never waits for them.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;
use std::vec::Drain;

use bytes::Bytes;
use raftring::raft_rs::SaveThread;
use raftring::{Group, Message, RequestError, StreamKind, Transport};

use super::appliers::Appliers;
use super::runtime::Runtime;
use crate::apply::work::Work;
use crate::shards::storage::disk_tasks::{LogTask, NextCommit};
use crate::shards::storage::journal::ShardRecord;
use crate::shards::worker::dispatch::{WorkerPorts, dispatch};
use crate::shards::worker::traffic::{ShardEvent, WorkerInput};
use crate::shards::worker::turns::Worker;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Failure, Sharded};

/// After this many turns in a row that each take longer than a tick, the thread warns that it is overloaded.
const SLOW_TURNS_MAX: u32 = 5;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct RaftThread<S: Sharded> {
    /// The number of this thread's worker.
    pub(super) worker: usize,
    pub(super) runtime: Arc<Runtime<S>>,
    pub(super) transport: Transport,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) journal: Arc<SaveThread<NextCommit>>,
    pub(super) logs: Sender<LogTask>,
    /// The transport's group for each shard whose replica has a route. It saves a lock for each message.
    pub(super) groups: Vec<Option<Group>>,
}

impl<S: Sharded> RaftThread<S> {
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        let runtime = Arc::clone(&self.runtime);
        let router = &runtime.router;
        let config = router.config();
        let shards = router.shards_of(self.worker);
        let mut worker =
            Worker::new(config, self.member(), Arc::clone(router.registry()), shards, runtime.now());
        let mut slow_turns = 0;
        let mut next_warning = Duration::ZERO;
        while !worker.has_stopped() && !runtime.is_aborted() {
            let inputs = runtime.wait(self.worker, worker.next_tick());
            let now = runtime.now();
            worker.turn(inputs, now, |member| self.transport.active_since(member.to_peer()).is_some())?;
            dispatch(worker.outputs(), router, self)?;

            let took = runtime.elapsed() - now.elapsed;
            self.transport.metrics().member.observe_round(took);
            slow_turns = if took > config.tick() { slow_turns + 1 } else { 0 };
            if slow_turns >= SLOW_TURNS_MAX && now.elapsed >= next_warning {
                next_warning = now.elapsed + WARNING_INTERVAL;
                slog::warn!(
                    config.logger,
                    "a turn of the shards takes {:.1?}, so heartbeats are late: give the process more CPU time, use a release \
                     build, or raise {}",
                    took,
                    config.vocabulary.name("election_timeout")
                );
            }
        }
        Ok(())
    }
}

impl<S: Sharded> WorkerPorts<S> for RaftThread<S> {
    fn member(&self) -> MemberId {
        MemberId(self.transport.id().0)
    }

    /// `begin` would wait if too many entries or bytes were queued. It is told 0 of each, because the shards' budget limits them.
    fn append(&mut self, batch: u64, mut records: Vec<ShardRecord>) -> Result<(), Failure> {
        self.journal.begin(0, 0, |commit| {
            commit.add(self.worker, batch, &mut records);
            Ok(())
        })?;
        Ok(())
    }

    fn set_route(&mut self, shard: u16, replica: ReplicaId, member: Option<MemberId>) {
        let cached = &mut self.groups[usize::from(shard)];
        if cached.is_none() {
            *cached = self.appliers.group(shard);
        }
        let Some(group) = cached else { return };
        match member {
            Some(member) => group.add_replica(replica.to_node(), member.to_peer()),
            None => group.remove_replica(replica.to_node()),
        }
    }

    fn send(&mut self, messages: Drain<'_, (u16, Message)>) {
        let with_group =
            |(shard, message): (u16, _)| Some((self.groups[usize::from(shard)].as_ref()?, message));
        // The transport reports a message that it drops to the shard's mailbox.
        let _ = self.transport.send_groups(messages.filter_map(with_group));
    }

    fn request(
        &mut self,
        shard: u16,
        member: MemberId,
        body: Bytes,
        timeout: Duration,
        event: impl FnOnce(Result<Bytes, RequestError>) -> ShardEvent<S> + Send + 'static,
    ) -> Result<(), RequestError> {
        let response = self.transport.request(member.to_peer(), StreamKind::Msgapp, body, timeout)?;
        let input = move |response| WorkerInput::Shard(shard, event(response));
        self.runtime.inbox(self.worker).push_response(response, input);
        Ok(())
    }

    fn apply(&mut self, work: Drain<'_, (u16, Vec<Work<S>>)>) {
        self.appliers.submit(work);
    }

    fn submit(&mut self, task: LogTask) {
        // A thread that has failed has reported why.
        let _ = self.logs.send(task);
    }

    fn close(&mut self, shard: u16) {
        self.groups[usize::from(shard)] = None;
        self.appliers.close(shard);
    }
}
