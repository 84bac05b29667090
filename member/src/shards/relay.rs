//! The calls of one shard at a member without a replica. They go to the leader, in one batch of writes and one of queries at a time.
//!
//! A write is applied in the term of its batch or never, so the leader can say that it had no effect, and the relay sends it to the next
//! one. If the response is lost, nothing can tell, and the write is `Unknown`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::apply::work::{Caller, answering};
use crate::group::ports::Input;
use crate::group::reads::Reader;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::wire::batch::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use crate::wire::command::{Command, Kind};
use crate::wire::relay::{CallOutcome, Ending, RelayResponse, RelayedCall, Route};
use crate::{Error, Refusal, Sharded};

/// A call that works at every member.
pub(crate) struct ShardCall {
    pub(crate) body: RelayedCall,
    pub(crate) is_query: bool,
    /// The term of a `write_in`.
    pub(crate) term: Option<u64>,
    pub(crate) reply: Reply<Vec<u8>>,
}

/// What became of a request.
pub(crate) enum Relayed {
    Response(Bytes),
    NotSent,
    /// The leader may have got it.
    Lost,
}

#[derive(Default)]
pub(super) struct Relay {
    /// The leader with the highest term that this member has heard of.
    route: Route,
    /// The writes, and the queries.
    queues: [CallQueue; 2],
}

#[derive(Default)]
struct CallQueue {
    /// The calls of the batch that is on its way, and those after it, each in order and with its deadline.
    sent: VecDeque<(ShardCall, Duration)>,
    waiting: VecDeque<(ShardCall, Duration)>,
    /// The number and the route of that batch, and how many of its first calls have timed out.
    number: u64,
    route: Route,
    expired: usize,
    /// It waits for the next tick, or for another leader.
    is_paused: bool,
    /// Why the last batch was not taken, unless there was no leader.
    obstacle: Option<Refusal>,
}

impl ShardCall {
    pub(super) fn into_input<S: Sharded>(self) -> Input<S> {
        let Self { body: RelayedCall { data, client, number }, is_query, term, reply } = self;
        if is_query {
            return Input::Read(Reader::State(answering(reply, move |state: &S| state.query(&data))));
        }
        let command = match client {
            Some(client) => Command { client, number, ..Command::new(Kind::WriteOnce, data) },
            None => Command::new(Kind::Write, data),
        };
        Input::Command(command, term, Caller::Write(reply))
    }

    pub(crate) fn refuse(self, refusal: Refusal) {
        self.reply.send(Err(refusal.into()));
    }
}

impl Relay {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.iter().all(CallQueue::is_empty)
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.queues[0].is_empty()
    }

    pub(super) fn add(&mut self, call: ShardCall, deadline: Duration) {
        self.queues[usize::from(call.is_query)].waiting.push_back((call, deadline));
    }

    pub(super) fn learn(&mut self, route: Route) {
        if route.member != 0 && route.term > self.route.term {
            self.route = route;
            self.queues.iter_mut().for_each(|queue| queue.is_paused = false);
        }
    }

    /// The calls that can go to the replica here instead, because no earlier one is on its way.
    pub(super) fn take_unsent(&mut self) -> impl Iterator<Item = ShardCall> {
        let queues =
            self.queues.iter_mut().filter(|queue| queue.sent.is_empty() || !Rule::WritesTakeOneWay.holds());
        queues.flat_map(|queue| queue.waiting.drain(..)).map(|(call, _)| call)
    }

    /// Begins the next batch of one kind under this number, if one is due.
    pub(super) fn next_batch(&mut self, has_queries: bool, number: u64) -> Option<(Route, Vec<RelayedCall>)> {
        let (queue, route) = (&mut self.queues[usize::from(has_queries)], self.route);
        if route.member == 0 || queue.is_paused || !queue.sent.is_empty() {
            return None;
        }
        let mut bytes = 0;
        while queue.sent.len() < BATCH_COMMANDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some((call, deadline)) = queue.waiting.pop_front()
        {
            if call.term.is_some_and(|term| term != route.term) {
                call.refuse(Refusal::Deposed);
                continue;
            }
            bytes += call.body.data.len();
            queue.sent.push_back((call, deadline));
        }
        (queue.number, queue.route, queue.expired) = (number, route, 0);
        (!queue.sent.is_empty())
            .then(|| (route, queue.sent.iter().map(|(call, _)| call.body.clone()).collect()))
    }

    pub(super) fn complete(&mut self, number: u64, relayed: Relayed) {
        let Some(queue) =
            self.queues.iter_mut().find(|queue| queue.number == number && !queue.sent.is_empty())
        else {
            return;
        };
        let response = match relayed {
            Relayed::Response(body) => RelayResponse::decode(body),
            Relayed::NotSent => Some(RelayResponse::default()),
            Relayed::Lost => None,
        };
        let Some(RelayResponse { leader, outcomes }) = response else {
            queue.is_paused = queue.route == self.route;
            return queue.lose_batch();
        };
        queue.is_paused = !queue.answer(outcomes) && queue.route == self.route;
        self.learn(leader);
    }

    /// `hears` tells whether a member still reports.
    pub(super) fn tick(&mut self, now: Duration, hears: impl Fn(u64) -> bool) {
        for queue in &mut self.queues {
            queue.is_paused = false;
            // A leader that is cut off closes no connection.
            if queue.route.term < self.route.term && !hears(queue.route.member) {
                queue.lose_batch();
            }
            queue.expire(now, &queue.obstacle.clone().unwrap_or(Refusal::NoLeader));
        }
    }
}

