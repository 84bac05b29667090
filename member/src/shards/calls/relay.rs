//! Passes the calls of one shard to its leader, at a member that has no replica that can take them.
//!
//! A relayed write takes these steps. Queries take the same steps in a separate queue, so they never wait for a write.
//!
//! 1. The shard's worker gives the [`ShardCall`] to [`Relay::add`], where it waits in order with a deadline.
//! 2. [`Relay::learn`] gets the leader and its term (a [`Route`]) from the members' reports, the local replica or an earlier
//!    response.
//! 3. [`Relay::next_batch`] takes the waiting writes, and the worker sends them to the leader's member in one request that names
//!    the term. The relay awaits one batch of writes at a time, which keeps their order. A batch that it has given up may still be
//!    on its way, so the leader refuses a batch that arrives after a later one.
//! 4. That member's replica takes the batch only if it leads in that term (`RunningReplica::serve`). Its
//!    [`relay_server`](super::relay_server) proposes the writes like its own, and responds with their results when it has applied them.
//! 5. [`Relay::complete`] passes the results to the callers.
//!
//! The term fences a write: it is applied in the term of its batch or never. So there are four outcomes:
//!
//! - The write was applied, or refused for good, as by a leader that is full or overloaded. The caller gets that result.
//! - The write has had no effect: it was not sent or not accepted, or its leader was deposed. The relay retries it until its
//!   deadline. But if a later write of the batch may have been applied, this one is refused, because a retry would reorder them.
//! - The leader responds that it does not know the outcome, because the write has timed out there. The caller gets
//!   [`Error::Unknown`].
//! - No response arrives: the request has failed or timed out, or the leader is silent and has a successor. The caller gets
//!   [`Error::Unknown`], because a retry could apply the write twice. A query is retried instead.
//!
//! When a replica here begins to take calls, [`Relay::take_unsent`] hands it the waiting calls, once no earlier
//! call is in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::apply::progress::Progress;
use crate::apply::work::{Caller, answering};
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::limits::LAST_CHANCE_DIVISOR;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::shards::health::member_reports::MemberReports;
use crate::wire::batch::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use crate::wire::command::{Command, Kind, is_check};
use crate::wire::relay::{CallOutcome, FinalCause, RelayResponse, RelayStatus, RelayedCall, Route};
use crate::{Error, Refusal, Sharded};

/// A write or a query that any member can take, with or without a replica of the shard.
pub(crate) struct ShardCall {
    body: RelayedCall,
    pub(super) is_query: bool,
    /// The only term in which the write may be applied, as for `write_in`.
    term: Option<u64>,
    pub(crate) reply: Reply<Vec<u8>>,
    /// When a relay gives the call up. A node that takes the call sets its own deadline.
    deadline: Duration,
}

/// What became of the request with a batch.
pub(crate) enum RequestOutcome {
    Response(Bytes),
    NotSent,
    /// The request was sent, and no response has arrived. The leader may have accepted the batch.
    Lost,
}

#[derive(Default)]
pub(super) struct Relay {
    /// The leader with the highest term that this member has heard of.
    route: Route,
    writes: CallQueue,
    queries: CallQueue,
}

/// The calls of one kind, in the order of their arrival. That is also the order of their deadlines.
#[derive(Default)]
struct CallQueue {
    /// The calls of the one batch that is in flight.
    in_flight: VecDeque<ShardCall>,
    /// The calls after that batch.
    waiting: VecDeque<ShardCall>,
    /// The last batch that was begun.
    batch: RelayedCalls,
    /// True if the next batch must wait for the next tick, or for another leader.
    is_paused: bool,
    /// What the last response says about the calls that wait. A call that times out gets this refusal while the leader is heard.
    obstacle: Option<Refusal>,
    /// How long the last two batches have taken, if the leader has answered them.
    round_trips: [Duration; 2],
}

#[derive(Default)]
struct RelayedCalls {
    number: u64,
    route: Route,
    sent_at: Duration,
    /// How many of the batch's first calls have timed out. The response still has outcomes for them.
    expired_calls: usize,
}

