//! Connects the supervisor, the workers and the own logs of a simulated member with the network and with each other.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use std::vec::Drain;

use bytes::Bytes;
use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::{Message, RequestError, SnapshotStatus};

use super::process::Member;
use super::state::ShardList;
use super::threads::Thread;
use super::{ShardsEvent, WithShards, World};
use crate::Failure;
use crate::apply::work::Work;
use crate::disk::{Dir as _, File as _, replace};
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::shards::control::supervisor::SupervisorPorts;
use crate::shards::health::failed_dials::Probes;
use crate::shards::health::monitor::Connectivity;
use crate::shards::storage::disk_tasks::{LogPorts, LogTask};
use crate::shards::storage::journal::ShardRecord;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::worker::dispatch::WorkerPorts;
use crate::shards::worker::traffic::ShardEvent;
use crate::sim::network::{Completion, Cut, OUTCOME_DELAY_MAX, Packet, Traffic, is_whole};
use crate::sim::world::Event;
use crate::sim::world::SECOND;
use crate::sim::{Broken, SimDir};
use crate::snapshot::snapshot_file;
use crate::wire::ids::{MemberId, ReplicaId};

/// A snapshot that arrives at an even rate.
pub(super) struct Transfer {
    shard: u16,
    receiver: u64,
    bytes: u64,
    time: Range<u64>,
}

pub(super) struct Ports<'w, 'a> {
    world: &'w mut World<'a>,
    at: usize,
    /// The number of the worker, if a worker uses these ports.
    worker: usize,
    broken: Option<Broken>,
}

impl<'w, 'a> Ports<'w, 'a> {
    pub(super) const fn new(world: &'w mut World<'a>, at: usize) -> Self {
        Self::of_worker(world, at, 0)
    }

    pub(super) const fn of_worker(world: &'w mut World<'a>, at: usize, worker: usize) -> Self {
        Self { world, at, worker, broken: None }
    }

    /// Fails if an output of the worker has broken a check.
    pub(super) fn finish(self) -> Result<(), Broken> {
        self.broken.map_or(Ok(()), Err)
    }

    fn own(&mut self) -> &mut Member {
        self.world.member(self.at)
    }

    fn id(&self) -> u64 {
        self.world.machines[self.at].id.expect("the member runs")
    }

    fn queue_log_task(&mut self, task: LogTask) {
        self.own().log_tasks.push_back(task);
        self.world.wake_thread(self.at, Thread::Logs);
    }
}

impl SupervisorPorts for Ports<'_, '_> {
    fn now(&self) -> Now {
        self.world.machines[self.at].clocks(self.world.now)
    }

    fn connectivity(&self, MemberId(member): MemberId) -> Connectivity {
        let Self { world, at, .. } = self;
        let view = world.machines[*at].process.as_ref().expect("the root group runs").view();
        let Some(other) = world.machine_at(view.membership.url_of(member)) else { return Connectivity::Down };
        if world.network.cut(*at, other, world.now) == Some(Cut::Refuses) {
            Connectivity::Refused
        } else if !world.are_linked(*at, other) {
            Connectivity::Down
        } else if !world.machines[other].is_up {
            Connectivity::Refused
        } else if world.machine_of(member) == Some(other) && world.are_peers(*at, other) {
            Connectivity::Up
        } else {
            Connectivity::Down
        }
    }

    fn probes(&self, MemberId(member): MemberId) -> Probes {
        const PROBE_INTERVAL: u64 = 4 * SECOND;
        let Self { world, at, .. } = self;
        let Some(other) = world.machine_of(member) else { return Probes::default() };
        Probes {
            lost: world.now / PROBE_INTERVAL,
            is_last_lost: other != *at && world.machines[other].refuses_dials,
        }
    }

    fn send_report(&mut self, MemberId(member): MemberId, report: Bytes) {
        self.world.send_report(self.at, member, report);
    }

    fn submit(&mut self, task: LogTask) {
        self.queue_log_task(task);
    }
}

impl WorkerPorts<ShardList> for Ports<'_, '_> {
    fn member(&self) -> MemberId {
        MemberId(self.id())
    }

    fn append(&mut self, batch: u64, mut records: Vec<ShardRecord>) -> Result<(), Failure> {
        let worker = self.worker;
        self.own().next_commit.add(worker, batch, &mut records);
        self.world.wake_thread(self.at, Thread::Journal);
        Ok(())
    }

    fn set_route(&mut self, shard: u16, replica: ReplicaId, member: Option<MemberId>) {
        let routes = &mut self.own().routes;
        match member {
            Some(member) => routes.insert((shard, replica.0), member.0),
            None => routes.remove(&(shard, replica.0)),
        };
    }

    fn send(&mut self, messages: Drain<'_, (u16, Message)>) {
        for (shard, message) in messages {
            let replica = message.to();
            let Some(&member) = self.own().routes.get(&(shard, replica)) else {
                self.broken = Some(format!("shard {shard} has no route to replica {replica}"));
                return;
            };
            let packet =
                Packet::Message { traffic: Traffic::Shard(shard), message: Box::new(message), file: None };
            // The transport notices only some of its losses.
            if self.world.send(self.at, member, packet).is_none() && self.world.random(4) == 0 {
                self.world.router(self.at).push(shard, ShardEvent::Unreachable(ReplicaId(replica)));
            }
        }
    }

