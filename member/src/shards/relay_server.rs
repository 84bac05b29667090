//! The leader's end of a [relay](super::relay). It makes the calls of a batch like its own, and responds when all are answered.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;

use super::relay::ShardCall;
use crate::error::lock;
use crate::pending::Calls;
use crate::wire::relay::{CallOutcome, Ending, RelayHead, RelayRequest, RelayResponse, Route};
use crate::{Error, Pending, Refusal};

/// A response ends with the answer to a query that reaches this size. The later queries are sent again.
const QUERY_ANSWER_BYTES_MAX: usize = 16 << 20;

type Respond = Box<dyn FnOnce(Bytes) + Send>;

/// A request from another member, or from this one. If it is dropped, it responds that it has had no effect.
pub(crate) struct Incoming {
    member: u64,
    request: RelayRequest,
    respond: Option<Respond>,
    /// The leader that such a response names.
    pub(super) leader: Route,
}

pub(super) struct RelayServer {
    calls: Arc<Calls>,
    /// The start and the number of the last batch of writes from each member.
    last_batches: BTreeMap<u64, (u64, u64)>,
}

/// The thread that gives the last answer also responds.
struct Collector(Mutex<Collecting>);

struct Collecting {
    pending: Vec<Pending<Vec<u8>>>,
    /// The last one first, so that the earlier answers wake nothing.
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

    pub(super) fn keep_only(&mut self, is_member: impl Fn(&u64) -> bool) {
        self.last_batches.retain(|member, _| is_member(member));
    }

    /// This member leads in the term of the request. Calls beyond the limit get no outcome, and are sent again.
    pub(super) fn serve(&mut self, incoming: &mut Incoming, mut submit: impl FnMut(ShardCall)) {
        let RelayHead { term, start, number, has_queries, .. } = incoming.request.head;
        if !has_queries {
            // It was given up, and has come late over an old connection.
            let is_late = self
                .last_batches
                .get(&incoming.member)
                .is_some_and(|last| last.0 == start && last.1 >= number);
            if is_late {
                return;
            }
            self.last_batches.insert(incoming.member, (start, number));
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
        Arc::new(Collector(Mutex::new(collecting))).wake();
    }
}

impl Wake for Collector {
    fn wake(self: Arc<Self>) {
        let (waker, mut collecting) = (Waker::from(Arc::clone(&self)), lock(&self.0));
        while let Some(last) = collecting.pending.last_mut() {
            let Poll::Ready(result) = Pin::new(last).poll(&mut Context::from_waker(&waker)) else { return };
            collecting.pending.pop();
            collecting.outcomes.push(outcome_of(result));
        }
        let (mut outcomes, mut bytes) = (Vec::new(), 0);
        while let Some(outcome) = collecting.outcomes.pop() {
            if collecting.has_queries && bytes >= QUERY_ANSWER_BYTES_MAX {
                outcomes.push(CallOutcome { ending: Ending::Again.into(), answer: Vec::new() });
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
        Ok(_) => Ending::Answered,
        Err(Error::Unknown | Error::WouldDeadlock) => Ending::Unknown,
        Err(Error::AppliedBefore) => Ending::AppliedBefore,
        Err(Error::Refused(Refusal::UnknownClient)) => Ending::UnknownClient,
        Err(Error::Refused(Refusal::OldNumber)) => Ending::OldNumber,
        Err(Error::Refused(Refusal::Panicked)) => Ending::Panicked,
        Err(Error::Refused(Refusal::Deposed)) => Ending::Again,
        Err(Error::Refused(Behind | Busy | FullDisk | SlowDisk | Snapshot(_))) => Ending::LeaderIsBehind,
        Err(Error::Refused(_)) => Ending::Later,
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
    ) -> (Vec<ShardCall>, impl Fn() -> Option<Vec<Ending>> + use<>) {
        let (request, (respond, response)) =
            (RelayRequest { head, calls: vec![RelayedCall::default(); count] }, channel());
        let mut calls = Vec::new();
        server.serve(&mut Incoming::new(1, request, move |body| _ = respond.send(body)), |call| {
            calls.push(call)
        });
        (calls, move || {
            Some(
                RelayResponse::decode(response.try_recv().ok()?)?
                    .outcomes
                    .iter()
                    .map(CallOutcome::ending)
                    .collect(),
            )
        })
    }

    #[test]
    fn a_batch_of_writes_is_answered_as_a_whole_and_not_taken_after_a_later_one() {
        let (mut server, head) =
            (RelayServer::new(&Arc::default()), RelayHead { number: 5, ..RelayHead::default() });
        let (mut calls, response) = serve(&mut server, head, 3);
        calls.remove(2).refuse(Refusal::Deposed);
        calls.remove(0).reply.send(Ok(Vec::new()));
        assert_eq!(response(), None);
        drop(calls);
        assert_eq!(response(), Some(vec![Ending::Answered, Ending::Unknown, Ending::Again]));

        let (calls, response) = serve(&mut server, RelayHead { number: 4, ..head }, 1);
        assert_eq!((calls.len(), response()), (0, Some(Vec::new())));
        assert_eq!(serve(&mut server, RelayHead { start: 1, number: 1, ..head }, 1).0.len(), 1);
    }

    #[test]
    fn queries_beyond_a_large_answer_are_sent_again() {
        let head = RelayHead { has_queries: true, ..RelayHead::default() };
        let (calls, response) = serve(&mut RelayServer::new(&Arc::default()), head, 3);
        calls.into_iter().for_each(|call| call.reply.send(Ok(vec![0; QUERY_ANSWER_BYTES_MAX])));
        assert_eq!(response(), Some(vec![Ending::Answered, Ending::Again]));
    }
}
