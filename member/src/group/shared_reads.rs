//! The linearizable reads of a member, which the raft thread, the I/O threads and the callers share under one lock.
//!
//! A leader confirms them with [`ReadRounds`], and every other member through raft-rs. Both take their requests from the
//! same queue of [`Reads`], so a read keeps its place and its deadline when the role changes. No method blocks, sends a
//! message, or runs the application's code.

use std::mem;
use std::sync::mpsc::Sender;
use std::time::Duration;

use raft::eraftpb::Message;
use raftring::raftpb::{self, MessageType};

use super::read_rounds::{PublishedState, ReadRounds};
use super::reads::{RETRY, Reader, Reads};
use crate::apply::work::{Read, Work};
use crate::pending::Reply;
use crate::{Backup, Config, StateMachine};

/// The default is closed: it leaves everything to the raft thread.
pub(crate) struct SharedReads<S: StateMachine> {
    pub(super) reads: Reads<S>,
    rounds: ReadRounds,
    timeout: Duration,
    applier: Option<Sender<Vec<Work<S>>>>,
    /// The entries up to this index are in the applier's queue.
    queued: u64,
    /// They are confirmed, and wait for the raft thread.
    backups: Vec<Reply<Backup>>,
    /// The applier has failed. These are dropped when the member ends, and not under the lock.
    undelivered: Vec<Work<S>>,
    /// A round has begun since the raft thread last asked.
    has_new_round: bool,
}

/// How the raft thread asks for the next read index.
pub(super) enum Request {
    Heartbeats(Vec<Message>),
    /// The context for raft-rs.
    ReadIndex(Vec<u8>),
}

impl<S: StateMachine> Default for SharedReads<S> {
    fn default() -> Self {
        Self {
            reads: Reads::new(0, 0),
            rounds: ReadRounds::default(),
            timeout: Duration::ZERO,
            applier: None,
            queued: 0,
            backups: Vec::new(),
            undelivered: Vec::new(),
            has_new_round: false,
        }
    }
}

/// For any thread. It sends the messages after it has released the lock.
impl<S: StateMachine> SharedReads<S> {
    /// Returns the read if the raft thread must get it.
    pub(crate) fn submit(&mut self, read: Read<S>, now: Duration) -> Result<Vec<Message>, Read<S>> {
        if !self.may_begin_round(now) {
            return Err(read);
        }
        self.reads.add(Reader::State(read), now + self.timeout);
        Ok(self.begin_round(now))
    }

    /// Takes a message of the round with this number. Returns `None` if the raft thread must get it.
    pub(crate) fn receive(
        &mut self,
        message: &raftpb::Message,
        number: u64,
        now: Duration,
    ) -> Option<Vec<Message>> {
        if message.is(MessageType::MsgHeartbeat) {
            return self.rounds.respond(message, number).map(|response| vec![response]);
        }
        self.rounds.note_response(message, number);
        self.confirm();
        // Otherwise the response only wakes the raft thread, which sends the next request.
        self.may_begin_round(now).then(|| self.begin_round(now))
    }

    /// Only the raft thread can go on with a backup, so it should be the one that confirms it.
    fn may_begin_round(&self, now: Duration) -> bool {
        self.rounds.may_begin(now) && !self.reads.has_unconfirmed_backup()
    }

    fn begin_round(&mut self, now: Duration) -> Vec<Message> {
        let Some(number) = self.reads.next_request(now, self.rounds.tick()) else { return Vec::new() };
        let heartbeats = self.rounds.begin(number, now);
        self.has_new_round = true;
        // A sole voter is its own majority.
        self.confirm();
        heartbeats
    }

    fn confirm(&mut self) {
        if let Some((number, index)) = self.rounds.last_confirmed() {
            self.reads.confirm(number, index);
            self.release();
        }
    }

    /// Queues the confirmed reads after their entries.
    fn release(&mut self) {
        let mut work = Vec::new();
        for reader in self.reads.take_ready(self.queued) {
            match reader {
                Reader::State(read) => work.push(Work::Read(read)),
                Reader::Backup(reply) => self.backups.push(reply),
                Reader::CatchUp => {}
            }
        }
        let applier = self.applier.as_ref().filter(|_| !work.is_empty());
        if let Some(Err(unsent)) = applier.map(|applier| applier.send(work)) {
            self.undelivered.extend(unsent.0);
        }
    }
}

/// For the raft thread.
impl<S: StateMachine> SharedReads<S> {
    pub(super) fn open(config: &Config, member: u64, start: u64, applier: Sender<Vec<Work<S>>>) -> Self {
        Self {
            reads: Reads::new(member, start),
            rounds: ReadRounds::new(member, config.tick()),
            timeout: config.timeout,
            applier: Some(applier),
            ..Self::default()
        }
    }

    pub(super) fn publish(&mut self, published: PublishedState) {
        if self.rounds.publish(published) {
            self.reads.retry();
        }
    }

    pub(super) fn set_voters(&mut self, voters: impl Iterator<Item = u64> + Clone) {
        if self.rounds.set_voters(voters) {
            self.reads.retry();
        }
    }

    /// The entries up to `index` are in the applier's queue now. Returns the backups that can begin.
    pub(super) fn note_queued(&mut self, index: u64) -> Vec<Reply<Backup>> {
        self.queued = index;
        self.release();
        mem::take(&mut self.backups)
    }

    pub(super) const fn take_new_round(&mut self) -> bool {
        mem::replace(&mut self.has_new_round, false)
    }

    pub(super) fn next_request(&mut self, now: Duration) -> Option<Request> {
        if self.may_begin_round(now) {
            return Some(self.begin_round(now)).filter(|it| !it.is_empty()).map(Request::Heartbeats);
        }
        self.reads.next_request(now, RETRY).map(|number| Request::ReadIndex(self.reads.context(number)))
    }
}

#[cfg(test)]
mod model;
