//! Submitted writes: each is repeated as a `write_once` until its outcome is certain, its time is over, or the member stops.
//!
//! A submission borrows a client for all its attempts, and returns it with the next number. The applier
//! [keeps the answers](crate::apply::kept_answers), so a repetition gets the answer of the attempt that was applied.
//!
//! There is no thread or task here. A submission is the waker of the call that it waits for, so the thread that answers that call
//! takes the next step. Only a repetition waits for a tick.
//!
//! The submitter owns the write and the caller's `Reply` throughout, and each attempt has a `Reply` of its own. Without shards that
//! one waits in the raft thread's inbox, then in [`Writes`](super::writes) until its entry is committed, and last at the applier. A
//! follower keeps it, and forwards a copy of the write. [`calls`](crate::shards::calls) has the way with shards.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;

use crate::error::lock;
use crate::pending::{Calls, Reply};
use crate::rules::Rule;
use crate::wire::command::SUBMIT_NUMBERS;
use crate::work_metrics::{CallKind, WorkMetrics};
use crate::{ClientId, Error, Pending, Refusal};

/// A submission begins no attempt after this many times `Config::timeout`.
const TIMEOUTS_MAX: u32 = 6;

/// The most submissions of one member to one shard that have a client at one time. Further ones wait for a client. A shard knows
/// at least 4,096 clients.
const CLIENTS_PER_SHARD_MAX: usize = 512;

/// The same limit without shards.
const CLIENTS_WITHOUT_SHARDS_MAX: usize = 4_096;

/// The member at which the attempts are made. No method waits.
pub(crate) trait SubmitTarget: Send + Sync {
    fn new_client(&self) -> Pending<ClientId>;
    /// A member without shards ignores `shard`.
    fn write_once(&self, shard: u16, client: ClientId, number: u64, data: Bytes) -> Pending<Vec<u8>>;
}

pub(crate) struct Submitter {
    calls: Arc<Calls>,
    time_max: Duration,
    clients_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time of the last tick.
    now: Duration,
    lanes: BTreeMap<u16, Lane>,
    /// The submissions whose next attempt begins at the next tick.
    paused: Vec<Submission>,
}

/// The submissions to one shard. Each shard has its own clients, so that its table stays small.
#[derive(Default)]
struct Lane {
    /// The clients that no submission has.
    idle: Vec<Client>,
    /// The number of submissions that have begun.
    active: usize,
    waiting: VecDeque<Submission>,
}

#[derive(Clone, Copy)]
struct Client {
    id: ClientId,
    /// The number of the present or the next write.
    number: u64,
}

struct Submission {
    target: Arc<dyn SubmitTarget>,
    shard: u16,
    data: Bytes,
    reply: Reply<Vec<u8>>,
    deadline: Duration,
    client: Option<Client>,
    effect: Effect,
    /// Why the last attempt has failed.
    cause: Refusal,
}

/// What the failed attempts of a submission have done.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Effect {
    None,
    Unknown,
    /// The write is applied, and a replica that differs has withheld the answer.
    Applied,
}

/// The call for which a submission waits.
enum Awaited {
    Client(Pending<ClientId>),
    Answer(Pending<Vec<u8>>),
}

/// A submission while it waits for a call.
struct Attempt {
    submitter: Arc<Submitter>,
    shard: u16,
    open: Mutex<Option<(Submission, Awaited)>>,
}

impl Submitter {
    pub(crate) fn new(timeout: Duration, has_shards: bool, metrics: &Arc<WorkMetrics>) -> Arc<Self> {
        let clients_max = if has_shards { CLIENTS_PER_SHARD_MAX } else { CLIENTS_WITHOUT_SHARDS_MAX };
        Arc::new(Self {
            calls: Calls::with_metrics(metrics),
            time_max: timeout * TIMEOUTS_MAX,
            clients_max,
            state: Mutex::default(),
        })
    }

    pub(crate) fn submit(
        self: &Arc<Self>,
        target: Arc<dyn SubmitTarget>,
        shard: u16,
        data: Bytes,
    ) -> Pending<Vec<u8>> {
        let (reply, pending) = self.calls.begin_as(Some(CallKind::Submit), data.len(), Error::Unknown);
        if let Some(reply) = reply {
            let mut state = lock(&self.state);
            let deadline = state.now + self.time_max;
            let cause = Refusal::Overloaded;
            let submission = Submission {
                target,
                shard,
                data,
                reply,
                deadline,
                client: None,
                effect: Effect::None,
                cause,
            };
            state.lanes.entry(shard).or_default().waiting.push_back(submission);
            drop(state);
            self.begin_waiting(shard);
        }
        pending
    }

    /// Repeats the attempts that have failed, and ends the submissions whose time is over.
    pub(crate) fn tick(self: &Arc<Self>, now: Duration) {
        let mut state = lock(&self.state);
        state.now = now;
        let paused = mem::take(&mut state.paused);
        let mut expired = Vec::new();
        for Lane { waiting, .. } in state.lanes.values_mut() {
            let count = waiting.partition_point(|submission| submission.deadline <= now);
            expired.extend(waiting.drain(..count));
        }
        drop(state);
        for submission in expired {
            submission.reply.send(Err(submission.cause.into()));
        }
        for submission in paused {
            let shard = submission.shard;
            if now >= submission.deadline || self.calls.is_closed() {
                self.give_up(submission);
            } else {
                self.attempt(submission);
            }
            self.begin_waiting(shard);
        }
    }

