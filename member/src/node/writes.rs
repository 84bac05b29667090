//! The commands that wait at this member. Each is applied once and in order, although it is sent again after a loss.
//!
//! Commands are proposed to the leader of the term of the last applied entry. Only that leader accepts them, and it accepts
//! each batch once. When this member applies an entry of a later term, it has applied all that the earlier one will ever
//! commit. So the commands that still wait were lost, and are proposed to the next leader.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::command::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, Batch, BatchId, Caller, Command};
use crate::rules::Rule;
use crate::{Error, Refusal};

pub(super) struct Writes<A> {
    member: u64,
    last_call: u64,
    /// In the order of the calls, which is that of their deadlines.
    waiting: VecDeque<Waiting<A>>,
    /// How many of the first commands the leader has, or may have.
    proposed: usize,
    /// Commands are proposed to the leader of this batch's term.
    last_batch: BatchId,
    /// The last batch, until the leader has confirmed it. There is one at a time, so that batches stay in order.
    unconfirmed: Option<Unconfirmed>,
}

struct Waiting<A> {
    command: Command,
    caller: Caller<A>,
    deadline: Duration,
}

struct Unconfirmed {
    body: Bytes,
    state: Sending,
}

#[derive(PartialEq)]
enum Sending {
    Due,
    Sent,
    /// It is due again at the next tick.
    Failed,
}

impl<A> Writes<A> {
    pub(super) const fn new(member: u64, start: u64, term: u64) -> Self {
        let last_batch = BatchId { term, start, number: 0 };
        Self { member, last_call: 0, waiting: VecDeque::new(), proposed: 0, last_batch, unconfirmed: None }
    }

    pub(super) const fn term(&self) -> u64 {
        self.last_batch.term
    }

    pub(super) fn add(&mut self, command: Command, caller: Caller<A>, deadline: Duration) {
        self.last_call += 1;
        let command =
            Command { member: self.member, start: self.last_batch.start, call: self.last_call, ..command };
        self.waiting.push_back(Waiting { command, caller, deadline });
    }

    /// The next commands that no leader has.
    pub(super) fn next_commands(&self) -> Vec<Command> {
        let (mut commands, mut bytes) = (Vec::new(), 0);
        for waiting in self.waiting.range(self.proposed..).take(BATCH_COMMANDS_MAX) {
            commands.push(waiting.command.clone());
            bytes += waiting.command.data.len();
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        commands
    }

    /// This member leads, and has appended the first `count` of the next commands.
    pub(super) fn appended(&mut self, count: usize) {
        self.proposed += count;
        assert!(self.proposed <= self.waiting.len(), "only waiting commands are appended");
    }

    /// The batch to send to the leader now, and its number.
    pub(super) fn next_batch(&mut self) -> Option<(u64, Bytes)> {
        if self.unconfirmed.is_none() && self.proposed < self.waiting.len() {
            self.last_batch.number += 1;
            let batch = Batch { id: self.last_batch, commands: self.next_commands() };
            self.proposed += batch.commands.len();
            self.unconfirmed = Some(Unconfirmed { body: batch.encode(), state: Sending::Due });
        }
        let batch = self.unconfirmed.as_mut().filter(|batch| batch.state == Sending::Due)?;
        batch.state = Sending::Sent;
        Some((self.last_batch.number, batch.body.clone()))
    }

    /// The leader has responded to a batch, or the request has failed.
    pub(super) fn responded(&mut self, number: u64, is_accepted: bool) {
        match &mut self.unconfirmed {
            Some(_) if number != self.last_batch.number => {}
            Some(batch) if !is_accepted => batch.state = Sending::Failed,
            _ => self.unconfirmed = None,
        }
    }

    /// An entry of this term is applied. Returns true for the first one.
    pub(super) fn reach_term(&mut self, term: u64) -> bool {
        let is_later = term > self.last_batch.term;
        if is_later {
            self.last_batch.term = term;
            self.proposed = 0;
            self.unconfirmed = None;
        }
        is_later
    }

    /// A command is applied. Returns its caller, if that waits here.
    pub(super) fn take_caller(&mut self, applied: &Command) -> Option<Caller<A>> {
        let origin = |command: &Command| (command.member, command.start, command.call);
        self.waiting.front().filter(|first| origin(&first.command) == origin(applied))?;
        self.pop()
    }

    /// A snapshot was installed. It may contain commands that a leader had, and does not say which.
    pub(super) fn skip_to(&mut self, term: u64) {
        while self.proposed > 0 && Rule::SkippedIsUnknown.holds() {
            self.fail_first(&Refusal::NoLeader);
        }
        self.reach_term(term);
    }

    /// Fails the commands whose time is over, and makes a batch that has failed due.
    pub(super) fn tick(&mut self, now: Duration, refusal: &Refusal) {
        while self.waiting.front().is_some_and(|first| first.deadline <= now) {
            self.fail_first(refusal);
        }
        if let Some(batch) = self.unconfirmed.as_mut().filter(|batch| batch.state == Sending::Failed) {
            batch.state = Sending::Due;
        }
    }

    /// The refusal is used only if no leader can have the command.
    fn fail_first(&mut self, refusal: &Refusal) {
        let error = if self.proposed > 0 { Error::Unknown } else { refusal.clone().into() };
        if let Some(caller) = self.pop() {
            caller.fail(error);
        }
    }

    fn pop(&mut self) -> Option<Caller<A>> {
        self.proposed = self.proposed.saturating_sub(1);
        Some(self.waiting.pop_front()?.caller)
    }
}

impl<A> Drop for Writes<A> {
    fn drop(&mut self) {
        self.tick(Duration::MAX, &Refusal::Ended);
    }
}
