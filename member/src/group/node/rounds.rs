//! The node's side of raftring's rounds, each of which handles one `Ready` of raft-rs: step, send, persist, install and apply.

use std::sync::Arc;

use raft::eraftpb::{self, ConfChangeType as Change, Entry, HardState, Message};
use raft::{ProgressState, RawNode, ReadState, SoftState};
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{self, Saves};
use raftring::raftpb::{self, ConfChangeType, MessageType};

use super::Node;
use crate::apply::work::{Caller, Work};
use crate::group::calls::read_rounds::{round_of, state_term};
use crate::group::leadership::wish::Cause;
use crate::group::membership::conf_change_checks;
use crate::group::membership::url_changes;
use crate::group::raft_state::Action;
use crate::group::storage::log::Log;
use crate::group::validate;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::wal::record::StoredEntry;
use crate::wire::command::{Command, Kind};
use crate::wire::health::CAN_LOSE_VOTER;
use crate::wire::ids::ReplicaId;
use crate::wire::membership::Membership;
use crate::wire::version::is_later_membership;
use crate::{Failure, StateMachine};

impl<S: StateMachine> raft_rs::Member for Node<S> {
    type Storage = Log;
    type Error = Failure;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.state.raft
    }

    fn step(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        let kind = message.r#type();
        let from = message.from();
        if kind == MessageType::MsgTransferLeader {
            // In this message `from` is the successor, and not the sender.
            self.act([Action::MoveLeadership(Cause::Operator.to(from))]);
            return Ok(());
        }
        if kind == MessageType::MsgHeartbeatResp && round_of(&message).is_some() {
            // The I/O thread has counted this response to a read round, which says nothing about its sender's health.
            return Ok(());
        }
        if !self.trickle.admits(&message) {
            return Ok(());
        }
        if self.state.contacts.note_received(&message, self.state.now) {
            if kind == MessageType::MsgHeartbeatResp {
                let step = self.leadership.note_response(&self.state, from);
                self.move_leadership(step);
            } else if self.health_tracker.can_lose_voter() && message.reject_hint() & CAN_LOSE_VOTER == 0 {
                // The leader no longer says that a voter can be lost, which must show before the next tick.
                self.publish();
            }
        }
        validate::check_committed(&self.state, &message)?;
        match kind {
            MessageType::MsgSnap => self.step_snapshot(message),
            // Members send commands in batches, which the leader checks.
            MessageType::MsgProp => Ok(()),
            MessageType::MsgApp => match validate::screen_append(&self.state, message, !self.takes_entries())
            {
                Some(append) => self.step_append(append),
                None => Ok(()),
            },
            MessageType::MsgReadIndexResp => {
                if message.term() > 0 && message.term() == self.state.raft.raft.term {
                    self.last_read_index = (message.term(), message.index());
                }
                self.step_raft(message)
            }
            MessageType::MsgPreVote => {
                self.last_pre_vote = Some(Box::new(message.clone()));
                self.step_raft(message)
            }
            _ => self.step_raft(message),
        }
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        for message in &mut messages {
            self.prepare_to_send(message);
        }
        self.publish_for_reads();
        self.executor.send(&mut self.state.raft, messages);
    }

    fn install(
        &mut self,
        snapshot: &eraftpb::Snapshot,
        hard_state: Option<&HardState>,
    ) -> Result<(), Failure> {
        let index = snapshot.get_metadata().index;
        let term = snapshot.get_metadata().term;
        let membership =
            Membership::read(&snapshot.data).ok_or_else(|| Failure::Format(format!("snapshot {index}")))?;
        self.state.membership = Arc::new(membership.clone());
        self.check_app_version()?;
        let checkpoint = self.executor.read_checkpoint(SnapshotMeta { index, term, membership })?;
        let base = MemberBase { identity: self.identity.clone(), checkpoint: checkpoint.clone() };
        self.mark_copy();
        self.snapshots.install(&mut self.state, &mut *self.executor, base, hard_state)?;
        self.work.push(Work::Restore(Box::new(checkpoint)));
        self.writes.skip_to(term);
        self.membership_changed();
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], hard_state: Option<&HardState>, sync: bool) -> Result<(), Failure> {
        let record = self.state.raft.mut_store().append(entries, hard_state);
        // A commit index alone is written with the next record.
        if !sync && entries.is_empty() {
            return Ok(());
        }
        match self.executor.append_with_barrier(&record) {
            Err(error) if Rule::ErrorStopsMember.holds() => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        Some(&mut self.saves)
    }

    /// raftring's `round` withholds the acks and votes that depend on this record until `saved` counts it.
    fn begin_save(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), Failure> {
        let record = self.state.raft.mut_store().append(entries, hard_state);
        Ok(self.executor.append_async(record)?)
    }

    fn saved(&mut self, all: bool) -> Result<u64, Failure> {
        let count = if all { self.executor.barrier_after_appends() } else { self.executor.count_persisted() };
        Ok(count?)
    }

    fn committed(&mut self, index: u64) {
        self.state.raft.mut_store().commit_to(index);
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        self.window.note_commit(&self.state);
        for entry in entries {
            self.apply_entry(&entry)?;
        }
        self.work.push(Work::Advance(self.state.applied));
        // The applier gets the work now, because the next round may wait for the disk.
        self.flush_work();
        Ok(())
    }

    fn read_confirmed(&mut self, read: ReadState) {
        self.shared_reads().reads.confirm_context(&read.request_ctx, read.index);
    }

    fn applied_index(&self) -> Option<u64> {
        Some(self.state.progress.index())
    }

    fn metrics(&self) -> Option<&MemberMetrics> {
        self.executor.raft_metrics()
    }

    fn leadership_changed(&mut self, _: &SoftState) {
        self.state.contacts.reset_contacts();
        self.leadership.note_new_leader();
        // The heartbeat responses bring the clocks, which a leader needs before its first write.
        self.state.raft.ping();
        self.publish();
    }
}

