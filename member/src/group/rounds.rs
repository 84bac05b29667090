//! The node's side of raftring's rounds: it steps, sends, persists, installs and applies, and provides for followers that lag.
//! It also answers the host that runs these rounds for a shard.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{self, ConfChangeType as Change, Entry, HardState, Message};
use raft::{GetEntriesContext, ProgressState, RawNode, ReadState, SoftState};
use raftring::SnapshotStatus;
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{self, Saves, SnapshotOutcome};
use raftring::raftpb::{self, ConfChangeType, MessageType};

use super::checkpoints::Mark;
use super::leadership::HANG_TIME;
use super::log::Log;
use super::node::Node;
use super::raft_state::RaftState;
use super::read_rounds::round_of;
use super::resource_limits::{Footprint, ResourceLimits};
use super::waits::Wait;
use super::warnings::Warning;
use super::{catch_up, conf_change_checks, moves, validate};
use crate::apply::progress::Position;
use crate::apply::work::{Caller, Work};
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::wal::manifest::Manifest;
use crate::wal::record::StoredEntry;
use crate::wal::segments::Job;
use crate::wire::command::{Command, Kind};
use crate::wire::health::{CAN_LOSE_VOTER, NAMES_SUCCESSORS};
use crate::wire::membership::Membership;
use crate::wire::version::is_later_membership;
use crate::{Failure, Refusal, StateMachine};

impl<S: StateMachine> raft_rs::Member for Node<S> {
    type Storage = Log;
    type Error = Failure;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.state.raft
    }

    fn step(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        let (kind, from) = (message.r#type(), message.from());
        if kind == MessageType::MsgTransferLeader {
            // Its `from` is the successor, and not its sender.
            let action = self.transfers.request(&self.state, from);
            self.act(action);
            return Ok(());
        }
        if kind == MessageType::MsgHeartbeatResp && round_of(&message).is_some() {
            // The I/O thread has counted it, and it says nothing about its sender's health.
            return Ok(());
        }
        if self.state.peers.note_received(&message, self.state.now) {
            if kind == MessageType::MsgHeartbeatResp {
                let action = self.transfers.note_response(&self.state, from);
                self.act(action);
            } else if self.health_tracker.can_lose_voter() && message.reject_hint() & CAN_LOSE_VOTER == 0 {
                self.publish();
            }
        }
        validate::check_committed(&self.state, &message)?;
        match kind {
            MessageType::MsgSnap => self.step_snapshot(message),
            // Members send commands in batches, which the leader checks.
            MessageType::MsgProp => Ok(()),
            MessageType::MsgApp => validate::screen_append(&self.state, message, self.is_behind())
                .map_or(Ok(()), |append| self.step_raft(append)),
            _ => self.step_raft(message),
        }
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        messages.iter_mut().for_each(|message| self.prepare_to_send(message));
        self.publish_for_reads();
        self.network.send(&mut self.state.raft, messages);
    }

    fn install(
        &mut self,
        snapshot: &eraftpb::Snapshot,
        hard_state: Option<&HardState>,
    ) -> Result<(), Failure> {
        let (index, term) = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        let membership =
            Membership::read(&snapshot.data).ok_or_else(|| Failure::Format(format!("snapshot {index}")))?;
        self.state.membership = Arc::new(membership.clone());
        let checkpoint = self.store.read_checkpoint(SnapshotMeta { index, term, membership })?;
        self.state.raft.mut_store().install(&checkpoint, hard_state);
        let base = MemberBase { identity: self.identity.clone(), checkpoint: checkpoint.clone() };
        self.store.install(Manifest::new(base, self.state.log().hard_state()))?;
        let applied_bytes = self.state.applied.bytes;
        self.truncate_log(checkpoint.clone(), Mark { applied_bytes, ..Mark::default() });
        self.state.applied = Position::of(&checkpoint, applied_bytes);
        self.is_restoring = true;
        self.work.push(Work::Restore(checkpoint));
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
        self.store
            .persist(&record)
            .or_else(|error| if Rule::ErrorStopsMember.holds() { Err(error.into()) } else { Ok(()) })
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        Some(&mut self.saves)
    }

    fn begin_save(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), Failure> {
        Ok(self.store.begin_persist(self.state.raft.mut_store().append(entries, hard_state))?)
    }

    fn saved(&mut self, all: bool) -> Result<u64, Failure> {
        Ok(self.store.persisted(all)?)
    }

    fn committed(&mut self, index: u64) {
        self.state.raft.mut_store().commit_to(index);
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        for entry in entries {
            let (stored, committed) =
                (StoredEntry::from_raft(&entry), self.state.raft.raft.raft_log.committed);
            assert!(entry.index <= committed, "entry {} is not committed", entry.index);
            let command = Command::of_entry(&stored)?;
            self.state.applied.advance(&stored, command.as_ref());
            if self.writes.reach_term(entry.term) {
                self.shared_reads().reads.reach_term();
                self.orders.retry();
                self.has_news = true;
                // The followers wait for this commit index before they send commands.
                self.state.raft.ping();
            }
            if stored.is_change {
                self.apply_change(&entry)?;
            } else if let Some(command) = command {
                self.clock.observe(command.time, self.state.now);
                let mut callers = self.writes.take_callers(&command);
                match command.is_about_members() {
                    true => self.apply_request(&command, callers.pop())?,
                    false => self.work.push(Work::Apply(self.state.applied, command, callers)),
                }
            }
        }
        self.work.push(Work::Advance(self.state.applied));
        // The next round may wait for the disk.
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
        self.network.metrics()
    }

    fn leadership_changed(&mut self, _: &SoftState) {
        self.state.peers.reset_contacts();
        self.transfers.reset();
        // The responses bring the clocks, which a leader needs before its first write.
        self.state.raft.ping();
        self.publish();
    }
}

