//! Keeps the log in step with what is [known about the state](crate::apply::checks), so that this outlasts a restart.
//!
//! Without shards the log is the only home of a difference. With shards the table is, and the log repeats the table's verdict: a
//! replica may lead before its member has caught up with the root group.

use raftring::raft_rs;

use super::Node;
use crate::rules::Rule;
use crate::wire::health::LEADER_DIFFERS;
use crate::wire::ids::ReplicaId;
use crate::{Failure, Problem, StateMachine};

impl<S: StateMachine> Node<S> {
    pub(super) fn resume_marks(&mut self) -> Result<(), Failure> {
        if let Some(marks) = self.state.log().hard_state().marks {
            self.state.progress.checks.resume(marks);
        }
        self.review_marks()
    }

    /// Tells the log whether its snapshots may be sent, and persists the marks if they have changed.
    pub(super) fn review_marks(&mut self) -> Result<(), Failure> {
        self.inherit_leaders_difference();
        let checks = &self.state.progress.checks;
        let log = self.state.raft.mut_store();
        log.set_different(checks.difference().is_some());
        if Rule::DifferenceIsDurable.holds() && log.set_marks(checks.marks()) {
            raft_rs::Member::save(self, &[], None, true)?;
        }
        Ok(())
    }

    /// Without a table, a copy learns only from the heartbeats of its source that the source differs.
    fn inherit_leaders_difference(&self) {
        let checks = &self.state.progress.checks;
        let has_different_source =
            checks.marks().source.is_some_and(|source| self.is_known_to_differ(source));
        if self.identity.shard.is_none() && has_different_source && checks.difference().is_none() {
            checks.set_difference(Some(self.state.applied.write_index()));
        }
    }

    /// A snapshot of such a replica is dropped, even if its transfer began before the verdict.
    pub(super) fn is_known_to_differ(&self, id: u64) -> bool {
        let says_so = id == self.state.raft.raft.leader_id && self.state.leader_says(LEADER_DIFFERS);
        says_so && Rule::DoubtTravelsWithState.holds()
            || self.state.progress.checks.difference_of(ReplicaId(id)).is_some()
    }

    /// Stops a replica that differs before it installs a snapshot. A rebuild then keeps its state, which may be the only right one.
    pub(super) fn check_state_may_be_replaced(&self, is_named_different: bool) -> Result<(), Failure> {
        let differs = is_named_different || self.state.progress.checks.difference().is_some();
        if differs && self.state.applied.index > 0 && Rule::DifferentStateIsNotReplaced.holds() {
            return Err(Failure::DifferentAndBehind);
        }
        Ok(())
    }

    /// A received snapshot is about to replace the log, whose new manifest gets the mark. The initial members get their first
    /// snapshot before any write, so they are no copies.
    pub(super) fn mark_copy(&mut self) {
        if self.state.membership.is_bootstrapped() {
            let checks = &self.state.progress.checks;
            checks.note_copied(self.snapshot_sender, self.identity.shard.is_some());
            self.state.raft.mut_store().set_marks(checks.marks());
        }
    }

    /// The problems that follow from a difference of this replica. The coordinator finds out whether a shard has a source left.
    pub(super) fn difference_problems(&self) -> Vec<Problem> {
        let state = &self.state;
        let Some(index) = state.progress.checks.difference() else { return Vec::new() };
        let shard = self.identity.shard.map(|shard| shard as u16);
        let url = state.membership.url_of(state.id()).to_owned();
        let mut problems = vec![Problem::DifferentReplica { shard, url, index }];

        let is_source = |id| {
            id != state.id()
                && !state.contacts.is_silent(id)
                && state.contacts.health(id).impairment.is_none_or(|it| !it.is_different)
        };
        if shard.is_none() && state.is_leader() && !state.membership.voters().any(is_source) {
            problems.push(Problem::NoReplicaToCopy { shard });
        }
        problems
    }
}
