//! The commands that wait at this member. Each is applied once and in order, although it is sent again after a loss.
//!
//! Commands are proposed to the leader of the term of the last applied entry. Only that leader accepts them, and it accepts
//! each batch once. When this member applies an entry of a later term, it has applied all that the earlier leader will
//! ever commit. So the commands that still wait were lost, and are proposed to the next leader.
//!
//! A batch may take any time on a slow link. So a request that times out is followed by a probe, which is the batch without
//! its commands. The link keeps them in order, so the response to the probe says whether the batch must be sent again.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::apply::work::Caller;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::batch::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BatchId, ForwardedWrites};
use crate::wire::command::Command;
use crate::wire::pack::pack;
use crate::{Error, Refusal};

/// How many times the backoff after a refused batch doubles. The backoff begins at one tick.
const PAUSE_DOUBLINGS_MAX: u32 = 3;

/// What became of a request to the leader.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Forwarded {
    /// The batch is in the leader's log.
    Accepted,
    /// The leader cannot accept the batch now, or has not received it.
    Refused,
    /// The leader rejects the batch for good, because of its state machine.
    LeaderIsBehind,
    /// The request was not sent.
    NoLink,
    LinkLost,
    TimedOut,
}

pub(crate) struct Writes<A> {
    member: u64,
    /// The number of the last call of this start. Each command adds 1.
    last_call: u64,
    /// The commands in the order of their calls, which is also the order of their deadlines.
    waiting: VecDeque<WaitingWrite<A>>,
    /// How many of the first `waiting` commands the leader has, or may have. The count is 0 when a term begins.
    proposed: usize,
    /// The id of the last batch. Commands are proposed to the leader of its term.
    last_batch: BatchId,
    /// The last batch, until the leader has confirmed it. There is one at a time, so that batches stay in order.
    unconfirmed: Option<Unconfirmed>,
    /// The outcome of the last request.
    outcome: Forwarded,
    /// The ticks until the next request may be sent.
    pause_ticks: u32,
    /// Requests that have failed since the last batch was accepted.
    failures: u32,
    /// The ticks for which the queue still counts as moving, after one of its commands was applied.
    moving_ticks: usize,
}

struct WaitingWrite<A> {
    command: Command,
    /// The term of a fenced command, which must not be proposed to another term's leader.
    term: Option<u64>,
    caller: Caller<A>,
    deadline: Duration,
}

struct Unconfirmed {
    body: Bytes,
    calls: Range<u64>,
    next: Next,
}

/// What happens next to an unconfirmed batch.
#[derive(Clone, Copy, PartialEq)]
enum Next {
    /// The response to the first request with this batch is awaited.
    FirstResponse,
    /// The response to a repetition or a probe is awaited, so an earlier request may have reached the leader.
    Response,
    Resend,
    Probe,
}

impl<A> Writes<A> {
    pub(crate) const fn new(member: u64, start: u64, term: u64) -> Self {
        let last_batch = BatchId { term, start, number: 0 };
        Self {
            member,
            last_call: 0,
            waiting: VecDeque::new(),
            proposed: 0,
            last_batch,
            unconfirmed: None,
            outcome: Forwarded::Accepted,
            pause_ticks: 0,
            failures: 0,
            moving_ticks: 0,
        }
    }

    pub(crate) const fn term(&self) -> u64 {
        self.last_batch.term
    }

    /// The number of this member's starts.
    pub(crate) const fn start(&self) -> u64 {
        self.last_batch.start
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) const fn has_proposed(&self) -> bool {
        self.proposed > 0
    }

    pub(crate) fn has_unproposed(&self) -> bool {
        self.proposed < self.waiting.len()
    }

    /// True if a command of this member was applied within an election timeout.
    pub(crate) const fn is_moving(&self) -> bool {
        self.moving_ticks > 0
    }

    pub(crate) fn add(&mut self, command: Command, term: Option<u64>, caller: Caller<A>, deadline: Duration) {
        self.last_call += 1;
        let command =
            Command { member: self.member, start: self.last_batch.start, call: self.last_call, ..command };
        self.waiting.push_back(WaitingWrite { command, term, caller, deadline });
    }

    /// The next commands that no leader has, up to the one that fills `room` bytes or a batch. Only writes that are waiting already
    /// share a pack.
    pub(crate) fn next_commands(&self, may_pack: bool, room: u64) -> Vec<Command> {
        let bytes_max = room.min(BATCH_BYTES_MAX as u64) as usize;
        let mut commands = Vec::new();
        let mut bytes = 0;
        let mut next = self.proposed;
        while next < self.waiting.len() && commands.len() < BATCH_COMMANDS_MAX && bytes < bytes_max {
            let rest = self.waiting.range(next..).map(|waiting| &waiting.command);
            let packed = if may_pack { pack(rest) } else { None };
            let command = packed.unwrap_or_else(|| self.waiting[next].command.clone());
            next += command.count() as usize;
            bytes += command.data.len();
            commands.push(command);
        }
        commands
    }