    fn request(
        &mut self,
        shard: u16,
        MemberId(member): MemberId,
        body: Bytes,
        timeout: Duration,
        event: impl FnOnce(Result<Bytes, RequestError>) -> ShardEvent<ShardList> + Send + 'static,
    ) -> Result<(), RequestError> {
        let at = self.at;
        let completion: Completion<WithShards> =
            Box::new(move |world, outcome| world.router(at).push(shard, event(outcome)));
        self.world.request(at, member, Traffic::Shard(shard), body, timeout.as_micros() as u64, completion)
    }

    fn apply(&mut self, work: Drain<'_, (u16, Vec<Work<ShardList>>)>) {
        for (shard, work) in work {
            let state = self.world.state(self.at, shard);
            if let Some(applier) = state.queue.as_mut().and_then(|queue| queue.push(work)) {
                state.task = Some(applier);
                self.world.wake_thread(self.at, Thread::State(shard));
            }
        }
    }

    fn submit(&mut self, task: LogTask) {
        self.queue_log_task(task);
    }

    /// The latest table must have dropped the replica.
    fn close(&mut self, shard: u16) {
        let state = self.world.state(self.at, shard);
        state.replica = None;
        state.is_closed = true;
        self.own().routes.retain(|(of, _), _| *of != shard);
        self.world.wake_thread(self.at, Thread::State(shard));
        let replica = self.own().registry.replica(shard).id();
        if self.world.cluster.root.table().shards[usize::from(shard)]
            .listed()
            .any(|it| Some(it.id) == replica)
        {
            self.broken = Some(format!("replica {replica:?} of shard {shard} is deleted"));
        }
    }
}

impl LogPorts<SimDir> for Ports<'_, '_> {
    fn member(&self) -> MemberId {
        MemberId(self.id())
    }

    fn send_snapshot(&mut self, shard: u16, dir: &SimDir, message: eraftpb::Message) {
        let message = Box::new(from_raft_rs(message).expect("a valid snapshot"));
        let replica = message.to();
        let index = message.snapshot_index();
        let own = self.own();
        let member = own.routes.get(&(shard, replica)).copied().unwrap_or(raft::INVALID_ID);

        let Self { world, at, .. } = self;
        world.counts.shard_transfers += 1;
        let file = dir.read(&snapshot_file::name(index)).filter(|file| is_whole(file));
        if file.is_none() {
            world.router(*at).push(shard, ShardEvent::Input(Input::SnapshotIsLost(index)));
        }
        let has_sink = |to| world.has_group(to, shard, replica) && !world.router(to).is_restoring(shard);
        let file = file.filter(|_| world.machine_of(member).is_some_and(has_sink));
        let bytes = file.as_ref().map_or(0, Vec::len) as u64;
        let (time, status) = world.send_snapshot(*at, member, Traffic::Shard(shard), message, file);
        let now = world.now;
        let own = world.member(*at);
        own.transfer_ends.retain(|end| *end > now + OUTCOME_DELAY_MAX);
        own.transfer_ends.push(time);
        own.most_transfers = own.most_transfers.max(own.transfer_ends.len() as u64);
        if status == SnapshotStatus::Finish {
            world.cluster.transfers.push(Transfer { shard, receiver: member, bytes, time: now..time });
        }
        world.schedule(time, *at, Event::Own(ShardsEvent::SnapshotSent(shard, ReplicaId(replica), status)));
    }

    fn open_snapshot(&mut self, dir: &SimDir, index: u64) -> io::Result<Box<dyn Read + Send>> {
        let bytes = dir.read(&snapshot_file::name(index)).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(io::Cursor::new(bytes)))
    }

    fn open_states(&mut self, replicas: Vec<UnopenedReplica<SimDir>>) {
        self.world.open_states(self.at, replicas);
    }
}

impl World<'_> {
    /// True if the transport of this machine has a group for this replica.
    fn has_group(&self, at: usize, shard: u16, replica: u64) -> bool {
        self.machines[at]
            .app
            .member()
            .is_some_and(|member| member.states[usize::from(shard)].replica == Some(replica))
    }

    /// Does what the sinks of a member do while they receive snapshots.
    pub(super) fn publish_received_bytes(&mut self, at: usize) {
        let now = self.now;
        let id = self.member(at).id;
        let registry = Arc::clone(&self.member(at).registry);
        self.cluster.transfers.retain(|Transfer { shard, receiver, bytes, time }| {
            let is_running = time.contains(&now);
            if *receiver == id {
                let received =
                    if is_running { bytes * (now - time.start) / (time.end - time.start) } else { 0 };
                registry.publish_received_bytes(*shard, received);
            }
            is_running || *receiver != id
        });
    }

    /// A MsgSnap is dropped unless its file can be stored.
    pub(super) fn receive_for_shard(
        &mut self,
        at: usize,
        shard: u16,
        member: u64,
        message: Message,
        file: Option<Vec<u8>>,
    ) {
        if !self.has_group(at, shard, message.to()) {
            return;
        }
        if let Some(file) = file {
            let dir = &self.state(at, shard).dir;
            let name = snapshot_file::name(message.snapshot_index());
            let is_stored = dir.has(&name).is_ok_and(|has| has)
                || replace(dir, "received.part", &name, |part| part.write_at(0, &file)).is_ok();
            if !is_stored {
                return;
            }
        }
        self.router(at).receive(shard, MemberId(member), &mut vec![message]);
    }
}
