//! One raft thread: it runs a worker, and passes its outputs on. It never waits for a disk or a state machine.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::mpsc::Sender;
use std::time::Duration;

use raftring::raft_rs::SaveThread;
use raftring::{Group, StreamKind};

use super::appliers::Appliers;
use super::disk_threads::{Batches, LogTask};
use crate::shards::relay::Relayed;
use crate::shards::relay_server::Incoming;
use crate::shards::traffic::{Forward, Outputs, RelayBatch, ShardEvent, WorkerInput};
use crate::shards::worker::Worker;
use crate::system::network::{BATCH_TIMEOUT, outcome_of, outcome_of_unsent};
use crate::{Failure, Sharded};

/// After so many turns in a row that each take longer than a tick, the thread warns that it is overloaded.
const SLOW_TURNS_MAX: u32 = 5;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct RaftThread<S: Sharded> {
    pub(super) number: usize,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) journal: Arc<SaveThread<Batches>>,
    pub(super) logs: Sender<LogTask>,
}

impl<S: Sharded> RaftThread<S> {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let Appliers { router, transport, .. } = &*self.appliers;
        let (lane, shards) = (
            &router.lanes[self.number],
            (self.number as u16..router.registry.count()).step_by(router.lanes.len()),
        );
        let mut worker =
            Worker::new(&router.config, transport.id().0, Arc::clone(&router.registry), shards, router.now());
        let mut groups = vec![None; router.registry.count().into()];
        let (mut slow_turns, mut next_warning) = (0, Duration::ZERO);
        while !worker.has_stopped() && !router.is_aborted.load(SeqCst) {
            lane.queued_bytes.store(0, Relaxed);
            let arrivals = lane.inbox.wait(router.began + worker.next_tick()).tasks;
            let now = router.now();
            worker.turn(arrivals, now, |member| transport.active_since(member).is_some())?;
            self.pass_on(worker.outputs(), &mut groups)?;
            let took = router.began.elapsed() - now.elapsed;
            slow_turns = if took > router.config.tick() { slow_turns + 1 } else { 0 };
            if slow_turns >= SLOW_TURNS_MAX && now.elapsed >= next_warning {
                next_warning = now.elapsed + WARNING_INTERVAL;
                slog::warn!(
                    router.config.logger,
                    "a turn of the shards takes {:.1?}, so heartbeats are late: give the process more CPU time, use a release \
                     build, or raise `election_timeout`",
                    took
                );
            }
        }
        Ok(())
    }

    /// `groups` remembers the group of each replica that knows another one.
    fn pass_on(&self, outputs: &mut Outputs<S>, groups: &mut [Option<Group>]) -> Result<(), Failure> {
        let appliers = &self.appliers;
        // First, because it takes longest. The budget limits its size, so the thread never waits here.
        if let Some((number, mut records)) = outputs.batch.take() {
            self.journal.begin(0, 0, |batches| {
                batches.records.append(&mut records);
                batches.numbers.push((self.number, number));
                Ok(())
            })?;
        }
        for (shard, replica, home) in outputs.homes.drain(..) {
            let group = &mut groups[usize::from(shard)];
            *group = group.take().or_else(|| appliers.group(shard));
            match home {
                Some(home) => group.iter().for_each(|group| group.add_replica(replica, home)),
                None => group.iter().for_each(|group| group.remove_replica(replica)),
            }
        }
        if !outputs.messages.is_empty() {
            let with_group =
                |(shard, message): (u16, _)| Some((groups[usize::from(shard)].as_ref()?, message));
            let _ = appliers.transport.send_groups(outputs.messages.drain(..).filter_map(with_group));
        }
        outputs.forwards.drain(..).for_each(|forward| self.forward(forward));
        outputs.relays.drain(..).for_each(|batch| self.relay(batch));
        appliers.submit(&mut outputs.work);
        if !outputs.log_jobs.is_empty() {
            // A thread that has failed has reported why.
            let _ = self.logs.send(LogTask::Jobs(mem::take(&mut outputs.log_jobs)));
        }
        for shard in outputs.closed.drain(..) {
            groups[usize::from(shard)] = None;
            appliers.close(shard);
        }
        Ok(())
    }

    fn relay(&self, RelayBatch { member, request }: RelayBatch) {
        let Appliers { router, transport, .. } = &*self.appliers;
        let (inbox, shard, number) =
            (&router.lanes[self.number].inbox, request.head.shard as u16, request.head.number);
        let relayed = move |outcome| WorkerInput::Shard(shard, ShardEvent::Relayed(number, outcome));
        if member == transport.id().0 {
            let own = Arc::clone(inbox);
            let respond = move |body| own.push_report(relayed(Relayed::Response(body)));
            return router.push(shard, ShardEvent::Relay(Incoming::new(member, request, respond)));
        }
        match transport.request(member, StreamKind::Msgapp, request.encode(), router.config.timeout) {
            Ok(response) => {
                inbox.push_response(response, move |it| relayed(it.map_or(Relayed::Lost, Relayed::Response)))
            }
            Err(_) => inbox.push_report(relayed(Relayed::NotSent)),
        }
    }

    fn forward(&self, Forward { shard, replica, member, number, body }: Forward) {
        let Appliers { router, transport, .. } = &*self.appliers;
        let inbox = &router.lanes[self.number].inbox;
        let responded =
            move |outcome| WorkerInput::Shard(shard, ShardEvent::Responded { replica, number, outcome });
        match transport.request(member, StreamKind::Msgapp, body, BATCH_TIMEOUT) {
            Ok(response) => {
                let logger = router.config.logger.clone();
                inbox.push_response(response, move |response| responded(outcome_of(response, &logger)));
            }
            Err(error) => inbox.push_report(responded(outcome_of_unsent(error))),
        }
    }
}