    /// Refuses later submissions, and begins no further attempt. The attempts that have begun still get their answers.
    pub(crate) fn close(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        self.calls.close();
        let waiting = Vec::from_iter(state.lanes.values_mut().flat_map(|lane| lane.waiting.drain(..)));
        let paused = mem::take(&mut state.paused);
        drop(state);
        for submission in waiting {
            submission.reply.send(Err(Refusal::Ended.into()));
        }
        for submission in paused {
            self.give_up(Submission { cause: Refusal::Ended, ..submission });
        }
    }

    /// Begins the waiting submissions of a shard, as far as its limit allows.
    fn begin_waiting(self: &Arc<Self>, shard: u16) {
        loop {
            let mut state = lock(&self.state);
            let lane = state.lanes.entry(shard).or_default();
            let next = if lane.active < self.clients_max { lane.waiting.pop_front() } else { None };
            let Some(submission) = next else { return };
            lane.active += 1;
            let client = lane.idle.pop();
            drop(state);
            self.attempt(Submission { client, ..submission });
        }
    }

    /// The caller must call `begin_waiting` afterwards, because the submission may end at once.
    fn attempt(self: &Arc<Self>, submission: Submission) {
        let shard = submission.shard;
        let awaited = submission.call();
        Arc::new(Attempt {
            submitter: Arc::clone(self),
            shard,
            open: Mutex::new(Some((submission, awaited))),
        })
        .poll();
    }

    /// Handles the result of a write, or the error of a request for a client.
    fn conclude(&self, mut submission: Submission, result: Result<Vec<u8>, Error>) {
        match result {
            Ok(_) | Err(Error::AppliedBefore) => self.finish(submission, result),
            Err(Error::Unknown | Error::WouldDeadlock) => {
                if submission.client.is_some() && Rule::UnknownAttemptCounts.holds() {
                    submission.effect = submission.effect.max(Effect::Unknown);
                }
                self.pause(submission, Refusal::NoCommit);
            }
            // With shards the next attempt is relayed to another replica, which has kept its own answer.
            Err(Error::AnswerWithheld) => {
                self.pause(Submission { effect: Effect::Applied, ..submission }, Refusal::DifferentReplica);
            }
            // A second such refusal shows that no other replica answers.
            Err(Error::Refused(cause @ Refusal::DifferentReplica)) if submission.cause != cause => {
                self.pause(submission, cause);
            }
            Err(Error::Refused(Refusal::UnknownClient)) => {
                submission.client = None;
                // Under another client the write could be applied a second time.
                if submission.effect == Effect::None {
                    self.pause(submission, Refusal::Overloaded);
                } else {
                    self.give_up(submission);
                }
            }
            // A replica that fails or moves away ends its calls, although its member goes on.
            Err(Error::Refused(cause)) if cause.is_transient() || cause == Refusal::Ended => {
                self.pause(submission, cause)
            }
            Err(Error::Refused(cause)) => self.give_up(Submission { cause, ..submission }),
        }
    }

    fn pause(&self, submission: Submission, cause: Refusal) {
        let mut state = lock(&self.state);
        if !self.calls.is_closed() {
            return state.paused.push(Submission { cause, ..submission });
        }
        drop(state);
        self.give_up(Submission { cause: Refusal::Ended, ..submission });
    }

    fn give_up(&self, submission: Submission) {
        let error = match submission.effect {
            Effect::None => submission.cause.clone().into(),
            Effect::Unknown => Error::Unknown,
            Effect::Applied => Error::AnswerWithheld,
        };
        self.finish(submission, Err(error));
    }

    /// The client can go on even after an unknown outcome, because a late attempt is refused once a later number is applied.
    fn finish(&self, Submission { shard, client, reply, .. }: Submission, result: Result<Vec<u8>, Error>) {
        let mut state = lock(&self.state);
        let lane = state.lanes.get_mut(&shard).expect("a submission has its lane");
        lane.active -= 1;
        lane.idle.extend(client.map(|client| Client { number: client.number + 1, ..client }));
        drop(state);
        reply.send(result);
    }
}

impl Submission {
    fn call(&self) -> Awaited {
        match self.client {
            Some(Client { id, number }) => {
                Awaited::Answer(self.target.write_once(self.shard, id, number, self.data.clone()))
            }
            None => Awaited::Client(self.target.new_client()),
        }
    }
}

impl Attempt {
    /// Takes the next step if the call has ended.
    fn poll(self: &Arc<Self>) {
        let waker = Waker::from(Arc::clone(self));
        let context = &mut Context::from_waker(&waker);
        let mut open = lock(&self.open);
        let Some((submission, awaited)) = &mut *open else { return };
        let result = match awaited {
            Awaited::Answer(pending) => Pin::new(pending).poll(context).map(Some),
            Awaited::Client(pending) => Pin::new(pending).poll(context).map(|created| {
                submission.client =
                    created.as_ref().ok().map(|id| Client { id: *id, number: SUBMIT_NUMBERS.start });
                created.err().map(Err)
            }),
        };
        let Poll::Ready(result) = result else { return };
        let (submission, _) = open.take().expect("the attempt is open");
        drop(open);
        match result {
            Some(result) => self.submitter.conclude(submission, result),
            None => self.submitter.attempt(submission),
        }
    }
}

impl Wake for Attempt {
    fn wake(self: Arc<Self>) {
        self.poll();
        self.submitter.begin_waiting(self.shard);
    }
}

#[cfg(test)]
mod tests;
