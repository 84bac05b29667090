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

use super::backups::Wanted;
use super::read_rounds::{PublishedState, ReadRounds, round_of};
use super::reads::{RETRY, Reader, Reads};
use crate::apply::work::{Read, Work};
use crate::pending::Reply;
use crate::{Backup, Config, StateMachine};

/// The default value is closed: it takes no read and no message, and so leaves everything to the raft thread.
pub(crate) struct SharedReads<S: StateMachine> {
    pub(crate) reads: Reads<S>,
    rounds: ReadRounds,
    timeout: Duration,
    /// The applier's queue, if the node's [executor](crate::group::ports::Executor::direct_queue) lets reads go there directly.
    direct_queue: Option<Sender<Vec<Work<S>>>>,
    /// The entries up to this index are in the applier's queue.
    queued: u64,
    released: Released<S>,
    /// The reads that a failed applier has not taken. They are dropped when the member stops, and not under the lock.
    undelivered: Vec<Work<S>>,
    /// True if a round has begun since the raft thread last asked.
    has_new_round: bool,
}

/// Confirmed calls whose entries are in the applier's queue, and which the raft thread must take further.
pub(crate) struct Released<S: StateMachine> {
    /// The reads that must pass the node's executor, because there is no direct queue.
    pub(crate) reads: Vec<Work<S>>,
    pub(crate) backups: Vec<(Reply<Backup>, Wanted)>,
}

impl<S: StateMachine> Default for Released<S> {
    fn default() -> Self {
        Self { reads: Vec::new(), backups: Vec::new() }
    }
}

/// How the raft thread asks for the next read index.
pub(crate) enum Request {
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
            direct_queue: None,
            queued: 0,
            released: Released::default(),
            undelivered: Vec::new(),
            has_new_round: false,
        }
    }
}

/// The methods for any thread. The caller sends the returned messages after it has released the lock.
impl<S: StateMachine> SharedReads<S> {
    /// Adds a read, and returns the heartbeats of its round if one begins. Returns the read if the raft thread must get it.
    pub(crate) fn submit(&mut self, read: Read<S>, now: Duration) -> Result<Vec<Message>, Read<S>> {
        if !self.may_begin_round(now) {
            return Err(read);
        }
        self.reads.add(Reader::State(read), now + self.timeout);
        Ok(self.begin_round(now))
    }

    /// Takes a message of a round, or a follower's request for a read index. Returns `None` if the raft thread must get the message.
    pub(crate) fn receive(&mut self, message: &raftpb::Message, now: Duration) -> Option<Vec<Message>> {
        if message.is(MessageType::MsgReadIndex) {
            return self.rounds.respond_to_follower(message, now).map(|response| vec![response]);
        }
        let number = round_of(message)?;
        if message.is(MessageType::MsgHeartbeat) {
            return self.rounds.respond(message, number).map(|response| vec![response]);
        }
        self.rounds.note_response(message, number);
        self.confirm();
        // If no round can begin here, the response only wakes the raft thread, which sends the next request.
        if self.may_begin_round(now) { Some(self.begin_round(now)) } else { None }
    }

    /// Only the raft thread can go on with a backup, so that thread should confirm the backup too.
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
        for reader in self.reads.take_ready(self.queued) {
            match reader {
                Reader::State(read) => self.released.reads.push(Work::Read(read)),
                Reader::Backup(reply, wanted) => self.released.backups.push((reply, wanted)),
                Reader::CatchUp => {}
            }
        }
        if let Some(queue) = &self.direct_queue
            && !self.released.reads.is_empty()
            && let Err(unsent) = queue.send(mem::take(&mut self.released.reads))
        {
            self.undelivered.extend(unsent.0);
        }
    }
}

/// The methods for the raft thread.
impl<S: StateMachine> SharedReads<S> {
    pub(crate) fn open(
        config: &Config,
        member: u64,
        start: u64,
        direct_queue: Option<Sender<Vec<Work<S>>>>,
    ) -> Self {
        Self {
            reads: Reads::new(member, start),
            rounds: ReadRounds::new(member, config.tick()),
            timeout: config.timeout,
            direct_queue,
            ..Self::default()
        }
    }

    pub(crate) fn publish(&mut self, published: PublishedState) {
        if self.rounds.publish(published) {
            self.reads.retry();
        }
    }

    pub(crate) fn set_voters(&mut self, voters: impl Iterator<Item = u64> + Clone) {
        if self.rounds.set_voters(voters) {
            self.reads.retry();
        }
    }

    /// The entries up to `index` are in the applier's queue now. Returns the calls that the raft thread must take further.
    pub(crate) fn note_queued(&mut self, index: u64) -> Released<S> {
        assert!(index >= self.queued, "the applier's queue goes back from entry {} to {index}", self.queued);
        self.queued = index;
        self.release();
        mem::take(&mut self.released)
    }

    pub(crate) const fn take_new_round(&mut self) -> bool {
        mem::replace(&mut self.has_new_round, false)
    }

    pub(crate) fn next_request(&mut self, now: Duration) -> Option<Request> {
        if self.may_begin_round(now) {
            let heartbeats = self.begin_round(now);
            return if heartbeats.is_empty() { None } else { Some(Request::Heartbeats(heartbeats)) };
        }
        let number = self.reads.next_request(now, RETRY)?;
        Some(Request::ReadIndex(self.reads.context(number)))
    }
}

#[cfg(feature = "simulator")]
#[cfg(test)]
mod model;
