//! A wrapper around the subject, between the loop and its disk, that checks everything the subject sends and
//! applies.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ::raft::eraftpb::{Entry, HardState, Message, MessageType, Snapshot};
use ::raft::{Config, RawNode, ReadState, SoftState, StateRole};

use super::random::Random;
use super::{Broken, Disk, Subject, Summary};
use crate::raft_rs::commit_index::is_change;
use crate::raft_rs::{Member, Saves, from_raft_rs};
use crate::raftpb;

pub(super) const ELECTION_TICKS: usize = 10;

/// What all members have done.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The term and the data of each applied entry, and the state after some.
    pub(super) entries: BTreeMap<u64, (u64, Vec<u8>)>,
    states: BTreeMap<u64, Vec<u8>>,
    leaders: BTreeMap<u64, u64>,
    pub(super) summary: Summary,
    pub(super) broken: Option<Broken>,
}

pub(super) struct Watched<S> {
    subject: S,
    pub(super) disk: Disk,
    config: Config,
    history: Rc<RefCell<History>>,
    pub(super) applied: u64,
    /// The sent messages, each with the time at which it left.
    pub(super) sent: Vec<(u64, raftpb::Message)>,
    /// The state that the most recent trial restart found in the fsynced part of the disk.
    durable: Durable,
    /// Determines the member's election timeout in each term.
    seed: u64,
}

#[derive(Clone, Copy, Default)]
struct Durable {
    term: u64,
    vote: u64,
    commit: u64,
    /// The index and the term of the last entry.
    last: (u64, u64),
}

impl<S: Subject> Watched<S> {
    pub(super) fn open(
        config: Config,
        disk: Disk,
        history: &Rc<RefCell<History>>,
        seed: u64,
    ) -> Result<Self, Broken> {
        let mut subject =
            S::open(config.clone(), disk.clone()).map_err(|error| Broken::Member(format!("{error:?}")))?;
        let applied = subject.node().raft.raft_log.applied;
        let history = Rc::clone(history);
        let watched = Self {
            subject,
            disk,
            config,
            history,
            applied,
            sent: Vec::new(),
            durable: Durable::default(),
            seed,
        };
        watched.check_state();
        Ok(watched)
    }

    fn fail(&self, broken: Broken) {
        self.history.borrow_mut().broken.get_or_insert(broken);
    }

    fn check_state(&self) {
        let state = self.subject.state();
        let is_same =
            *self.history.borrow_mut().states.entry(self.applied).or_insert_with(|| state.clone()) == state;
        if !is_same {
            self.fail(Broken::State(self.applied));
        }
    }

    /// Restarts a second subject from the fsynced part of the disk.
    fn read_durable(&mut self) {
        match S::open(self.config.clone(), self.disk.after_cut(None)) {
            Ok(mut survivor) => {
                let raft = &survivor.node().raft;
                let last = (raft.raft_log.last_index(), raft.raft_log.last_term());
                self.durable =
                    Durable { term: raft.term, vote: raft.vote, commit: raft.raft_log.committed, last };
            }
            Err(error) => self.fail(Broken::Member(format!("{error:?}"))),
        }
    }

    /// A lost commit index is visible nowhere else, unless a partition happens to follow the power cut.
    fn check_commit(&mut self, change: &Entry) {
        self.read_durable();
        if self.durable.commit < change.index {
            self.fail(Broken::Commit(change.index));
        }
    }

    /// A lost vote is visible nowhere else, unless two leaders happen to be elected.
    fn check_promise(&mut self, message: &Message) {
        let log = &self.subject.node().raft.raft_log;
        let entry_term = log.term(message.index).unwrap_or(0).min(message.term);
        if self.durable.has(message, entry_term) {
            return;
        }
        self.read_durable();
        // The entry may be replaced in memory by now, by a later leader.
        let entry_term = if self.subject.node().raft.term > message.term { 0 } else { entry_term };
        if !self.durable.has(message, entry_term) {
            let Message { from, term, index, .. } = message;
            self.fail(Broken::Promise(format!(
                "{:?} of member {from}, term {term}, index {index}",
                message.get_msg_type()
            )));
        }
    }
}

