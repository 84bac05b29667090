//! What the threads of a member with shards share: their queues and their clock. The transport fills the queues from here.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::raft_rs::Inbox;
use raftring::{Message, Origin, Raft, Responder, SinkError, SnapshotSink, SnapshotStatus};

use super::totals::Totals;
use crate::error::lock;
use crate::group::delay::SharedMeter;
use crate::group::history::SharedHistory;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::metrics::Metrics;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::router::{Inboxes, Respond, Router, Signal};
use crate::shards::worker::traffic::{ShardEvent, WorkerInput};
use crate::system::host::wall_clock;
use crate::system::load::Load;
use crate::system::release_guard::PeerReleases;
use crate::system::shared::ShardHooks;
use crate::system::snapshots::{CheckedSink, Sinks};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Config, Refusal, Sharded};

/// Limits the messages and batches that wait for one worker. The transport keeps further messages, and a batch is sent again.
const QUEUED_BYTES_MAX: usize = 64 << 20;

pub(super) struct Runtime<S: Sharded> {
    pub(super) router: Arc<Router<S>>,
    queues: Arc<Queues<S>>,
    /// The time of the nodes counts from here.
    began: Instant,
    is_aborted: AtomicBool,
    pub(super) history: SharedHistory,
    pub(super) totals: Arc<Mutex<Totals>>,
}

struct Queues<S: Sharded> {
    workers: Vec<WorkerQueue<S>>,
    signals: Sender<Signal>,
}

struct WorkerQueue<S: Sharded> {
    inbox: Arc<Inbox<WorkerInput<S>>>,
    /// The bytes from peers since the worker last began to wait.
    queued_bytes: AtomicUsize,
    has_exited: AtomicBool,
}

impl<S: Sharded> WorkerQueue<S> {
    fn refuse_calls(&self) {
        for input in self.inbox.wait(Instant::now()).tasks {
            input.refuse(Refusal::Ended);
        }
    }
}

impl<S: Sharded> Inboxes<S> for Queues<S> {
    fn worker_count(&self) -> usize {
        self.workers.len()
    }

    fn push(&self, worker: usize, input: WorkerInput<S>) {
        let queue = &self.workers[worker];
        queue.inbox.push_report(input);
        if queue.has_exited.load(SeqCst) {
            queue.refuse_calls();
        }
    }

    fn reserve(&self, worker: usize, bytes: usize) -> bool {
        let queued = &self.workers[worker].queued_bytes;
        let has_room = queued.load(Relaxed) < QUEUED_BYTES_MAX;
        if has_room {
            queued.fetch_add(bytes, Relaxed);
        }
        has_room
    }

    fn signal(&self, signal: Signal) -> Option<Signal> {
        self.signals.send(signal).err().map(|unsent| unsent.0)
    }
}

impl<S: Sharded> Runtime<S> {
    /// Also returns the supervisor's queue.
    pub(super) fn new(config: Config, volume_bytes: u64, workers: usize) -> (Arc<Self>, Receiver<Signal>) {
        let (signals, receiver) = channel();
        let queue =
            |_| WorkerQueue { inbox: Arc::default(), queued_bytes: 0.into(), has_exited: false.into() };
        let queues = Arc::new(Queues { workers: (0..workers).map(queue).collect(), signals });
        let router = Router::new(config, volume_bytes, queues.clone());
        let runtime = Self {
            router,
            queues,
            began: Instant::now(),
            is_aborted: false.into(),
            history: Arc::default(),
            totals: Arc::default(),
        };
        (Arc::new(runtime), receiver)
    }

