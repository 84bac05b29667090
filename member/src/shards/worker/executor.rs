//! The [`Executor`] of a shard's node. It never blocks: records go to the journal's next batch, and outputs to
//! the [`WriteBarrier`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::{Message, MessageType};
use raftring::raft_rs::{drop_superseded_acks, from_raft_rs};

use super::barrier::{LogJob, WriteBarrier};
use super::context::{ConnectedMembers, WorkerContext};
use super::traffic::Forward;
use crate::apply::work::Work;
use crate::error::catching;
use crate::group::calls::writes::Forwarded;
use crate::group::ports::{Executor, Input};
use crate::group::status::view::View;
use crate::group::storage::log::Log;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::storage::logs::LogRequest;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::Job;
use crate::wire::batch::to_shard;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::membership::Membership;
use crate::{Failure, MEMBERS_MAX, Sharded};

/// A view is dropped if this many outputs wait for the journal. The node publishes another at each tick.
const HELD_VIEWS_MAX: usize = 32;

/// Messages are dropped if this many outputs wait for the journal. Raft repeats lost messages.
const HELD_MESSAGES_MAX: usize = 128;

/// A replica learns of no further peer from its messages once it has this many peers.
const PEERS_MAX: usize = 2 * MEMBERS_MAX;

/// An output of the node, while it waits at the write barrier.
enum Output<S: Sharded> {
    Messages(Vec<Message>),
    Forward { leader: ReplicaId, number: u64, batch: Bytes },
    Work(Vec<Work<S>>),
    LogJob(LogJob),
    View(Box<View>),
}

/// A handle to the executor of one replica. The node has one handle for its outputs, and the replica another to release them.
pub(super) struct ShardExecutor<S: Sharded>(Rc<RefCell<ExecutorState<S>>>);

struct ExecutorState<S: Sharded> {
    shard: u16,
    replica: ReplicaId,
    barrier: WriteBarrier<Output<S>>,
    /// The member that has each other replica of the shard.
    peer_members: BTreeMap<ReplicaId, MemberId>,
    /// The changes to `peer_members` that the transport does not know yet.
    peer_changes: Vec<PeerChange>,
    /// The files of the snapshots that the node receives in this turn.
    received_snapshots: Vec<Checkpoint>,
    connected: ConnectedMembers,
    registry: Arc<ReplicaRegistry>,
}

struct PeerChange {
    replica: ReplicaId,
    /// `None` if the replica was removed.
    member: Option<MemberId>,
}

impl<S: Sharded> ShardExecutor<S> {
    pub(super) fn new(shard: u16, replica: ReplicaId, context: &WorkerContext<S>) -> Self {
        Self(Rc::new(RefCell::new(ExecutorState {
            shard,
            replica,
            barrier: context.new_barrier(shard, replica),
            peer_members: BTreeMap::new(),
            peer_changes: Vec::new(),
            received_snapshots: Vec::new(),
            connected: context.connected_members(),
            registry: Arc::clone(context.registry()),
        })))
    }

    /// The handle for the node.
    pub(super) fn for_node(&self) -> Box<dyn Executor<S>> {
        Box::new(Self(Rc::clone(&self.0)))
    }

    /// The member that has another replica of this shard.
    pub(super) fn member_of(&self, replica: ReplicaId) -> Option<MemberId> {
        self.0.borrow().member_of(replica)
    }

    /// The replica of this shard that another member has.
    pub(super) fn replica_at(&self, member: MemberId) -> Option<ReplicaId> {
        let state = self.0.borrow();
        state.peer_members.iter().find(|(_, host)| **host == member).map(|(replica, _)| *replica)
    }

    pub(super) fn add_peer(&self, replica: ReplicaId, member: MemberId) {
        self.0.borrow_mut().add_peer(replica, member);
    }

    /// Adds a peer that is not in the membership yet.
    pub(super) fn add_unknown_peer(&self, replica: ReplicaId, member: MemberId) {
        let mut state = self.0.borrow_mut();
        if state.peer_members.len() < PEERS_MAX {
            state.add_peer(replica, member);
        }
    }

    /// Keeps the description of a received file for the next turn, in which the node gets its MsgSnap.
    pub(super) fn add_received_snapshot(&self, checkpoint: Checkpoint) {
        self.0.borrow_mut().received_snapshots.push(checkpoint);
    }

    /// Sends messages that have no MsgSnap among them, after the last write barrier.
    pub(super) fn hold_messages(&self, messages: Vec<Message>) {
        self.0.borrow_mut().barrier.hold_or_drop(Output::Messages(messages), HELD_MESSAGES_MAX);
    }

    /// Sends acks once all records so far are durable. No other output may be held.
    pub(super) fn hold_acks(&self, acks: Vec<Message>) {
        if !acks.is_empty() {
            self.0.borrow_mut().barrier.hold_acks(Output::Messages(acks));
        }
    }

    fn hold(&self, output: Output<S>) {
        self.0.borrow_mut().barrier.hold(output);
    }

    pub(super) fn holds_outputs(&self) -> bool {
        !self.0.borrow().barrier.is_empty()
    }

    /// True if a batch of writes for the leader waits at the barrier.
    pub(super) fn holds_forward(&self) -> bool {
        self.0.borrow().barrier.held().any(|output| matches!(output, Output::Forward { .. }))
    }

