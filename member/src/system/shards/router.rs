//! The queues between the threads of a member with shards, and the ends at which the transport fills them.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use raftring::raft_rs::Inbox;
use raftring::{MemberId, Message, Origin, Raft, Responder, SinkError, SnapshotSink, SnapshotStatus};

use crate::error::lock;
use crate::group::time::Now;
use crate::group::view::View;
use crate::shards::edits::Edit;
use crate::shards::health::ClusterHealth;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::relay_server::Incoming;
use crate::shards::table::Table;
use crate::shards::traffic::{ShardEvent, WorkerInput};
use crate::system::host::wall_clock;
use crate::system::shared::ShardHooks;
use crate::system::snapshots::Sinks;
use crate::wire::batch::{REQUEST_BYTES_MAX, of_shard};
use crate::wire::relay::RelayRequest;
use crate::wire::report::MemberReport;
use crate::{Config, Failure, Refusal, Sharded};

/// Limits the messages and batches that wait for one raft thread. The transport keeps further messages, and a batch is sent again.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// For the thread that runs the coordinator.
pub(super) enum Signal {
    Table,
    Edit(Edit),
    /// The state machine of a dropped replica is gone.
    Closed(u16),
    Stop,
    Failed(Failure),
    RaftThreadExited,
}

pub(super) struct Router<S: Sharded> {
    pub(super) config: Config,
    pub(super) registry: Arc<ReplicaRegistry>,
    /// One for each raft thread. The shards go round.
    pub(super) lanes: Vec<Lane<S>>,
    signals: Sender<Signal>,
    /// The time of the nodes counts from here.
    pub(super) began: Instant,
    table: Mutex<Arc<Table>>,
    pub(super) cluster_health: Mutex<ClusterHealth>,
    /// The raft threads must exit without finishing their calls.
    pub(super) is_aborted: AtomicBool,
}

pub(super) struct Lane<S: Sharded> {
    pub(super) inbox: Arc<Inbox<WorkerInput<S>>>,
    /// Of the messages and batches in it. The thread resets it before it takes them.
    pub(super) queued_bytes: AtomicUsize,
    has_exited: AtomicBool,
}

impl<S: Sharded> Lane<S> {
    fn has_room_for(&self, bytes: usize) -> bool {
        self.queued_bytes.load(Relaxed) < QUEUED_BYTES_MAX && {
            self.queued_bytes.fetch_add(bytes, Relaxed);
            true
        }
    }

    fn push(&self, arrival: WorkerInput<S>) {
        self.inbox.push_report(arrival);
        if self.has_exited.load(SeqCst) {
            self.refuse_calls();
        }
    }

    /// Its thread takes nothing more.
    pub(super) fn close(&self) {
        self.has_exited.store(true, SeqCst);
        self.refuse_calls();
    }

    fn refuse_calls(&self) {
        for arrival in self.inbox.wait(Instant::now()).tasks {
            match arrival {
                WorkerInput::Shard(_, ShardEvent::Input(input)) => input.refuse(Refusal::Ended),
                WorkerInput::Shard(_, ShardEvent::Call(call)) => call.refuse(Refusal::Ended),
                _ => {}
            }
        }
    }
}

impl<S: Sharded> Router<S> {
    pub(super) fn new(config: Config, volume_bytes: u64, threads: usize, signals: Sender<Signal>) -> Self {
        let lane = |_| Lane { inbox: Arc::default(), queued_bytes: 0.into(), has_exited: false.into() };
        let registry = Arc::new(ReplicaRegistry::new(&config, volume_bytes));
        let cluster_health = ClusterHealth::blank(&config);
        Self {
            config,
            registry,
            lanes: (0..threads).map(lane).collect(),
            signals,
            began: Instant::now(),
            table: Mutex::default(),
            cluster_health: Mutex::new(cluster_health),
            is_aborted: false.into(),
        }
    }

