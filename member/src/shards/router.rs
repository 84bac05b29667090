//! Decides which thread of a member with shards gets each input, and holds the latest table and health for all threads.
//!
//! The shards are dealt to the workers in turn: of `n` workers, worker `w` has the shards `w`, `w + n`, and so on.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftring::raftpb::Message;

use super::registry::ReplicaRegistry;
use super::root_state::Root;
use super::table::Table;
use crate::error::lock;
use crate::group::status::view::View;
use crate::shards::calls::relay_server::Incoming;
use crate::shards::control::edits::Edit;
use crate::shards::health::cluster_view::ClusterView;
use crate::shards::worker::traffic::{ShardEvent, WorkerInput};
use crate::wire::batch::{REQUEST_BYTES_MAX, of_shard};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::relay::RelayRequest;
use crate::wire::report::MemberReport;
use crate::{Config, Failure, Refusal, Sharded};

/// An input of the [supervisor](crate::shards::control::supervisor).
pub(crate) enum Signal {
    /// The root group has applied a new table.
    Table,
    Edit(Edit),
    /// The state machine of this shard's dropped replica is gone, so its directory can be deleted.
    Closed(u16),
    Stop,
    Failed(Failure),
    WorkerExited,
}

/// The queues of the workers and of the supervisor. No method waits.
pub(crate) trait Inboxes<S: Sharded>: Send + Sync {
    fn worker_count(&self) -> usize;
    fn push(&self, worker: usize, input: WorkerInput<S>);
    /// Counts bytes that a peer has sent for this worker. Returns false if its queue is full.
    fn reserve(&self, worker: usize, bytes: usize) -> bool;
    /// Returns the signal if the supervisor has exited.
    fn signal(&self, signal: Signal) -> Option<Signal>;
}

/// Responds to a request of another member. A responder that is dropped refuses the request.
pub(crate) trait Respond: Send + 'static {
    fn respond(self, body: Bytes);
}

pub(crate) struct Router<S: Sharded> {
    config: Config,
    registry: Arc<ReplicaRegistry>,
    inboxes: Arc<dyn Inboxes<S>>,
    /// Only the root group's state machine replaces the table.
    table: Mutex<Arc<Table>>,
    /// Only the supervisor replaces the health.
    health: Mutex<ClusterView>,
}

impl<S: Sharded> Router<S> {
    pub(crate) fn new(config: Config, volume_bytes: u64, inboxes: Arc<dyn Inboxes<S>>) -> Arc<Self> {
        Arc::new(Self {
            registry: Arc::new(ReplicaRegistry::new(&config, volume_bytes)),
            inboxes,
            table: Mutex::default(),
            health: Mutex::new(ClusterView::blank(&config)),
            config,
        })
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) const fn registry(&self) -> &Arc<ReplicaRegistry> {
        &self.registry
    }

    pub(crate) fn worker_count(&self) -> usize {
        self.inboxes.worker_count()
    }

    pub(crate) fn shards_of(&self, worker: usize) -> impl Iterator<Item = u16> + use<S> {
        (worker as u16..self.registry.count()).step_by(self.worker_count())
    }

    fn worker_of(&self, shard: u16) -> usize {
        usize::from(shard) % self.worker_count()
    }

    /// The queue does not limit these events, so their sender must.
    pub(crate) fn push(&self, shard: u16, event: ShardEvent<S>) {
        self.inboxes.push(self.worker_of(shard), WorkerInput::Shard(shard, event));
    }

    pub(super) fn note_durable(&self, worker: usize, batch: u64) {
        self.inboxes.push(worker, WorkerInput::Durable(batch));
    }

    pub(crate) fn broadcast(&self, input: impl Fn() -> WorkerInput<S>) {
        for worker in 0..self.worker_count() {
            self.inboxes.push(worker, input());
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(Signal::Edit(unsent)) = self.inboxes.signal(signal) {
            unsent.answer(Err(Refusal::Ended.into()));
        }
    }

    /// Stops the member if a thread has failed.
    pub(crate) fn check(&self, result: Result<(), Failure>) {
        if let Err(failure) = result {
            self.signal(Signal::Failed(failure));
        }
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&lock(&self.table))
    }