    /// Passes the outputs that the barrier releases to the worker. `inputs` are for the node's next turn.
    pub(super) fn release(&self, context: &mut WorkerContext<S>, inputs: &mut Vec<Input<S>>) {
        let state = &mut *self.0.borrow_mut();
        let shard = state.shard;
        let replica = state.replica;
        let outputs = context.outputs();
        state.received_snapshots.clear();
        for change in state.peer_changes.drain(..) {
            outputs.routes.push((shard, change.replica, change.member));
        }
        while let Some(output) = state.barrier.release() {
            match output {
                Output::Messages(mut messages) => {
                    messages.retain(|message| state.member_of(ReplicaId(message.to)).is_some());
                    drop_superseded_acks(&mut messages);
                    for message in messages {
                        if let Ok(converted) = from_raft_rs(message) {
                            outputs.messages.push((shard, converted));
                        }
                    }
                }
                Output::Forward { leader, number, batch } => match state.member_of(leader) {
                    Some(member) => {
                        let body = to_shard(shard, replica.0, &batch);
                        outputs.forwards.push(Forward { shard, replica, member, number, body });
                    }
                    None => inputs.push(Input::Responded { number, outcome: Forwarded::NoLink }),
                },
                Output::Work(work) => outputs.work.push((shard, work)),
                Output::LogJob(job) => outputs.log_jobs.push((shard, job)),
                Output::View(view) => state.registry.publish(shard, *view),
            }
        }
    }
}

impl<S: Sharded> ExecutorState<S> {
    fn member_of(&self, replica: ReplicaId) -> Option<MemberId> {
        self.peer_members.get(&replica).copied()
    }

    fn add_peer(&mut self, replica: ReplicaId, member: MemberId) {
        if replica != self.replica && self.peer_members.insert(replica, member).is_none() {
            self.peer_changes.push(PeerChange { replica, member: Some(member) });
        }
    }

    fn update_peers(&mut self, membership: &Membership) {
        for (replica, info) in &membership.members {
            self.add_peer(ReplicaId(*replica), MemberId(info.home));
        }
        // The membership includes this replica, so with fewer peers than members there is no peer to remove.
        if self.peer_members.len() < membership.members.len() {
            return;
        }
        // A held output may still be addressed to a removed replica, and needs its route. Work for the applier needs none.
        if self.barrier.held().any(|output| !matches!(output, Output::Work(_))) {
            return;
        }
        for replica in membership.removed.iter().copied().map(ReplicaId) {
            if self.peer_members.remove(&replica).is_some() {
                self.peer_changes.push(PeerChange { replica, member: None });
            }
        }
    }
}

impl<S: Sharded> Executor<S> for ShardExecutor<S> {
    fn append_with_barrier(&mut self, record: &Record) -> io::Result<()> {
        self.0.borrow_mut().barrier.append_with_barrier(record.clone(), None);
        Ok(())
    }

    fn append_async(&mut self, record: Record) -> io::Result<()> {
        self.0.borrow_mut().barrier.append_async(record);
        Ok(())
    }

    fn count_persisted(&mut self) -> io::Result<u64> {
        Ok(self.0.borrow_mut().barrier.count_persisted())
    }

    fn barrier_after_appends(&mut self) -> io::Result<u64> {
        Ok(self.0.borrow_mut().barrier.barrier_after_appends())
    }

    fn install_with_barrier(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure> {
        let record = Record { hard_state: manifest.hard_state, entries: Vec::new() };
        self.0.borrow_mut().barrier.append_with_barrier(record, Some(Box::new(manifest.base)));
        Ok(())
    }

    fn send(&mut self, _: &mut RawNode<Log>, mut messages: Vec<Message>) {
        for message in messages.extract_if(.., |message| message.get_msg_type() == MessageType::MsgSnapshot) {
            self.hold(Output::LogJob(LogJob::SendSnapshot(Box::new(message))));
        }
        self.hold_messages(messages);
    }

    fn forward(&mut self, leader: u64, number: u64, batch: Bytes) {
        self.hold(Output::Forward { leader: ReplicaId(leader), number, batch });
    }

    fn publish(&mut self, view: View) {
        let mut state = self.0.borrow_mut();
        state.update_peers(&view.membership);
        state.barrier.hold_or_drop(Output::View(Box::new(view)), HELD_VIEWS_MAX);
    }

    fn queue_work(&mut self, work: Vec<Work<S>>) {
        self.hold(Output::Work(work));
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        assert!(!matches!(job, Job::Probe), "a shard probes a disk that is not its own");
        self.hold(Output::LogJob(LogJob::Request(LogRequest::Job(job))));
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn Read + Send>> {
        let (sender, opened) = channel();
        self.hold(Output::LogJob(LogJob::OpenSnapshot(index, sender)));
        Ok(Box::new(AwaitedFile { opened, file: None }))
    }

    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
        let state = self.0.borrow();
        let file = state.received_snapshots.iter().find(|file| file.snapshot.index == snapshot.index);
        let file = file.expect("a snapshot is installed in the turn that brings it");
        Ok(Checkpoint { snapshot, ..file.clone() })
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.borrow().registry.disk().free_bytes())
    }

    fn frees_space(&self, write: &[u8]) -> bool {
        catching(|| Ok(S::frees_space(write))).unwrap_or(false)
    }

    fn is_connected(&self, id: u64) -> bool {
        let state = self.0.borrow();
        state.member_of(ReplicaId(id)).is_some_and(|member| state.connected.contains(member))
    }
}

/// A snapshot file that the thread of the own logs will open. The first read waits for that.
struct AwaitedFile {
    opened: Receiver<io::Result<Box<dyn Read + Send>>>,
    file: Option<Box<dyn Read + Send>>,
}

impl Read for AwaitedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(file) => file.read(buffer),
            None => {
                let ended = |_| io::Error::other("the member has not opened the snapshot");
                let file = self.opened.recv().map_err(ended)??;
                self.file.insert(file).read(buffer)
            }
        }
    }
}