impl ShardCall {
    pub(crate) const fn new(
        body: RelayedCall,
        is_query: bool,
        term: Option<u64>,
        reply: Reply<Vec<u8>>,
    ) -> Self {
        Self { body, is_query, term, reply, deadline: Duration::MAX }
    }

    /// Converts the call for the node of a replica at this member. `progress` is that replica's.
    pub(crate) fn into_input<S: Sharded>(self, progress: &Arc<Progress>) -> Input<S> {
        let Self { body: RelayedCall { data, client, number, app_version }, is_query, term, reply, .. } =
            self;
        if is_query {
            let progress = Arc::clone(progress);
            let query = move |state: &S| state.query_at(&data, progress.query_time());
            return Input::Read(Reader::State(answering(reply, query)));
        }
        let command = match client {
            Some(client) => Command { client, number, app_version, ..Command::new(Kind::WriteOnce, data) },
            None => Command { app_version, ..Command::new(Kind::Write, data) },
        };
        Input::Command(command, term, Caller::Write(reply))
    }

    pub(super) fn is_check(&self) -> bool {
        self.body.client.is_some_and(|client| is_check(client, &self.body.data))
    }

    pub(crate) fn refuse(self, refusal: Refusal) {
        self.reply.send(Err(refusal.into()));
    }
}

impl Relay {
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.queries.is_empty()
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Queues a call. Its deadline must not be before that of an earlier call.
    pub(super) fn add(&mut self, call: ShardCall, deadline: Duration) {
        let queue = if call.is_query { &mut self.queries } else { &mut self.writes };
        if queue.is_empty() {
            // An earlier response says nothing about this call.
            queue.obstacle = None;
        }
        debug_assert!(
            queue.waiting.back().is_none_or(|last| last.deadline <= deadline),
            "a deadline goes back"
        );
        queue.waiting.push_back(ShardCall { deadline, ..call });
    }

    /// The leader to which the next batch will go.
    pub(super) const fn route(&self) -> Route {
        self.route
    }

    /// Adopts the route if it names a leader of a later term.
    pub(super) fn learn(&mut self, route: Route) {
        if route.member != 0 && route.term > self.route.term {
            self.route = route;
            self.writes.is_paused = false;
            self.queries.is_paused = false;
        }
    }

    /// Removes the waiting calls for the replica at this member. Calls that would overtake a batch in flight stay.
    pub(super) fn take_unsent(&mut self, with_queries: bool) -> impl Iterator<Item = ShardCall> {
        let queries = with_queries.then(|| self.queries.take_unsent());
        self.writes.take_unsent().chain(queries.into_iter().flatten())
    }

    /// Begins the next batch of queries or of writes under this number, if one can be sent now.
    pub(super) fn next_batch(
        &mut self,
        has_queries: bool,
        number: u64,
        now: Duration,
    ) -> Option<(Route, Vec<RelayedCall>)> {
        assert!(!self.writes.awaits(number) && !self.queries.awaits(number), "batch {number} is in flight");
        let queue = if has_queries { &mut self.queries } else { &mut self.writes };
        if self.route.member == 0 || queue.is_paused || !queue.in_flight.is_empty() {
            return None;
        }
        let calls = queue.begin_batch(number, self.route, now);
        (!calls.is_empty()).then_some((self.route, calls))
    }

    /// Takes the result of the request with this number. The result is ignored if the relay has given that batch up.
    pub(super) fn complete(&mut self, number: u64, relayed: RequestOutcome, now: Duration) {
        let Some(queue) =
            [&mut self.writes, &mut self.queries].into_iter().find(|queue| queue.awaits(number))
        else {
            return;
        };
        let response = match relayed {
            RequestOutcome::Response(body) => RelayResponse::decode(body),
            RequestOutcome::NotSent => Some(RelayResponse::default()),
            RequestOutcome::Lost => None,
        };
        // An immediate retry at the same leader would most likely fail again.
        let has_same_leader = queue.batch.route == self.route;
        match response {
            Some(RelayResponse { leader, outcomes }) => {
                let round_trip = if outcomes.is_empty() { Duration::ZERO } else { now - queue.batch.sent_at };
                queue.round_trips = [round_trip, queue.round_trips[0]];
                let may_continue = queue.answer(outcomes);
                queue.is_paused = !may_continue && has_same_leader;
                self.learn(leader);
            }
            None => {
                queue.is_paused = has_same_leader;
                queue.obstacle = None;
                queue.lose_batch();
            }
        }
    }