impl<S: StateMachine> Node<S> {
    fn step_raft(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        match raft_rs::step(&mut self.state.raft, message) {
            Err(error) if error.is_fatal() => {
                Err(url_changes::outdated_copy(&self.state, &self.identity).unwrap_or_else(|| error.into()))
            }
            _ => Ok(()),
        }
    }

    /// A read index can overtake the append with its entry. That append has an older commit index, so the reads would wait for the
    /// next heartbeat.
    fn step_append(&mut self, append: raftpb::Message) -> Result<(), Failure> {
        self.step_raft(append)?;
        let (term, index) = self.last_read_index;
        if term == self.state.raft.raft.term && Rule::ReadIndexIsCommitted.holds() {
            self.state.raft.raft.raft_log.maybe_commit(index, term);
        }
        Ok(())
    }

    /// Steps a MsgSnap, or drops it if the snapshot cannot be installed now. The leader sends a dropped snapshot again.
    fn step_snapshot(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        let index = message.snapshot_index();
        if message.snapshot.as_deref().is_some_and(|snapshot| is_later_membership(snapshot.data())) {
            return Err(Failure::Format(format!("snapshot {index}")));
        }
        let is_valid = message.snapshot.as_deref().is_some_and(validate::has_valid_membership);
        let sender = message.from();
        let is_named_different = message.reject();
        let is_wanted = !self.snapshots.is_restoring() && !self.is_known_to_differ(sender);
        if is_valid && is_wanted && self.has_received_file(index)? {
            let former = self.accepted_snapshot();
            self.step_raft(message)?;
            if self.accepted_snapshot() != former {
                self.check_state_may_be_replaced(is_named_different)?;
                self.snapshot_sender = ReplicaId(sender);
            }
        }
        // A shard could remove the file only later, and might then hit the same snapshot, received again. So its unused files
        // stay until the next checkpoint or start.
        if let Some(disk) = self.executor.own_disk()
            && self.snapshots.is_received_file_unused(&self.state, index)
        {
            disk.remove_snapshot(index)?;
        }
        Ok(())
    }

    /// The index of the snapshot that Raft has accepted, until it is installed.
    fn accepted_snapshot(&self) -> Option<u64> {
        self.state.raft.snap().map(|snapshot| snapshot.get_metadata().index)
    }

    /// True if the file that came with a MsgSnap still exists. A shard gets the message only after its file was examined.
    fn has_received_file(&mut self, index: u64) -> Result<bool, Failure> {
        match self.executor.own_disk() {
            Some(disk) => Ok(disk.has_snapshot(index)?),
            None => Ok(true),
        }
    }

