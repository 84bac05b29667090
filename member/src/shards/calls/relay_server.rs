//! The leader's end of a [relay](super::relay).
//!
//! 1. A request arrives as an [`Incoming`]. Unless the replica here leads in the request's term, the shard's
//!    worker drops the request. The response then has no outcomes, which means that no call has had an effect,
//!    and names the leader that this member knows.
//! 2. [`RelayServer::serve`] passes each call to the node like a call of this member. Each write is bound to the request's term.
//!    A batch of writes that arrives after a later batch of the same member is dropped, as in step 1.
//! 3. A [`Collector`] waits for the results without a thread or a task. The thread that produces the last
//!    result sends the response.
//!
//! A response is in memory as a whole, and the size of an answer is known only when the call has run. So the server takes only as
//! many calls of a batch as fitted into the last response, and the relay sends the others again.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;

use super::relay::ShardCall;
use crate::apply::progress::Progress;
use crate::error::lock;
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::pending::Calls;
use crate::wire::batch::BATCH_COMMANDS_MAX;
use crate::wire::ids::MemberId;
use crate::wire::relay::{
    CallOutcome, FinalCause, RelayHead, RelayRequest, RelayResponse, RelayStatus, Route,
};
use crate::{Error, Pending, Refusal, Sharded};

/// The answers in one response should have this size. The queries of a batch do not run once their answers have reached it.
const ANSWER_BYTES: usize = 16 << 20;

/// Writes that are proposed cannot be stopped. Their answers beyond this size are dropped, and their outcome is then unknown.
const WRITE_ANSWER_BYTES_MAX: usize = 256 << 20;

/// A new leader takes this many calls of a batch. It then takes up to `CALLS_GROWTH` times as many as it has answered at once.
const FIRST_CALLS_MAX: usize = 64;
const CALLS_GROWTH: usize = 4;

type Respond = Box<dyn FnOnce(Bytes) + Send>;

/// A request from another member, or from this one. If it is dropped unserved, it responds that no call has had an effect.
pub(crate) struct Incoming {
    member: MemberId,
    request: RelayRequest,
    respond: Option<Respond>,
    /// The leader that the response names if the request is dropped unserved.
    pub(crate) leader: Route,
}

pub(crate) struct RelayServer {
    calls: Arc<Calls>,
    /// The last batch of writes that was accepted from each member.
    last_batches: BTreeMap<MemberId, BatchId>,
    /// How many calls of the next batch are taken. Each collector sets the value for its kind.
    writes_max: Arc<AtomicUsize>,
    queries_max: Arc<AtomicUsize>,
}

struct BatchId {
    /// The incarnation of the sender's process. The numbers begin again with each one.
    start: u64,
    number: u64,
}

/// Collects the results of one batch. It is the waker of the call that it waits for.
struct Collector {
    /// The size of the answers that are collected so far.
    answer_bytes: Arc<AtomicUsize>,
    calls_max: Arc<AtomicUsize>,
    has_queries: bool,
    /// True if the request has calls that were not taken.
    has_more_calls: bool,
    collecting: Mutex<Collecting>,
}

struct Collecting {
    /// The calls whose results are not collected yet, in the order of the batch.
    pending: VecDeque<Pending<Vec<u8>>>,
    outcomes: Vec<CallOutcome>,
    respond: Option<Respond>,
}

impl Incoming {
    pub(crate) fn new(
        member: MemberId,
        request: RelayRequest,
        respond: impl FnOnce(Bytes) + Send + 'static,
    ) -> Box<Self> {
        Box::new(Self { member, request, respond: Some(Box::new(respond)), leader: Route::default() })
    }

