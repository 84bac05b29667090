//! What the worker asks of a shard's node, to share the member's resources, to route calls, and to drop or recover the replica.

use std::mem;
use std::time::Duration;

use raft::GetEntriesContext;
use raft::eraftpb::Message;

use super::Node;
use crate::apply::progress::Position;
use crate::group::calls::waits::Wait;
use crate::group::expectation::Expectation;
use crate::group::storage::resource_limits::{Footprint, ResourceLimits};
use crate::wal::record::StoredEntry;
use crate::wire::membership::Membership;
use crate::{Refusal, StateMachine};

impl<S: StateMachine> Node<S> {
    pub(crate) fn footprint(&self) -> Footprint {
        self.snapshots.checkpoints().footprint(&self.state)
    }

    pub(crate) fn set_limits(&mut self, limits: ResourceLimits) {
        let former = mem::replace(&mut self.state.limits, limits);
        if former.may_send_snapshots != limits.may_send_snapshots {
            self.snapshots.update_withheld(&mut self.state);
        }
    }

    /// Takes the acks that wait only for the node's last record. They must not be sent before that record is durable.
    pub(crate) fn take_acks(&mut self) -> Vec<Message> {
        self.saves.take_acks()
    }

    pub(crate) fn expectation(&self) -> Expectation {
        Expectation::of(&self.state, &self.saves)
    }

    /// True while a follower waits for a snapshot or receives one, unless that snapshot hangs.
    pub(crate) fn has_snapshot_to_send(&self) -> bool {
        self.snapshots.has_snapshot_to_send(&self.state)
    }

    /// The id of the leader, or `INVALID_ID` if this node knows none.
    pub(crate) fn leader_id(&self) -> u64 {
        self.state.raft.raft.leader_id
    }

    pub(crate) fn term(&self) -> u64 {
        self.state.raft.raft.term
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// The term and the index of the last entry.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let log = &self.state.raft.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// The members once all entries in the log are applied. Returns `None` if one of the entries cannot be read.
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

    /// The last committed entry and the time of the last write. Returns `None` until that entry has been passed to the applier.
    pub(crate) fn committed(&self) -> Option<(Position, u64)> {
        let is_applied = self.state.applied.index == self.state.raft.raft.raft_log.committed;
        is_applied.then(|| (self.state.applied, self.state.progress.time()))
    }

    /// True if a write waits whose place in the log is not decided.
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// True if this replica votes, and the table has neither retired nor dropped it.
    pub(crate) fn takes_calls(&self) -> bool {
        self.state.membership.is_voter(self.state.id()) && !self.placement.is_retired(&self.state)
    }

    /// Fails the writes and reads of a replica that its shard has removed. Returns false while a backup waits for its snapshot.
    pub(crate) fn give_up_calls(&mut self) -> bool {
        let reads = self.shared_reads().reads.take_expired(Duration::MAX, &Refusal::Changing);
        for (read, _) in reads {
            read.fail(Refusal::Changing);
        }
        self.writes.tick(Duration::MAX, &Refusal::Changing);
        !self.snapshots.has_backups()
    }

    /// [`StateWatch::is_undecided`](crate::group::health::state_watch::StateWatch::is_undecided).
    pub(crate) fn may_state_hang(&self) -> bool {
        self.state_watch.is_undecided(&self.state)
    }

    /// Takes the callers that wait for the leadership or its loss, so that they can outlive this node.
    pub(crate) fn take_waits(&mut self) -> Vec<Wait> {
        self.waits.take()
    }
}
