//! What the node does in raftring's rounds: send, persist, install and apply.

use std::iter;

use raft::eraftpb::{self, Entry, HardState, Message};
use raft::{RawNode, ReadState, SoftState};
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{self, Saves, SnapshotOutcome, snapshot_outcome};
use raftring::raftpb::{self, EntryType, MessageType};

use super::log::Log;
use super::node::Node;
use super::peers::Contact;
use crate::apply::progress::Position;
use crate::apply::work::Work;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::wal::manifest::Manifest;
use crate::wal::record::{Record, StoredEntry};
use crate::wire::command::Command;
use crate::wire::membership::Membership;
use crate::wire::version::is_later_membership;
use crate::{Failure, StateMachine};

impl<S: StateMachine> Node<S> {
    pub(super) fn persist(&mut self, record: &Record) -> Result<(), Failure> {
        match self.store.persist(record) {
            Err(error) if Rule::ErrorStopsMember.holds() => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn step_raft(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        match raft_rs::step(&mut self.raft, message) {
            Err(error) if error.is_fatal() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// A leader has every committed entry, unless a majority has lost acknowledged ones. raft-rs would ack whatever such a leader
    /// sends for the indexes that are committed here.
    fn check_committed(&self, message: &raftpb::Message) -> Result<(), Failure> {
        let before = match message.r#type() {
            _ if message.term() < self.raft.raft.term || !Rule::CommittedTermsAreCompared.holds() => None,
            MessageType::MsgApp => Some((message.index(), message.log_term())),
            MessageType::MsgSnap => {
                let metadata = message.snapshot.as_deref().and_then(|snapshot| snapshot.metadata.as_ref());
                metadata.map(|metadata| (metadata.index(), metadata.term()))
            }
            _ => None,
        };
        let Some(before) = before else { return Ok(()) };
        let log = &self.raft.raft.raft_log;
        let named =
            iter::once(before).chain(message.entries.iter().map(|entry| (entry.index(), entry.term())));
        // raft-rs knows term 0 for an entry that is compacted.
        let differs = |(index, term): &(u64, u64)| log.term(*index).is_ok_and(|own| own != 0 && own != *term);
        match named.take_while(|(index, _)| *index <= log.committed).find(differs) {
            Some((index, _)) => Err(Failure::Diverged(index)),
            None => Ok(()),
        }
    }

    /// Drops the entries, which the leader sends again. The first entry of a new leader is kept, because reads wait for it.
    fn step_while_behind(&mut self, mut append: raftpb::Message) -> Result<(), Failure> {
        append.entries.truncate(1);
        let last_term = self.raft.raft.raft_log.last_term();
        let begins_term =
            append.entries.iter().all(|first| first.data().is_empty() && first.term() > last_term);
        if begins_term { self.step_raft(append) } else { Ok(()) }
    }

    /// A snapshot that is dropped is sent again.
    fn step_snapshot(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        let index = message.snapshot_index();
        if message.snapshot.as_deref().is_some_and(|snapshot| is_later_membership(snapshot.data())) {
            return Err(Failure::Format(format!("snapshot {index}")));
        }
        let is_valid = message.snapshot.as_deref().is_some_and(has_valid_membership);
        if is_valid && !self.is_restoring && self.store.has_snapshot(index)? {
            self.step_raft(message)?;
        }
        match snapshot_outcome(&self.raft, index) {
            SnapshotOutcome::Accepted => {}
            // The next checkpoint removes it.
            SnapshotOutcome::Applied if self.may_own_snapshot(index) => {}
            _ => self.store.remove_snapshot(index)?,
        }
        Ok(())
    }
}

/// raft-rs ignores a whole append that begins before the commit index. On a slow link it would take long to send it again.
fn skip_committed(mut append: raftpb::Message, committed: u64) -> raftpb::Message {
    if append.index() < committed
        && let Some(at) = append.entries.iter().position(|entry| entry.index() == committed)
    {
        append.index = Some(committed);
        append.log_term = append.entries[at].term;
        append.entries.drain(..=at);
    }
    append
}

/// True if the data of a snapshot names the same members as its metadata.
fn has_valid_membership(snapshot: &raftpb::Snapshot) -> bool {
    let members = snapshot.metadata.as_ref().and_then(|metadata| metadata.conf_state.clone());
    Membership::read(snapshot.data())
        .is_some_and(|membership| members.map(Into::into) == Some(membership.conf_state()))
}

impl<S: StateMachine> raft_rs::Member for Node<S> {
    type Storage = Log;
    type Error = Failure;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.raft
    }

    fn step(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        if message.is(MessageType::MsgTransferLeader) {
            // Its `from` is the successor, and not its sender.
            if self.is_leader() {
                self.prepare_transfer(message.from());
            }
            return Ok(());
        }
        self.note_received(&message);
        self.check_committed(&message)?;
        let is_joint = |entry: &raftpb::Entry| entry.r#type == Some(EntryType::EntryConfChangeV2 as i32);
        match message.r#type() {
            MessageType::MsgSnap => self.step_snapshot(message),
            // Members send commands in batches, which the leader checks, and never write joint changes.
            MessageType::MsgProp => Ok(()),
            MessageType::MsgApp if message.entries.iter().any(is_joint) => Ok(()),
            MessageType::MsgApp if !message.entries.is_empty() && self.is_behind() => {
                self.step_while_behind(message)
            }
            MessageType::MsgApp => self.step_raft(skip_committed(message, self.raft.raft.raft_log.committed)),
            _ => self.step_raft(message),
        }
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        messages.iter_mut().for_each(|message| self.prepare_to_send(message));
        self.network.send(&mut self.raft, messages);
    }

    fn install(&mut self, snapshot: &eraftpb::Snapshot, state: Option<&HardState>) -> Result<(), Failure> {
        let (index, term) = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        self.membership =
            Membership::read(&snapshot.data).ok_or_else(|| Failure::Format(format!("snapshot {index}")))?;
        let checkpoint =
            self.store.read_checkpoint(SnapshotMeta { index, term, membership: self.membership.clone() })?;
        self.raft.mut_store().install(&checkpoint, state);
        self.store.install(Manifest::new(
            MemberBase { identity: self.identity.clone(), checkpoint: checkpoint.clone() },
            self.raft.store().hard_state,
        ))?;
        self.truncate_log(checkpoint.clone(), self.applied.bytes, 0);
        self.applied = Position::of(&checkpoint, self.applied.bytes);
        self.is_restoring = true;
        self.work.push(Work::Restore(checkpoint));
        self.writes.skip_to(term);
        self.membership_changed();
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), Failure> {
        let record = self.raft.mut_store().append(entries, state);
        // A commit index alone is written with the next record.
        if sync || !entries.is_empty() { self.persist(&record) } else { Ok(()) }
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        Some(&mut self.saves)
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), Failure> {
        self.store.begin_persist(self.raft.mut_store().append(entries, state))?;
        Ok(())
    }

    fn saved(&mut self, all: bool) -> Result<u64, Failure> {
        Ok(self.store.persisted(all)?)
    }

    fn committed(&mut self, index: u64) {
        self.raft.mut_store().commit_to(index);
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        for entry in entries {
            let stored = StoredEntry::from_raft(&entry);
            let command = Command::of_entry(&stored)?;
            assert!(
                entry.index <= self.raft.raft.raft_log.committed,
                "entry {} is not committed",
                entry.index
            );
            self.applied.advance(&stored, command.as_ref());
            if self.writes.reach_term(entry.term) {
                self.lagging = None;
                self.reads.retry_now();
                self.removals.retry();
                self.waits.is_due = true;
                // The followers wait for this commit index before they send commands.
                self.raft.ping();
            }
            if stored.is_change {
                self.apply_change(&entry)?;
            } else if let Some(command) = command {
                self.clock.observe(command.time, self.now);
                let mut callers = self.writes.take_callers(&command);
                match command.is_about_members() {
                    true => self.apply_request(&command, callers.pop()),
                    false => self.work.push(Work::Apply(self.applied, command, callers)),
                }
            }
        }
        self.work.push(Work::Advance(self.applied));
        // The next round may wait for the disk.
        self.release_reads();
        self.flush_work();
        Ok(())
    }

    fn read_confirmed(&mut self, read: ReadState) {
        self.reads.confirm(&read.request_ctx, read.index);
    }

    fn applied_index(&self) -> Option<u64> {
        Some(self.progress.index())
    }

    fn metrics(&self) -> Option<&MemberMetrics> {
        self.network.metrics()
    }

    fn leadership_changed(&mut self, _: &SoftState) {
        self.peers.values_mut().for_each(|peer| peer.contact = Contact::default());
        self.transfers.requested = None;
        // The responses bring the clocks, which a leader needs before its first write.
        self.raft.ping();
        self.publish();
    }
}