impl<S: StateMachine> Node<S> {
    fn step_raft(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        match raft_rs::step(&mut self.state.raft, message) {
            Err(error) if error.is_fatal() => {
                Err(moves::outdated_copy(&self.state, &self.identity).unwrap_or_else(|| error.into()))
            }
            _ => Ok(()),
        }
    }

    /// A snapshot that is dropped is sent again.
    fn step_snapshot(&mut self, message: raftpb::Message) -> Result<(), Failure> {
        let index = message.snapshot_index();
        if message.snapshot.as_deref().is_some_and(|snapshot| is_later_membership(snapshot.data())) {
            return Err(Failure::Format(format!("snapshot {index}")));
        }
        let is_valid = message.snapshot.as_deref().is_some_and(validate::has_valid_membership);
        if is_valid && !self.is_restoring && self.store.has_snapshot(index)? {
            self.step_raft(message)?;
        }
        let is_named = index == self.state.log().snapshot_index() && self.state.log().file_bytes().is_some();
        match raft_rs::snapshot_outcome(&self.state.raft, index) {
            SnapshotOutcome::Accepted => {}
            // The file may be this member's own. The next checkpoint removes it.
            SnapshotOutcome::Applied if is_named || self.checkpoints.is_changing() => {}
            _ => self.store.remove_snapshot(index)?,
        }
        Ok(())
    }

    fn prepare_to_send(&mut self, message: &mut Message) {
        match message.get_msg_type() {
            eraftpb::MessageType::MsgHeartbeat => self.heartbeat_marks().write(message),
            eraftpb::MessageType::MsgHeartbeatResponse => {
                let mut health = self.health();
                // That keeps a leader of an earlier release from counting on this member.
                health.is_behind |= health.is_stopping && !self.state.leader_says(NAMES_SUCCESSORS);
                health.write(message);
            }
            eraftpb::MessageType::MsgAppend if !message.entries.is_empty() => {
                let progress = self.state.raft.raft.prs().get(message.to);
                if progress.is_some_and(|progress| progress.state == ProgressState::Probe) {
                    self.state.peers.limit_probe(message);
                }
            }
            _ => {}
        }
    }