impl CallQueue {
    fn is_empty(&self) -> bool {
        self.sent.is_empty() && self.waiting.is_empty()
    }

    /// Answers the calls of the batch, and lets the last ones wait again if they have had no effect. Returns false if a pause is due.
    fn answer(&mut self, mut outcomes: Vec<CallOutcome>) -> bool {
        let is_repeated =
            |it: &CallOutcome| matches!(it.ending(), Ending::Again | Ending::LeaderIsBehind | Ending::Later);
        let decided = outcomes.iter().rposition(|it| !is_repeated(it)).map_or(0, |last| last + 1);
        let next = outcomes.get(decided).map(CallOutcome::ending);
        self.obstacle = (next == Some(Ending::LeaderIsBehind)).then_some(Refusal::LeaderBehind);
        outcomes.truncate(decided);
        let mut queries = Vec::new();
        for outcome in outcomes.into_iter().skip(self.expired) {
            match self.sent.pop_front() {
                Some(query) if query.0.is_query && is_repeated(&outcome) => queries.push(query),
                Some((call, _)) => call.reply.send(result_of(outcome)),
                None => break,
            }
        }
        queries.into_iter().rev().for_each(|query| self.sent.push_front(query));
        let is_done = self.sent.is_empty();
        self.withdraw_batch();
        is_done || next == Some(Ending::Again)
    }

    fn withdraw_batch(&mut self) {
        self.sent.drain(..).rev().for_each(|call| self.waiting.push_front(call));
    }

    fn lose_batch(&mut self) {
        if self.sent.front().is_some_and(|(call, _)| !call.is_query) && Rule::LostRelayIsUnknown.holds() {
            self.sent.drain(..).for_each(|(call, _)| call.reply.send(Err(Error::Unknown)));
        }
        self.withdraw_batch();
    }

    fn expire(&mut self, now: Duration, refusal: &Refusal) {
        let count = self.sent.partition_point(|(_, deadline)| *deadline <= now);
        self.expired += count;
        for (call, _) in self.sent.drain(..count) {
            call.reply.send(Err(if call.is_query { refusal.clone().into() } else { Error::Unknown }));
        }
        let count = self.waiting.partition_point(|(_, deadline)| *deadline <= now);
        self.waiting.drain(..count).for_each(|(call, _)| call.refuse(refusal.clone()));
    }
}

impl Drop for CallQueue {
    fn drop(&mut self) {
        self.expire(Duration::MAX, &Refusal::Ended);
    }
}

/// A write that has had no effect is refused if a later one has had its own.
fn result_of(outcome: CallOutcome) -> Result<Vec<u8>, Error> {
    Err(match outcome.ending() {
        Ending::Answered => return Ok(outcome.answer),
        Ending::Unknown => Error::Unknown,
        Ending::AppliedBefore => Error::AppliedBefore,
        Ending::UnknownClient => Refusal::UnknownClient.into(),
        Ending::OldNumber => Refusal::OldNumber.into(),
        Ending::Panicked => Refusal::Panicked.into(),
        Ending::LeaderIsBehind => Refusal::LeaderBehind.into(),
        Ending::Again | Ending::Later => Refusal::NoLeader.into(),
    })
}