    pub(crate) const fn term(&self) -> u64 {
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
    pub(crate) fn new(all: &Arc<Calls>) -> Self {
        Self {
            calls: all.part(),
            last_batches: BTreeMap::new(),
            writes_max: Arc::new(FIRST_CALLS_MAX.into()),
            queries_max: Arc::new(FIRST_CALLS_MAX.into()),
        }
    }

    /// Forgets the last batches of former members.
    pub(crate) fn keep_only(&mut self, is_member: impl Fn(&MemberId) -> bool) {
        self.last_batches.retain(|member, _| is_member(member));
    }

    /// Passes the calls of a request to the node. The replica here must lead in the request's term.
    ///
    /// The first call beyond the limit of open calls is refused, and the later ones get no outcome. The relay
    /// retries all of them.
    pub(crate) fn serve<S: Sharded>(
        &mut self,
        incoming: &mut Incoming,
        progress: &Arc<Progress>,
        mut enqueue: impl FnMut(Input<S>),
    ) {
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
        let calls_max = Arc::clone(if has_queries { &self.queries_max } else { &self.writes_max });
        let answer_bytes = Arc::<AtomicUsize>::default();
        let count = incoming.request.calls.len();
        let mut pending = VecDeque::new();
        for body in incoming.request.calls.drain(..).take(calls_max.load(Relaxed)) {
            let if_dropped = if has_queries { Refusal::Ended.into() } else { Error::Unknown };
            let (reply, answer) = self.calls.begin(body.data.len(), if_dropped);
            pending.push_back(answer);
            let Some(reply) = reply else { break };
            let call = ShardCall::new(body, has_queries, (!has_queries).then_some(term), reply);
            enqueue(unless_response_is_full(call.into_input(progress), &answer_bytes));
        }
        let has_more_calls = pending.len() < count;
        let collecting =
            Mutex::new(Collecting { pending, outcomes: Vec::new(), respond: incoming.respond.take() });
        // This polls for the first time, and so registers the collector as a waker.
        Arc::new(Collector { answer_bytes, calls_max, has_queries, has_more_calls, collecting }).wake();
    }
}

/// Lets a query run only while the response has room. `Overloaded` makes the relay send the query again.
fn unless_response_is_full<S: Sharded>(input: Input<S>, answer_bytes: &Arc<AtomicUsize>) -> Input<S> {
    let Input::Read(Reader::State(query)) = input else { return input };
    let answer_bytes = Arc::clone(answer_bytes);
    Input::Read(Reader::State(Box::new(move |state| {
        let is_full = answer_bytes.load(Relaxed) >= ANSWER_BYTES;
        query(if is_full { Err(Refusal::Overloaded.into()) } else { state });
    })))
}

impl Wake for Collector {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut collecting = lock(&self.collecting);
        while let Some(first) = collecting.pending.front_mut() {
            let Poll::Ready(result) = Pin::new(first).poll(&mut Context::from_waker(&waker)) else { return };
            collecting.pending.pop_front();
            collecting.outcomes.push(self.collect(result));
        }
        let Some(respond) = collecting.respond.take() else { return };
        let mut outcomes = std::mem::take(&mut collecting.outcomes);
        self.size_next_batch(&outcomes);
        if self.has_more_calls {
            outcomes.push(outcome(RelayStatus::Again));
        }
        respond(RelayResponse { leader: Route::default(), outcomes }.encode());
    }
}

impl Collector {
    fn collect(&self, result: Result<Vec<u8>, Error>) -> CallOutcome {
        match result {
            Ok(answer) if self.answer_bytes.fetch_add(answer.len(), Relaxed) < WRITE_ANSWER_BYTES_MAX => {
                CallOutcome { answer, ..outcome(RelayStatus::Answered) }
            }
            Ok(_) if !self.has_queries => outcome(RelayStatus::Unknown),
            Ok(_) => outcome(RelayStatus::Again),
            Err(Error::Refused(Refusal::Overloaded)) if self.has_queries => outcome(RelayStatus::Again),
            Err(error) => outcome_of(&error),
        }
    }

    fn size_next_batch(&self, outcomes: &[CallOutcome]) {
        let answered = outcomes.iter().filter(|outcome| outcome.ending() == RelayStatus::Answered).count();
        let Some(mean_bytes) = self.answer_bytes.load(Relaxed).checked_div(answered) else { return };
        let fitting = ANSWER_BYTES / mean_bytes.max(1);
        let trusted = self.calls_max.load(Relaxed).max(CALLS_GROWTH * answered);
        self.calls_max.store(fitting.min(trusted).clamp(1, BATCH_COMMANDS_MAX), Relaxed);
    }
}

fn outcome(ending: RelayStatus) -> CallOutcome {
    CallOutcome { ending: ending.into(), ..CallOutcome::default() }
}

fn outcome_of(error: &Error) -> CallOutcome {
    let refused_for_good =
        |cause: FinalCause| CallOutcome { cause: cause.into(), ..outcome(RelayStatus::LeaderIsBehind) };
    let withheld = |ending| CallOutcome { is_withheld: true, ..outcome(ending) };
    let refusal = match error {
        Error::Unknown | Error::WouldDeadlock => return outcome(RelayStatus::Unknown),
        Error::AppliedBefore => return outcome(RelayStatus::AppliedBefore),
        Error::AnswerWithheld => return withheld(RelayStatus::AppliedBefore),
        Error::Refused(refusal) => refusal,
    };
    match refusal {
        Refusal::UnknownClient => outcome(RelayStatus::UnknownClient),
        Refusal::OldNumber => outcome(RelayStatus::OldNumber),
        Refusal::Panicked => outcome(RelayStatus::Panicked),
        Refusal::Deposed => outcome(RelayStatus::Again),
        // A leader that differs transfers its leadership if it can, so the call waits for a successor.
        Refusal::DifferentReplica => withheld(RelayStatus::Later),
        Refusal::ShardIsFull | Refusal::FullDisk => refused_for_good(FinalCause::ShardIsFull),
        Refusal::Overloaded => refused_for_good(FinalCause::Overloaded),
        Refusal::Behind | Refusal::Busy | Refusal::SlowDisk | Refusal::Snapshot(_) => {
            outcome(RelayStatus::LeaderIsBehind)
        }
        _ => outcome(RelayStatus::Later),
    }
}

#[cfg(test)]
mod tests;