    pub(super) fn now(&self) -> Now {
        Now { wall: wall_clock(), elapsed: self.elapsed() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn inbox(&self, worker: usize) -> &Arc<Inbox<WorkerInput<S>>> {
        &self.queues.workers[worker].inbox
    }

    /// Returns all input of a worker. Without any it waits until the `deadline`, in the time of the nodes.
    pub(super) fn wait(&self, worker: usize, deadline: Duration) -> Vec<WorkerInput<S>> {
        let queue = &self.queues.workers[worker];
        queue.queued_bytes.store(0, Relaxed);
        queue.inbox.wait(self.began + deadline).tasks
    }

    /// Refuses the present and all later calls for a worker whose thread has exited.
    pub(super) fn close(&self, worker: usize) {
        let queue = &self.queues.workers[worker];
        queue.has_exited.store(true, SeqCst);
        queue.refuse_calls();
    }

    /// Makes the workers exit without finishing their calls.
    pub(super) fn abort(&self) {
        self.is_aborted.store(true, SeqCst);
        for queue in &self.queues.workers {
            queue.inbox.close();
        }
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted.load(SeqCst)
    }
}

impl Respond for Responder {
    fn respond(self, body: Bytes) {
        Self::respond(self, body);
    }
}

impl<S: Sharded> ShardHooks for Runtime<S> {
    fn serve(&self, member: raftring::MemberId, request: &Bytes, responder: Responder) -> Option<Responder> {
        self.router.serve(MemberId(member.0), request, responder, self.elapsed())
    }

    fn report_refused(&self, member: raftring::MemberId) {
        self.router.note_refused(MemberId(member.0));
    }

    fn meter(&self) -> SharedMeter {
        Arc::clone(self.router.registry().meter())
    }

    fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(self.router.registry().metrics())
    }

    fn history(&self) -> SharedHistory {
        Arc::clone(&self.history)
    }

    fn load(&self) -> Load {
        lock(&self.totals).load(self.router.registry())
    }

    fn amend(&self, view: &mut View) {
        self.router.amend(view, self.elapsed());
    }
}

/// The end at which the transport delivers to one shard.
pub(super) struct Mailbox<S: Sharded> {
    pub(super) router: Arc<Router<S>>,
    pub(super) shard: u16,
    pub(super) sinks: Sinks,
    pub(super) releases: Arc<PeerReleases>,
}

impl<S: Sharded> Raft for Mailbox<S> {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        if self.releases.is_outdated(origin.peer) {
            return messages.clear();
        }
        self.router.receive(self.shard, MemberId(origin.peer.0), messages);
    }

    /// The transport removes only members, and never replicas.
    fn is_id_removed(&self, _: raftring::MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: raftring::MemberId) {
        self.router.push(self.shard, ShardEvent::Unreachable(ReplicaId(id.0)));
    }

    fn report_snapshot(&self, id: raftring::MemberId, status: SnapshotStatus) {
        self.router.push(self.shard, ShardEvent::SnapshotSent(ReplicaId(id.0), status));
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        let sink = self.sinks.open(snapshot.snapshot_index(), self.router.is_restoring(self.shard))?;
        let registry = Arc::clone(self.router.registry());
        let count = ReceivedBytes { registry, shard: self.shard, bytes: 0 };
        Ok(Box::new(ReplicaSink { sink, replica: ReplicaId(snapshot.to()), count }))
    }
}

/// Shows the coordinator that a replica move makes progress, and ends the transfer if the move is given up.
struct ReplicaSink {
    sink: CheckedSink,
    replica: ReplicaId,
    count: ReceivedBytes,
}

struct ReceivedBytes {
    registry: Arc<ReplicaRegistry>,
    shard: u16,
    bytes: u64,
}

impl Drop for ReceivedBytes {
    fn drop(&mut self) {
        self.registry.publish_received_bytes(self.shard, 0);
    }
}

impl SnapshotSink for ReplicaSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError> {
        if !self.count.registry.replica(self.count.shard).is_open(self.replica) {
            return Err(SinkError::Failed("the replica has been given up".to_owned()));
        }
        self.sink.write(bytes)?;
        self.count.bytes += bytes.len() as u64;
        self.count.registry.publish_received_bytes(self.count.shard, self.count.bytes);
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        Box::new(self.sink).commit()
    }
}