    /// This member leads, and has appended the next `count` calls.
    pub(crate) fn appended(&mut self, count: usize) {
        self.proposed += count;
        assert!(self.proposed <= self.waiting.len(), "only waiting commands are appended");
    }

    /// The request to send to the leader now, and the number of its batch.
    pub(crate) fn next_request(&mut self, may_pack: bool) -> Option<(u64, Bytes)> {
        if self.pause_ticks > 0 {
            return None;
        }
        let first_call = self.waiting.front().map_or(u64::MAX, |first| first.command.call);
        // A batch whose calls have all timed out is not sent again.
        let is_abandoned =
            |batch: &mut Unconfirmed| batch.next == Next::Resend && first_call >= batch.calls.end;
        self.unconfirmed.take_if(|batch| is_abandoned(batch) && Rule::SlowBatchIsNotResent.holds());
        let body = match &mut self.unconfirmed {
            None => self.begin_batch(may_pack)?,
            Some(batch) => {
                let body = match batch.next {
                    Next::FirstResponse | Next::Response => return None,
                    Next::Resend => batch.body.clone(),
                    Next::Probe => ForwardedWrites { id: self.last_batch, commands: Vec::new() }.encode(),
                };
                batch.next = Next::Response;
                body
            }
        };
        Some((self.last_batch.number, body))
    }

    fn begin_batch(&mut self, may_pack: bool) -> Option<Bytes> {
        let commands = self.next_commands(may_pack, u64::MAX);
        let calls = commands.first()?.call..commands.last()?.calls().end;
        self.proposed += commands.iter().map(Command::count).sum::<u64>() as usize;
        assert!(self.proposed <= self.waiting.len(), "only waiting commands are forwarded");
        self.last_batch.number += 1;
        let body = ForwardedWrites { id: self.last_batch, commands }.encode();
        self.unconfirmed = Some(Unconfirmed { body: body.clone(), calls, next: Next::FirstResponse });
        Some(body)
    }

