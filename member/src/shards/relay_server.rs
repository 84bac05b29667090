//! The leader's end of a [relay](super::relay).
//!
//! 1. A request arrives as an [`Incoming`]. Unless the replica here leads in the request's term, the shard's
//!    worker drops the request. The response then has no outcomes, which means that no call has had an effect,
//!    and names the leader that this member knows.
//! 2. [`RelayServer::serve`] submits each call to the node like a call of this member. Each write is bound to the request's term.
//!    A batch of writes that arrives after a later batch of the same member is dropped, as in step 1.
//! 3. A [`Collector`] waits for the results without a thread or a task. The thread that produces the last
//!    result sends the response.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;

use super::relay::ShardCall;
use crate::error::lock;
use crate::pending::Calls;
use crate::wire::relay::{CallOutcome, RelayHead, RelayRequest, RelayResponse, RelayStatus, Route};
use crate::{Error, Pending, Refusal};

/// A response ends with the query at which its answers reach this size. The relay sends the later queries again.
const QUERY_ANSWER_BYTES_MAX: usize = 16 << 20;

type Respond = Box<dyn FnOnce(Bytes) + Send>;

/// A request from another member, or from this one. If it is dropped unserved, it responds that no call has had an effect.
pub(crate) struct Incoming {
    member: u64,
    request: RelayRequest,
    respond: Option<Respond>,
    /// The leader that the response names if the request is dropped unserved.
    pub(super) leader: Route,
}

pub(super) struct RelayServer {
    calls: Arc<Calls>,
    /// The last batch of writes that was accepted from each member.
    last_batches: BTreeMap<u64, BatchId>,
}

struct BatchId {
    /// The incarnation of the sender's process. The numbers begin again with each one.
    start: u64,
    number: u64,
}

/// Collects the results of one batch. It is the waker of the call that it waits for.
struct Collector(Mutex<Collecting>);

struct Collecting {
    /// The calls whose results are not collected yet, in the order of the batch.
    pending: Vec<Pending<Vec<u8>>>,
    /// The results in reverse order. Polling the last call first saves a wake-up per call.
    outcomes: Vec<CallOutcome>,
    has_queries: bool,
    respond: Option<Respond>,
}

impl Incoming {
    pub(crate) fn new(
        member: u64,
        request: RelayRequest,
        respond: impl FnOnce(Bytes) + Send + 'static,
    ) -> Box<Self> {
        Box::new(Self { member, request, respond: Some(Box::new(respond)), leader: Route::default() })
    }

    pub(super) const fn term(&self) -> u64 {
        self.request.head.term
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(respond) = self.respond.take() {
            respond(RelayResponse { leader: self.leader, outcomes: Vec::new() }.encode());
        }
    }
}

impl RelayServer {
    /// `all` limits the relayed calls of all shards.
    pub(super) fn new(all: &Arc<Calls>) -> Self {
        Self { calls: all.part(), last_batches: BTreeMap::new() }
    }

    /// Forgets the last batches of former members.
    pub(super) fn keep_only(&mut self, is_member: impl Fn(&u64) -> bool) {
        self.last_batches.retain(|member, _| is_member(member));
    }

    /// Submits the calls of a request. The replica here must lead in the request's term.
    ///
    /// The first call beyond the limit of open calls is refused, and the later ones get no outcome. The relay
    /// retries all of them.
    pub(super) fn serve(&mut self, incoming: &mut Incoming, mut submit: impl FnMut(ShardCall)) {
        let RelayHead { term, start, number, has_queries, .. } = incoming.request.head;
        if !has_queries {
            // A batch that the relay has given up may arrive late, over an old connection. Its writes must not follow those of a
            // later batch.
            let is_late = self
                .last_batches
                .get(&incoming.member)
                .is_some_and(|last| last.start == start && last.number >= number);
            if is_late {
                return;
            }
            self.last_batches.insert(incoming.member, BatchId { start, number });
        }
        let mut pending = Vec::new();
        for body in incoming.request.calls.drain(..) {
            let if_dropped = if has_queries { Refusal::Ended.into() } else { Error::Unknown };
            let (reply, answer) = self.calls.begin(body.data.len(), if_dropped);
            pending.push(answer);
            let Some(reply) = reply else { break };
            submit(ShardCall { body, is_query: has_queries, term: (!has_queries).then_some(term), reply });
        }
        let collecting =
            Collecting { pending, outcomes: Vec::new(), has_queries, respond: incoming.respond.take() };
        // This polls for the first time, and so registers the collector as a waker.
        Arc::new(Collector(Mutex::new(collecting))).wake();
    }
}