    /// The state machine for the root group. It passes each table that it applies or restores to this router.
    pub(crate) fn root_state(self: &Arc<Self>) -> Root {
        let router = Arc::clone(self);
        Root::new(Table::default(), move |table| router.set_table(&table))
    }

    pub(crate) fn set_table(&self, table: &Arc<Table>) {
        // The table is stored first, so that a replica which a worker closes is deleted by a table that is at least as recent.
        let former = mem::replace(&mut *lock(&self.table), Arc::clone(table));
        debug_assert!(former.version <= table.version, "table {} follows {}", table.version, former.version);
        self.broadcast(|| WorkerInput::Table(Arc::downgrade(table)));
        self.signal(Signal::Table);
    }

    pub(crate) fn health(&self) -> ClusterView {
        lock(&self.health).clone()
    }

    /// Returns the former health.
    pub(super) fn replace_health(&self, health: ClusterView) -> ClusterView {
        mem::replace(&mut *lock(&self.health), health)
    }

    /// Lets a view of the root group speak for the shards, too.
    pub(crate) fn amend(&self, root: &mut View, now: Duration) {
        lock(&self.health).amend(root, &self.registry, now);
    }

    /// Takes Raft messages that `member` has sent. If the worker's queue is full, they stay in `messages`.
    pub(crate) fn receive(&self, shard: u16, member: MemberId, messages: &mut Vec<Message>) {
        let bytes = messages.iter().map(|message| size_of::<Message>() + message.payload_bytes()).sum();
        if self.inboxes.reserve(self.worker_of(shard), bytes) {
            self.push(shard, ShardEvent::Messages(member, mem::take(messages)));
        }
    }

    /// True if the replica restores a snapshot, and so refuses another one.
    pub(crate) fn is_restoring(&self, shard: u16) -> bool {
        self.registry.replica(shard).view().is_some_and(|view| view.is_restoring)
    }

    /// Takes a forwarded batch, a relayed batch or a report from `member`. Returns the responder if the request is for the root group.
    pub(crate) fn serve<R: Respond>(
        &self,
        member: MemberId,
        request: &Bytes,
        responder: R,
        now: Duration,
    ) -> Option<R> {
        let has_room = |shard| self.inboxes.reserve(self.worker_of(shard), request.len());
        if let Some((shard, from, body)) = of_shard(request) {
            if body.len() <= REQUEST_BYTES_MAX && has_room(shard) {
                let respond = Box::new(|body| responder.respond(body));
                self.push(shard, ShardEvent::ForwardRequest { member, from: ReplicaId(from), body, respond });
            }
        } else if let Some(relayed) = RelayRequest::decode(request) {
            let shard = relayed.head.shard.try_into().unwrap_or(u16::MAX);
            // A batch without room is dropped here, and then responds that it has had no effect.
            let incoming = Incoming::new(member, relayed, |body| responder.respond(body));
            if has_room(shard) {
                self.push(shard, ShardEvent::RelayRequest(incoming));
            }
        } else if let Some(report) = MemberReport::of_request(request) {
            self.registry.note_report(member, Arc::new(report), now);
            responder.respond(Bytes::new());
        } else {
            return Some(responder);
        }
        None
    }

    /// The host of `member` has refused a connection, so its process has ended.
    pub(crate) fn note_refused(&self, member: MemberId) {
        self.registry.note_refused(member);
        self.broadcast(|| WorkerInput::Refused(member));
    }
}

#[cfg(feature = "simulator")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::config;
    use crate::sim::{Queues, ShardList};

    #[test]
    fn the_queue_of_a_worker_keeps_only_the_last_table_alive() {
        let queues = Arc::new(Queues::new(1));
        let router = Router::<ShardList>::new(config(), 0, queues.clone());
        for version in 1..=800 {
            router.set_table(&Arc::new(Table { version, ..Table::default() }));
        }
        let alive = |input: &WorkerInput<_>| match input {
            WorkerInput::Table(table) => table.upgrade().map(|table| table.version),
            _ => None,
        };
        assert_eq!(Vec::from_iter(lock(&queues.workers[0]).iter().filter_map(alive)), [800]);
    }
}