    pub(crate) fn responded(&mut self, number: u64, outcome: Forwarded) {
        let Some(batch) = self.unconfirmed.as_mut().filter(|_| number == self.last_batch.number) else {
            return;
        };
        self.outcome = outcome;
        match outcome {
            Forwarded::Accepted => return self.forget_batch(),
            Forwarded::TimedOut if Rule::SlowBatchIsNotResent.holds() => {
                batch.next = Next::Probe;
                return;
            }
            Forwarded::LeaderIsBehind => self.withdraw_batch(),
            Forwarded::NoLink if batch.next == Next::FirstResponse => self.withdraw_batch(),
            _ => batch.next = Next::Resend,
        }
        // Without a link an attempt costs no bandwidth, so it needs no backoff.
        if outcome == Forwarded::NoLink {
            self.pause_ticks = 1;
        } else {
            self.pause_ticks = 1 << self.failures.min(PAUSE_DOUBLINGS_MAX);
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Takes back a batch that no leader has, so that its callers can still get a refusal.
    fn withdraw_batch(&mut self) {
        if let Some(batch) = self.unconfirmed.take() {
            self.proposed = self.waiting.partition_point(|waiting| waiting.command.call < batch.calls.start);
        }
    }

    /// What keeps this follower from forwarding further commands, if it is not the leader's log.
    pub(crate) fn obstacle(&self) -> Option<Refusal> {
        match self.outcome {
            Forwarded::NoLink | Forwarded::LinkLost => Some(Refusal::NoLink),
            Forwarded::LeaderIsBehind => Some(Refusal::LeaderBehind),
            Forwarded::Refused => None,
            Forwarded::Accepted | Forwarded::TimedOut => self.unconfirmed.as_ref().map(|_| Refusal::SlowLink),
        }
    }

    fn forget_batch(&mut self) {
        self.unconfirmed = None;
        self.outcome = Forwarded::Accepted;
        self.pause_ticks = 0;
        self.failures = 0;
    }

    /// An entry of this term is applied. Returns true for the first such entry, which shows that earlier leaders have lost the
    /// commands that still wait.
    pub(crate) fn reach_term(&mut self, term: u64) -> bool {
        let is_later = term > self.last_batch.term;
        if is_later {
            self.last_batch.term = term;
            self.proposed = 0;
            self.forget_batch();
            for waiting in mem::take(&mut self.waiting) {
                match waiting.term {
                    Some(fence) if fence < term && Rule::FencedWriteKeepsItsTerm.holds() => {
                        waiting.caller.fail(Refusal::Deposed.into())
                    }
                    _ => self.waiting.push_back(waiting),
                }
            }
        }
        is_later
    }

    /// A command is applied. Returns the callers that wait for it here.
    pub(crate) fn take_callers(&mut self, applied: &Command) -> Vec<Caller<A>> {
        if (applied.member, applied.start) != (self.member, self.last_batch.start) {
            return Vec::new();
        }
        self.moving_ticks = ELECTION_TICKS;
        // The response to the batch may be lost or late.
        let confirms = self.unconfirmed.as_ref().is_some_and(|batch| batch.calls.contains(&applied.call));
        if confirms && Rule::SlowBatchIsNotResent.holds() {
            self.forget_batch();
        }
        let calls = applied.calls();
        let count = self.waiting.iter().take_while(|waiting| calls.contains(&waiting.command.call)).count();
        self.proposed = self.proposed.saturating_sub(count);
        self.waiting.drain(..count).map(|waiting| waiting.caller).collect()
    }

    /// A snapshot was installed. It may contain any command that a leader had, so the outcome of these commands is unknown.
    pub(crate) fn skip_to(&mut self, term: u64) {
        while self.proposed > 0 && Rule::SkippedIsUnknown.holds() {
            self.fail_first(&Refusal::NoLeader);
        }
        self.reach_term(term);
    }

    /// Fails the commands whose time is over. Returns true if there were any.
    pub(crate) fn tick(&mut self, now: Duration, refusal: &Refusal) -> bool {
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
        self.moving_ticks = self.moving_ticks.saturating_sub(1);
        let expired = self.waiting.partition_point(|waiting| waiting.deadline <= now);
        for _ in 0..expired {
            self.fail_first(refusal);
        }
        expired > 0
    }

    /// Refuses the commands that no leader has, and whose deadline is at most `latest`.
    pub(crate) fn refuse_unproposed(&mut self, latest: Duration, refusal: &Refusal) {
        let end = self.waiting.partition_point(|waiting| waiting.deadline <= latest).max(self.proposed);
        for waiting in self.waiting.drain(self.proposed..end) {
            waiting.caller.fail(refusal.clone().into());
        }
    }

    /// Refuses the commands that no leader has, and that `is_admitted` rejects.
    pub(crate) fn refuse_unless(&mut self, is_admitted: impl Fn(&Command) -> bool, refusal: &Refusal) {
        for waiting in self.waiting.split_off(self.proposed) {
            if is_admitted(&waiting.command) {
                self.waiting.push_back(waiting);
            } else {
                waiting.caller.fail(refusal.clone().into());
            }
        }
    }

    /// Fails the first command: with the refusal if no leader can have the command, and otherwise with an unknown outcome.
    fn fail_first(&mut self, refusal: &Refusal) {
        let error = if self.proposed > 0 { Error::Unknown } else { refusal.clone().into() };
        self.proposed = self.proposed.saturating_sub(1);
        if let Some(first) = self.waiting.pop_front() {
            first.caller.fail(error);
        }
    }
}

impl<A> Drop for Writes<A> {
    fn drop(&mut self) {
        self.tick(Duration::MAX, &Refusal::Ended);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::pending::Calls;
    use crate::wire::command::Kind;

    #[test]
    fn a_batch_is_probed_after_a_timeout_and_only_a_later_term_gets_its_commands_again() {
        let mut writes = Writes::<()>::new(1, 1, 2);
        let calls = Arc::<Calls>::default();
        let mut add = |term| {
            let (reply, pending) = calls.begin(0, Refusal::Ended.into());
            writes.add(
                Command::new(Kind::Write, "w"),
                term,
                Caller::Write(reply.expect("room")),
                Duration::ZERO,
            );
            pending
        };
        let plain = add(None);
        let fenced = add(Some(2));
        let sent = |writes: &mut Writes<()>| {
            writes
                .next_request(false)
                .and_then(|(_, body)| ForwardedWrites::decode(body))
                .map(|it| (it.id.term, it.commands.len()))
        };
        assert_eq!([sent(&mut writes), sent(&mut writes)], [Some((2, 2)), None]);
        writes.responded(1, Forwarded::TimedOut);
        assert_eq!(sent(&mut writes), Some((2, 0)));
        assert!(writes.reach_term(3));
        assert_eq!(sent(&mut writes), Some((3, 1)));
        assert!(writes.tick(Duration::ZERO, &Refusal::NoLeader));
        assert_eq!((plain.wait(), fenced.wait()), (Err(Error::Unknown), Err(Refusal::Deposed.into())));
    }
}