    /// Ends the pauses, and fails the calls whose deadline has passed or is too near. `timeout` is the time that each call has.
    pub(super) fn tick(&mut self, now: Duration, timeout: Duration, reports: &MemberReports) {
        for queue in [&mut self.writes, &mut self.queries] {
            queue.is_paused = false;
            // A leader that is cut off closes no connection, so its batch would hold up all later calls until it times out.
            if queue.batch.route.term < self.route.term && !reports.hears(queue.batch.route.member_id()) {
                queue.lose_batch();
            }
            let refusal = match &queue.obstacle {
                Some(obstacle) if reports.hears(self.route.member_id()) => obstacle.clone(),
                _ if reports.misses_running_member() => Refusal::NoLink,
                _ => Refusal::NoLeader,
            };
            queue.expire(now, &refusal);
        }
        if reports.hears(self.route.member_id()) && Rule::LateWriteIsRefused.holds() {
            self.writes.refuse_late_writes(now, timeout);
        }
    }
}

impl CallQueue {
    fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.waiting.is_empty()
    }

    /// True if the batch with this number is in flight.
    fn awaits(&self, number: u64) -> bool {
        self.batch.number == number && !self.in_flight.is_empty()
    }

    fn take_unsent(&mut self) -> impl Iterator<Item = ShardCall> {
        let may_leave = self.in_flight.is_empty() || !Rule::WritesTakeOneWay.holds();
        let count = if may_leave { self.waiting.len() } else { 0 };
        self.waiting.drain(..count)
    }

    /// Moves the first waiting calls into a new batch, and returns their bodies. Refuses the writes that are
    /// bound to another term.
    fn begin_batch(&mut self, number: u64, route: Route, now: Duration) -> Vec<RelayedCall> {
        assert!(
            self.in_flight.is_empty(),
            "batch {number} begins while batch {} is in flight",
            self.batch.number
        );
        assert!(route.term >= self.batch.route.term, "batch {number} goes to the leader of an earlier term");
        let mut bytes = 0;
        while self.in_flight.len() < BATCH_COMMANDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(call) = self.waiting.pop_front()
        {
            if call.term.is_some_and(|term| term != route.term) {
                call.refuse(Refusal::Deposed);
                continue;
            }
            bytes += call.body.data.len();
            self.in_flight.push_back(call);
        }
        self.batch = RelayedCalls { number, route, sent_at: now, expired_calls: 0 };
        self.in_flight.iter().map(|call| call.body.clone()).collect()
    }

    /// Answers the calls of the batch, and queues those that can be retried again. Returns true if the next
    /// batch may follow at once.
    fn answer(&mut self, mut outcomes: Vec<CallOutcome>) -> bool {
        // Only the writes after the last one that may have had an effect can be retried in order.
        let decided = outcomes.iter().rposition(|outcome| !is_retryable(outcome)).map_or(0, |last| last + 1);
        let first_retried = outcomes.get(decided).map(CallOutcome::ending);
        self.obstacle = match first_retried {
            Some(RelayStatus::LeaderIsBehind) => Some(Refusal::LeaderBehind),
            Some(RelayStatus::Later) => outcomes[decided].is_withheld.then_some(Refusal::DifferentReplica),
            _ => (decided > 0).then_some(Refusal::Overloaded),
        };
        outcomes.truncate(decided);

        // The order of queries does not matter, so any of them can be retried.
        let mut retried_queries = Vec::new();
        for outcome in outcomes.into_iter().skip(self.batch.expired_calls) {
            let Some(call) = self.in_flight.pop_front() else { break };
            if call.is_query && is_retryable(&outcome) {
                retried_queries.push(call);
            } else {
                call.reply.send(result_of(outcome));
            }
        }
        for query in retried_queries.into_iter().rev() {
            self.in_flight.push_front(query);
        }
        let is_all_answered = self.in_flight.is_empty();
        self.requeue_batch();
        is_all_answered || first_retried == Some(RelayStatus::Again)
    }

    /// Puts the calls in flight back before the waiting calls.
    fn requeue_batch(&mut self) {
        while let Some(call) = self.in_flight.pop_back() {
            self.waiting.push_front(call);
        }
    }

    /// Gives up on a response. The outcome of the batch's writes is unknown, and its queries are retried.
    fn lose_batch(&mut self) {
        let has_writes = self.in_flight.front().is_some_and(|call| !call.is_query);
        if has_writes && Rule::LostRelayIsUnknown.holds() {
            for call in self.in_flight.drain(..) {
                call.reply.send(Err(Error::Unknown));
            }
        }
        self.requeue_batch();
    }

    /// While the leader answers batches, refuses the waiting writes for which the next answer would probably come too late.
    fn refuse_late_writes(&mut self, now: Duration, timeout: Duration) {
        if self.obstacle != Some(Refusal::Overloaded) {
            return;
        }
        // One slow batch says little about the next one.
        let round_trip = self.round_trips[0].min(self.round_trips[1]);
        let margin = timeout / LAST_CHANCE_DIVISOR;
        let needed = (round_trip + margin / 2).clamp(margin, timeout - margin / 2);
        let count = self.waiting.partition_point(|call| call.deadline <= now + needed);
        for call in self.waiting.drain(..count) {
            call.refuse(Refusal::Overloaded);
        }
    }

    /// Fails the calls whose deadline has passed: a write in flight with `Unknown`, and any other call with `refusal`.
    fn expire(&mut self, now: Duration, refusal: &Refusal) {
        let count = self.in_flight.partition_point(|call| call.deadline <= now);
        self.batch.expired_calls += count;
        for call in self.in_flight.drain(..count) {
            call.reply.send(Err(if call.is_query { refusal.clone().into() } else { Error::Unknown }));
        }
        let count = self.waiting.partition_point(|call| call.deadline <= now);
        for call in self.waiting.drain(..count) {
            call.refuse(refusal.clone());
        }
    }
}