    fn apply_change(&mut self, entry: &Entry) -> Result<(), Failure> {
        let unknown = || Failure::Format(format!("entry {}", entry.index));
        let change = raft_rs::conf_change(entry).ok().flatten().ok_or_else(unknown)?;
        let [step] = change.get_changes() else { return Err(unknown()) };
        let raft = &mut self.state.raft;
        raft_rs::apply_conf_change(raft, entry).map_err(|error| Failure::Damaged(error.to_string()))?;
        let (id, url) = (step.node_id, str::from_utf8(change.get_context()).map_err(|_| unknown())?);
        let kind = match step.get_change_type() {
            Change::AddLearnerNode => ConfChangeType::ConfChangeAddLearnerNode,
            Change::AddNode => ConfChangeType::ConfChangeAddNode,
            Change::RemoveNode => ConfChangeType::ConfChangeRemoveNode,
        };
        let is_admitted = kind == ConfChangeType::ConfChangeAddLearnerNode && entry.term == raft.raft.term;
        Arc::make_mut(&mut self.state.membership).apply(kind, id, url);
        // A removed member stops once it learns of its removal. This member must then not restart with the old
        // membership, because that quorum may need the removed member.
        self.persist_commit()?;
        self.membership_changed();
        self.state.peers.set_new(id, is_admitted);
        Ok(())
    }

    /// Makes it durable that the last applied entry is committed.
    fn persist_commit(&mut self) -> Result<(), Failure> {
        if self.state.applied.index <= self.committed_at_start {
            return Ok(());
        }
        raft_rs::Member::committed(self, self.state.applied.index);
        raft_rs::Member::save(self, &[], None, true)
    }

    /// Applies a command that is about members.
    fn apply_request(&mut self, command: &Command, caller: Option<Caller<S::Answer>>) -> Result<(), Failure> {
        let marked = Arc::make_mut(&mut self.state.membership).apply_request(command);
        // A start decides by the committed entries where a member may run.
        if matches!(command.kind(), Kind::Move | Kind::Arrival) && Rule::MoveIsDurable.holds() {
            self.persist_commit()?;
        }
        // A caller finds its change in `Member::status`.
        self.publish();
        match caller {
            Some(Caller::Members(reply)) => reply.send(marked.map(drop).map_err(Into::into)),
            Some(Caller::ConfChange(call)) => {
                _ = call.send(conf_change_checks::decided(&self.state, command, marked).map_err(Into::into))
            }
            _ => {}
        }
        Ok(())
    }

    fn membership_changed(&mut self) {
        self.state.peers.set_members(&self.state.membership);
        self.publish();
        self.orders.retry();
    }

    // What the node uses, and what its followers need of its disk.

    pub(crate) fn footprint(&self) -> Footprint {
        self.checkpoints.footprint(&self.state)
    }

    pub(crate) fn allow(&mut self, allowance: ResourceLimits) {
        let former = mem::replace(&mut self.state.allowance, allowance);
        if former.may_send_snapshots != allowance.may_send_snapshots {
            self.withhold_snapshots();
        }
    }

    /// True while a follower waits for a snapshot or receives one, and that gets on.
    pub(crate) fn has_snapshot_to_send(&self) -> bool {
        catch_up::is_snapshot_due(&self.state) && !self.has_hanging_snapshot()
    }

    fn has_hanging_snapshot(&self) -> bool {
        self.checkpoints.hang_ticks(&self.state) >= self.state.ticks_in(HANG_TIME) as u64
    }

    pub(super) fn fetch_entries(&mut self, has_ticked: bool) {
        let (used, needed) = catch_up::plan_fetches(&self.state, has_ticked);
        let log = self.state.raft.mut_store();
        log.keep_fetched(&used);
        for (follower, index) in needed.into_iter().filter(|(follower, _)| log.begin_fetch(*follower)) {
            self.store.submit(Job::Read { follower, index });
        }
    }

