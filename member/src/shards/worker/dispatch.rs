//! Passes on what a worker has released in one turn: to the journal, the transport, the state machines and the own logs.

use std::mem;
use std::sync::Arc;
use std::time::Duration;
use std::vec::Drain;

use bytes::Bytes;
use raftring::RequestError;
use raftring::raftpb::Message;

use super::traffic::{Forward, Outputs, ShardEvent};
use crate::apply::work::Work;
use crate::group::calls::batch_outcome::{BATCH_TIMEOUT, outcome_of, outcome_of_unsent};
use crate::shards::calls::relay::RequestOutcome;
use crate::shards::calls::relay_server::Incoming;
use crate::shards::router::Router;
use crate::shards::storage::disk_tasks::LogTask;
use crate::shards::storage::journal::ShardRecord;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::relay::RelayRequest;
use crate::{Failure, Sharded};

/// What a worker needs of its executor. No method waits.
pub(crate) trait WorkerPorts<S: Sharded> {
    /// The id of this member.
    fn member(&self) -> MemberId;
    /// Adds a batch of this worker to the journal's next [commit](crate::shards::storage::disk_tasks::NextCommit).
    fn append(&mut self, batch: u64, records: Vec<ShardRecord>) -> Result<(), Failure>;
    /// Tells the transport which member has a replica, or with `None` that the replica is gone.
    fn set_route(&mut self, shard: u16, replica: ReplicaId, member: Option<MemberId>);
    fn send(&mut self, messages: Drain<'_, (u16, Message)>);
    /// Sends a request, in order with the earlier ones to that member. Unless this fails, `shard` later gets the event for its outcome.
    fn request(
        &mut self,
        shard: u16,
        member: MemberId,
        body: Bytes,
        timeout: Duration,
        event: impl FnOnce(Result<Bytes, RequestError>) -> ShardEvent<S> + Send + 'static,
    ) -> Result<(), RequestError>;
    /// Queues work for the state machines.
    fn apply(&mut self, work: Drain<'_, (u16, Vec<Work<S>>)>);
    /// Queues a task for the thread of the own logs.
    fn submit(&mut self, task: LogTask);
    /// Forgets the routes of a dropped replica, and lets its state machine finish.
    /// [`Signal::Closed`](crate::shards::router::Signal) follows.
    fn close(&mut self, shard: u16);
}

/// Leaves `outputs` empty.
pub(crate) fn dispatch<S: Sharded>(
    outputs: &mut Outputs<S>,
    router: &Arc<Router<S>>,
    ports: &mut impl WorkerPorts<S>,
) -> Result<(), Failure> {
    // The journal comes first, because its fsync takes longest.
    if let Some((batch, records)) = outputs.batch.take() {
        ports.append(batch, records)?;
    }
    // The routes come before the messages that need them.
    for (shard, replica, member) in outputs.routes.drain(..) {
        ports.set_route(shard, replica, member);
    }
    if !outputs.messages.is_empty() {
        ports.send(outputs.messages.drain(..));
    }
    for batch in outputs.forwards.drain(..) {
        forward(batch, router, ports);
    }
    for (member, request) in outputs.relays.drain(..) {
        relay(member, request, router, ports);
    }
    ports.apply(outputs.work.drain(..));
    if !outputs.log_jobs.is_empty() {
        ports.submit(LogTask::Jobs(mem::take(&mut outputs.log_jobs)));
    }
    // A replica is closed last, so that its final work and jobs are queued before its deletion.
    for shard in outputs.closed.drain(..) {
        ports.close(shard);
    }
    Ok(())
}

/// Sends the writes of a follower's replica to the leader's replica.
fn forward<S: Sharded>(batch: Forward, router: &Router<S>, ports: &mut impl WorkerPorts<S>) {
    let Forward { shard, replica, member, number, body } = batch;
    let logger = router.config().logger.clone();
    let responded = move |outcome| ShardEvent::ForwardOutcome { replica, number, outcome };
    let event = move |response| responded(outcome_of(response, &logger));
    if let Err(error) = ports.request(shard, member, body, BATCH_TIMEOUT, event) {
        router.push(shard, responded(outcome_of_unsent(error)));
    }
}

/// Sends the calls of a [relay](crate::shards::calls::relay) to the leader's member, which may be this one.
fn relay<S: Sharded>(
    member: MemberId,
    request: RelayRequest,
    router: &Arc<Router<S>>,
    ports: &mut impl WorkerPorts<S>,
) {
    let shard = request.head.shard as u16;
    let number = request.head.number;
    if member == ports.member() {
        let own = Arc::clone(router);
        let respond =
            move |body| own.push(shard, ShardEvent::RelayOutcome(number, RequestOutcome::Response(body)));
        router.push(shard, ShardEvent::RelayRequest(Incoming::new(member, request, respond)));
        return;
    }
    let event = move |response: Result<_, _>| {
        ShardEvent::RelayOutcome(number, response.map_or(RequestOutcome::Lost, RequestOutcome::Response))
    };
    if ports.request(shard, member, request.encode(), router.config().timeout, event).is_err() {
        router.push(shard, ShardEvent::RelayOutcome(number, RequestOutcome::NotSent));
    }
}