    pub(super) fn now(&self) -> Now {
        Now { wall: wall_clock(), elapsed: self.began.elapsed() }
    }

    pub(super) fn lane_of(&self, shard: u16) -> &Lane<S> {
        &self.lanes[usize::from(shard) % self.lanes.len()]
    }

    /// The sender limits the number of these events.
    pub(super) fn push(&self, shard: u16, event: ShardEvent<S>) {
        self.lane_of(shard).push(WorkerInput::Shard(shard, event));
    }

    pub(super) fn broadcast(&self, arrival: impl Fn() -> WorkerInput<S>) {
        self.lanes.iter().for_each(|lane| lane.push(arrival()));
    }

    pub(super) fn signal(&self, signal: Signal) {
        // The member has ended.
        if let Err(unsent) = self.signals.send(signal)
            && let Signal::Edit(edit) = unsent.0
        {
            edit.answer(Err(Refusal::Ended.into()));
        }
    }

    /// Stops the member, if this is an error.
    pub(super) fn check(&self, result: Result<(), Failure>) {
        result.unwrap_or_else(|failure| self.signal(Signal::Failed(failure)));
    }

    pub(super) fn table(&self) -> Arc<Table> {
        Arc::clone(&lock(&self.table))
    }

    pub(super) fn set_table(&self, table: Arc<Table>) {
        // It is stored first, because a replica that a raft thread closes is deleted by a table that is at least as recent.
        *lock(&self.table) = Arc::clone(&table);
        self.broadcast(|| WorkerInput::Table(Arc::clone(&table)));
        self.signal(Signal::Table);
    }
}

impl<S: Sharded> ShardHooks for Router<S> {
    fn serve(&self, member: MemberId, request: &Bytes, responder: Responder) -> Option<Responder> {
        if let Some((shard, from, body)) = of_shard(request) {
            if body.len() <= REQUEST_BYTES_MAX && self.lane_of(shard).has_room_for(request.len()) {
                let respond = Box::new(|body| responder.respond(body));
                self.push(shard, ShardEvent::Batch { member: member.0, from, body, respond });
            }
        } else if let Some(relayed) = RelayRequest::decode(request) {
            let shard = relayed.head.shard.try_into().unwrap_or(u16::MAX);
            let incoming = Incoming::new(member.0, relayed, |body| responder.respond(body));
            if self.lane_of(shard).has_room_for(request.len()) {
                self.push(shard, ShardEvent::Relay(incoming));
            }
        } else if let Some(report) = MemberReport::of_request(request) {
            self.registry.note_report(member.0, Arc::new(report), self.began.elapsed());
            responder.respond(Bytes::new());
        } else {
            return Some(responder);
        }
        None
    }

    fn report_refused(&self, member: MemberId) {
        self.registry.note_refused(member.0);
        self.broadcast(|| WorkerInput::Refused(member.0));
    }

    fn amend(&self, view: &mut View) {
        lock(&self.cluster_health).amend(view, &self.registry, self.began.elapsed());
    }
}

/// What the transport knows of one shard.
pub(super) struct Mailbox<S: Sharded> {
    pub(super) router: Arc<Router<S>>,
    pub(super) shard: u16,
    pub(super) sinks: Sinks,
}

impl<S: Sharded> Raft for Mailbox<S> {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        let bytes = messages.iter().map(|message| size_of::<Message>() + message.payload_bytes()).sum();
        if self.router.lane_of(self.shard).has_room_for(bytes) {
            self.router.push(self.shard, ShardEvent::Messages(mem::take(messages)));
        }
    }

    /// Only members are removed from the transport.
    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.router.push(self.shard, ShardEvent::Unreachable(id));
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.router.push(self.shard, ShardEvent::SnapshotSent(id, status));
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        let is_restoring =
            self.router.registry.replica(self.shard).view().is_some_and(|view| view.is_restoring);
        Ok(Box::new(self.sinks.open(snapshot.snapshot_index(), is_restoring)?))
    }
}