impl Durable {
    /// `entry_term` is the term of the entry that an ack names.
    fn has(&self, message: &Message, entry_term: u64) -> bool {
        let has_vote =
            |candidate: u64| (self.term, self.vote) == (message.term, candidate) || self.term > message.term;
        match message.get_msg_type() {
            MessageType::MsgAppendResponse if !message.reject && message.index > 0 => {
                let has_entry = self.last.0 >= message.index && self.last.1 >= entry_term;
                self.term > message.term || self.term == message.term && has_entry
            }
            MessageType::MsgRequestVoteResponse if !message.reject => has_vote(message.to),
            MessageType::MsgRequestVote | MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                has_vote(message.from)
            }
            _ => true,
        }
    }
}

impl<S: Subject> Member for Watched<S> {
    type Storage = S::Storage;
    type Error = S::Error;

    /// raft-rs draws its timeouts from the system. Here they follow from the seed.
    fn node(&mut self) -> &mut RawNode<S::Storage> {
        let period = self.disk.pass_to(0) >> 19;
        let node = self.subject.node();
        let mut random = Random::new(self.seed ^ node.raft.term << 8 ^ period << 32);
        node.raft
            .set_randomized_election_timeout(ELECTION_TICKS + random.below(ELECTION_TICKS as u64) as usize);
        node
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            if self.disk.has_failed() {
                return;
            }
            self.check_promise(&message);
            match from_raft_rs(message) {
                Ok(message) => self.sent.push((self.disk.pass_to(0), message)),
                Err(refused) => self.fail(Broken::Member(refused.to_string())),
            }
        }
    }

    fn install(&mut self, snapshot: &Snapshot, state: Option<&HardState>) -> Result<(), S::Error> {
        self.subject.install(snapshot, state)?;
        self.applied = snapshot.get_metadata().index;
        self.history.borrow_mut().summary.snapshots += 1;
        self.check_state();
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), S::Error> {
        self.subject.save(entries, state, sync)
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        self.subject.saves()
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), S::Error> {
        self.subject.begin_save(entries, state)
    }

    fn saved(&mut self, all: bool) -> Result<u64, S::Error> {
        self.subject.saved(all)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), S::Error> {
        // The member may have counted itself for entries that are not on its disk.
        if self.disk.has_failed() {
            return Ok(());
        }
        if let Some(change) = entries.iter().rfind(|entry| is_change(entry)) {
            self.check_commit(change);
        }
        for entry in &entries {
            let mut history = self.history.borrow_mut();
            let History { entries, summary, .. } = &mut *history;
            let (term, data) = entries.entry(entry.index).or_insert_with(|| {
                summary.entries += 1;
                summary.changes += u64::from(is_change(entry));
                (entry.term, entry.data.to_vec())
            });
            if *term != entry.term || data[..] != entry.data[..] || entry.index != self.applied + 1 {
                history.broken.get_or_insert(Broken::Entry(entry.index));
            }
            self.applied = entry.index;
        }
        self.subject.apply(entries)?;
        self.check_state();
        Ok(())
    }

    fn step(&mut self, message: raftpb::Message) -> Result<(), S::Error> {
        self.subject.step(message)
    }

    fn leadership_changed(&mut self, state: &SoftState) {
        let term = self.subject.node().raft.term;
        if state.raft_state == StateRole::Leader
            && !self.disk.has_failed()
            && *self.history.borrow_mut().leaders.entry(term).or_insert(self.config.id) != self.config.id
        {
            self.fail(Broken::Leaders(term));
        }
        self.subject.leadership_changed(state);
    }

    fn committed(&mut self, index: u64) {
        self.subject.committed(index);
    }

    fn try_read_confirmed(&mut self, read: ReadState) -> Result<(), S::Error> {
        self.subject.try_read_confirmed(read)
    }

    fn try_ticked(&mut self) -> Result<(), S::Error> {
        self.subject.try_ticked()
    }
}