impl Drop for CallQueue {
    fn drop(&mut self) {
        self.expire(Duration::MAX, &Refusal::Ended);
    }
}

/// True if the call has had no effect, and a later attempt may succeed.
fn is_retryable(outcome: &CallOutcome) -> bool {
    matches!(outcome.ending(), RelayStatus::Again | RelayStatus::LeaderIsBehind | RelayStatus::Later)
        && outcome.cause() == FinalCause::None
}

/// The caller's result. An unapplied write is refused, not retried, if a later one may be applied: a retry would reorder them.
fn result_of(outcome: CallOutcome) -> Result<Vec<u8>, Error> {
    Err(match outcome.ending() {
        RelayStatus::Answered => return Ok(outcome.answer),
        RelayStatus::Unknown => Error::Unknown,
        RelayStatus::AppliedBefore if outcome.is_withheld => Error::AnswerWithheld,
        RelayStatus::AppliedBefore => Error::AppliedBefore,
        RelayStatus::UnknownClient => Refusal::UnknownClient.into(),
        RelayStatus::OldNumber => Refusal::OldNumber.into(),
        RelayStatus::Panicked => Refusal::Panicked.into(),
        RelayStatus::LeaderIsBehind => match outcome.cause() {
            FinalCause::None => Refusal::LeaderBehind.into(),
            FinalCause::ShardIsFull => Refusal::ShardIsFull.into(),
            FinalCause::Overloaded => Refusal::Overloaded.into(),
        },
        RelayStatus::Later if outcome.is_withheld => Refusal::DifferentReplica.into(),
        RelayStatus::Again | RelayStatus::Later => Refusal::NoLeader.into(),
    })
}

#[cfg(test)]
mod tests;