    /// The state machine can write another file.
    pub(super) fn lose_snapshot(&mut self, index: u64) {
        if self.state.raft.mut_store().lose_file(index) {
            self.state.warn(Warning::SnapshotIsLost, || {
                format!("snapshot {index} is missing or damaged, so a new one is taken: check the disk")
            });
            self.checkpoints.note_lost();
        }
    }

    pub(super) fn note_snapshot(&mut self, to: u64, status: SnapshotStatus) {
        if self.state.peers.note_snapshot(to, status != SnapshotStatus::Finish) {
            let url = self.state.membership.url_of(to);
            self.state.warn(Warning::SnapshotIsNotSent, || {
                format!("{url} needs a snapshot, and the transfers fail: see its log, and this one")
            });
        }
        self.withhold_snapshots();
    }

    pub(super) fn withhold_snapshots(&mut self) {
        // A shard whose snapshot hangs holds no permit, and must still try again.
        let may_send = self.state.allowance.may_send_snapshots || self.has_hanging_snapshot();
        let RaftState { raft, peers, .. } = &mut self.state;
        let withheld = peers.others().filter(|id| !may_send || peers.contact(*id).snapshot_pause > 0);
        raft.mut_store().withhold_snapshots(withheld);
    }

    // What the host of a shard asks, to route calls, and to drop or recover the replica.

    /// The leader, or `INVALID_ID`, and the term.
    pub(crate) fn leader(&self) -> (u64, u64) {
        (self.state.raft.raft.leader_id, self.state.raft.raft.term)
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// The term and the index of the last entry.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let log = &self.state.raft.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// The same without the entries whose asynchronous writes have not finished.
    pub(super) fn last_durable_entry(&self) -> (u64, u64) {
        let log = &self.state.raft.raft.raft_log;
        (log.term(log.persisted).unwrap_or(0), log.persisted)
    }

    /// The members once all entries in the log are applied. Returns `None` if one of them cannot be read.
    pub(crate) fn membership_at_last_entry(&self) -> Option<Membership> {
        let log = &self.state.raft.raft.raft_log;
        let unapplied =
            log.entries(self.state.applied.index + 1, None, GetEntriesContext::empty(false)).ok()?;
        let mut membership = self.membership().clone();
        for entry in &unapplied {
            membership.replay(&StoredEntry::from_raft(entry)).ok()?;
        }
        Some(membership)
    }

    /// The last committed entry and the time of the last write, unless that entry has not been passed to the state machine.
    pub(crate) fn committed(&self) -> Option<(Position, u64)> {
        let is_applied = self.state.applied.index == self.state.raft.raft.raft_log.committed;
        is_applied.then(|| (self.state.applied, self.state.progress.time()))
    }

    /// True if a write waits whose place in the log is not decided.
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    pub(super) fn has_calls(&self) -> bool {
        self.has_writes() || self.shared_reads().reads.has_callers() || !self.orders.is_empty()
    }

    /// True if this replica votes, and the table has not dropped it.
    pub(crate) fn takes_calls(&self) -> bool {
        self.state.membership.is_voter(self.state.id()) && !self.placement.is_retired(&self.state)
    }

    /// Fails the writes and reads of a replica that its shard has removed. Returns false while a backup is still being saved.
    pub(crate) fn give_up_calls(&mut self) -> bool {
        let reads = self.shared_reads().reads.take_expired(Duration::MAX, &Refusal::Changing);
        reads.into_iter().for_each(|(read, _)| read.fail(Refusal::Changing));
        self.writes.tick(Duration::MAX, &Refusal::Changing);
        self.backups.is_empty()
    }

    /// They go on without this node.
    pub(crate) fn take_waits(&mut self) -> Vec<Wait> {
        self.waits.take()
    }
}