    fn prepare_to_send(&mut self, message: &mut Message) {
        match message.get_msg_type() {
            eraftpb::MessageType::MsgHeartbeat => self.heartbeat_marks().write(message),
            eraftpb::MessageType::MsgHeartbeatResponse => self.health().write(message),
            // Raft does not use this field here. The receiver may have been down at the verdict, and not have the table yet.
            eraftpb::MessageType::MsgSnapshot => message.reject = self.is_known_to_differ(message.to),
            eraftpb::MessageType::MsgReadIndex if message.from == self.state.id() => {
                state_term(message, self.state.raft.raft.term);
            }
            eraftpb::MessageType::MsgAppend if !message.entries.is_empty() => {
                let progress = self.state.raft.raft.prs().get(message.to);
                if progress.is_some_and(|progress| progress.state == ProgressState::Probe) {
                    self.state.contacts.limit_probe(message);
                }
            }
            _ => {}
        }
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), Failure> {
        let committed = self.state.raft.raft.raft_log.committed;
        assert!(entry.index <= committed, "entry {} is not committed", entry.index);
        let stored = StoredEntry::from_raft(entry);
        let command = Command::of_entry(&stored)?;
        self.state.applied.advance(&stored, command.as_ref());
        let is_first_of_term = self.writes.reach_term(entry.term);
        if is_first_of_term {
            self.shared_reads().reads.reach_term();
            self.conf_changes.retry();
            self.must_review_waits = true;
            // The followers wait for this commit index before they send commands.
            self.state.raft.ping();
        }
        if stored.is_change {
            self.apply_change(entry)?;
        } else if let Some(command) = command {
            self.clock.observe(command.time, self.state.now);
            let mut callers = self.writes.take_callers(&command);
            if command.is_about_members() {
                self.apply_request(&command, callers.pop())?;
            } else {
                self.work.push(Work::Apply(self.state.applied, command, callers));
            }
        }
        Ok(())
    }

    /// Applies a Raft membership change.
    fn apply_change(&mut self, entry: &Entry) -> Result<(), Failure> {
        let unknown = || Failure::Format(format!("entry {}", entry.index));
        let change = raft_rs::conf_change(entry).ok().flatten().ok_or_else(unknown)?;
        let [step] = change.get_changes() else { return Err(unknown()) };
        let raft = &mut self.state.raft;
        raft_rs::apply_conf_change(raft, entry).map_err(|error| Failure::Damaged(error.to_string()))?;
        let url = str::from_utf8(change.get_context()).map_err(|_| unknown())?;
        let kind = match step.get_change_type() {
            Change::AddLearnerNode => ConfChangeType::ConfChangeAddLearnerNode,
            Change::AddNode => ConfChangeType::ConfChangeAddNode,
            Change::RemoveNode => ConfChangeType::ConfChangeRemoveNode,
        };
        let is_admitted = kind == ConfChangeType::ConfChangeAddLearnerNode && entry.term == raft.raft.term;
        Arc::make_mut(&mut self.state.membership).apply(kind, step.node_id, url);
        self.membership_changed();
        self.state.contacts.set_new(step.node_id, is_admitted);
        Ok(())
    }

    /// Persists a commit index that covers the last applied entry, before any further output.
    fn persist_commit(&mut self) -> Result<(), Failure> {
        if self.state.applied.index <= self.committed_at_start {
            return Ok(());
        }
        raft_rs::Member::committed(self, self.state.applied.index);
        raft_rs::Member::save(self, &[], None, true)
    }

    /// Applies a command that is about members, and answers its caller.
    fn apply_request(&mut self, command: &Command, caller: Option<Caller<S::Answer>>) -> Result<(), Failure> {
        let marked = Arc::make_mut(&mut self.state.membership).apply_request(command);
        // At a start, the committed entries decide at which URL a member may run, and with which program.
        let is_move = matches!(command.kind(), Kind::Move | Kind::Arrival);
        if is_move && Rule::MoveIsDurable.holds() || command.kind() == Kind::AppUpgrade {
            self.persist_commit()?;
        }
        self.check_app_version()?;
        // The view comes first, so that the caller finds its change in `Member::status`.
        self.publish();
        match caller {
            Some(Caller::Members(reply)) => reply.send(marked.map(drop).map_err(Into::into)),
            Some(Caller::ConfChange(call)) => {
                let decided = conf_change_checks::decided(&self.state, command, marked);
                let _ = call.send(decided.map_err(Into::into));
            }
            _ => {}
        }
        Ok(())
    }

    fn membership_changed(&mut self) {
        self.state.contacts.set_members(&self.state.membership);
        self.publish();
        self.conf_changes.retry();
    }
}
