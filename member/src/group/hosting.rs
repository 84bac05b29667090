//! What the host of a shard asks its node, to route calls, and to drop or recover the replica.

use super::node::Node;
use super::waits::Wait;
use crate::StateMachine;
use crate::apply::progress::Position;
use crate::wire::membership::Membership;

impl<S: StateMachine> Node<S> {
    /// The leader, or `INVALID_ID`, and the term.
    pub(crate) fn leader(&self) -> (u64, u64) {
        (self.replica.raft.raft.leader_id, self.replica.raft.raft.term)
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.replica.membership
    }

    /// The term and the index of the last entry.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let log = &self.replica.raft.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// The last committed entry and the time of the last write, unless that entry has not been passed to the state machine.
    pub(crate) fn committed(&self) -> Option<(Position, u64)> {
        let is_applied = self.replica.applied.index == self.replica.raft.raft.raft_log.committed;
        is_applied.then(|| (self.replica.applied, self.replica.progress.time()))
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
        self.replica.membership.is_voter(self.replica.id()) && !self.placement.is_retired(&self.replica)
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.has_calls() && self.backups.is_empty()
    }

    /// They go on without this node.
    pub(crate) fn take_waits(&mut self) -> Vec<Wait> {
        self.waits.take()
    }
}