impl Wake for Collector {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut collecting = lock(&self.0);
        while let Some(last) = collecting.pending.last_mut() {
            let Poll::Ready(result) = Pin::new(last).poll(&mut Context::from_waker(&waker)) else { return };
            collecting.pending.pop();
            collecting.outcomes.push(outcome_of(result));
        }
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        while let Some(outcome) = collecting.outcomes.pop() {
            if collecting.has_queries && bytes >= QUERY_ANSWER_BYTES_MAX {
                outcomes.push(CallOutcome { ending: RelayStatus::Again.into(), answer: Vec::new() });
                break;
            }
            bytes += outcome.answer.len();
            outcomes.push(outcome);
        }
        if let Some(respond) = collecting.respond.take() {
            respond(RelayResponse { leader: Route::default(), outcomes }.encode());
        }
    }
}

fn outcome_of(result: Result<Vec<u8>, Error>) -> CallOutcome {
    use Refusal::{Behind, Busy, FullDisk, SlowDisk, Snapshot};
    let ending = match &result {
        Ok(_) => RelayStatus::Answered,
        Err(Error::Unknown | Error::WouldDeadlock) => RelayStatus::Unknown,
        Err(Error::AppliedBefore) => RelayStatus::AppliedBefore,
        Err(Error::Refused(Refusal::UnknownClient)) => RelayStatus::UnknownClient,
        Err(Error::Refused(Refusal::OldNumber)) => RelayStatus::OldNumber,
        Err(Error::Refused(Refusal::Panicked)) => RelayStatus::Panicked,
        Err(Error::Refused(Refusal::Deposed)) => RelayStatus::Again,
        Err(Error::Refused(Behind | Busy | FullDisk | SlowDisk | Snapshot(_))) => RelayStatus::LeaderIsBehind,
        Err(Error::Refused(_)) => RelayStatus::Later,
    };
    CallOutcome { ending: ending.into(), answer: result.unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::wire::relay::RelayedCall;

    /// Returns the calls of the batch, and a function that returns the endings of its response.
    fn serve(
        server: &mut RelayServer,
        head: RelayHead,
        count: usize,
    ) -> (Vec<ShardCall>, impl Fn() -> Option<Vec<RelayStatus>> + use<>) {
        let request = RelayRequest { head, calls: vec![RelayedCall::default(); count] };
        let (respond, response) = channel();
        let mut calls = Vec::new();
        server.serve(&mut Incoming::new(1, request, move |body| _ = respond.send(body)), |call| {
            calls.push(call)
        });
        let endings = move || {
            let response = RelayResponse::decode(response.try_recv().ok()?)?;
            Some(response.outcomes.iter().map(CallOutcome::ending).collect())
        };
        (calls, endings)
    }

    #[test]
    fn a_batch_of_writes_is_answered_as_a_whole_and_not_taken_after_a_later_one() {
        let mut server = RelayServer::new(&Arc::default());
        let head = RelayHead { number: 5, ..RelayHead::default() };
        let (mut calls, response) = serve(&mut server, head, 3);
        calls.remove(2).refuse(Refusal::Deposed);
        calls.remove(0).reply.send(Ok(Vec::new()));
        assert_eq!(response(), None);
        drop(calls);
        assert_eq!(response(), Some(vec![RelayStatus::Answered, RelayStatus::Unknown, RelayStatus::Again]));

        let (calls, response) = serve(&mut server, RelayHead { number: 4, ..head }, 1);
        assert_eq!((calls.len(), response()), (0, Some(Vec::new())));
        assert_eq!(serve(&mut server, RelayHead { start: 1, number: 1, ..head }, 1).0.len(), 1);
    }

    #[test]
    fn queries_beyond_a_large_answer_are_sent_again() {
        let head = RelayHead { has_queries: true, ..RelayHead::default() };
        let (calls, response) = serve(&mut RelayServer::new(&Arc::default()), head, 3);
        for call in calls {
            call.reply.send(Ok(vec![0; QUERY_ANSWER_BYTES_MAX]));
        }
        assert_eq!(response(), Some(vec![RelayStatus::Answered, RelayStatus::Again]));
    }
}
