//! Keeps the log in step with what is [known about the state](crate::apply::checks), so that this outlasts a restart.
//!
//! Without shards the log is the only home of a difference. With shards the table is, and the log repeats the table's verdict: a
//! replica may lead before its member has caught up with the root group.

use raftring::raft_rs;

use super::Node;
use crate::rules::Rule;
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
        let checks = &self.state.progress.checks;
        let log = self.state.raft.mut_store();
        log.set_different(checks.difference().is_some());
        if Rule::DifferenceIsDurable.holds() && log.set_marks(checks.marks()) {
            raft_rs::Member::save(self, &[], None, true)?;
        }
        Ok(())
    }

    /// A received snapshot is about to replace the log, whose new manifest gets the mark.
    pub(super) fn mark_copy(&mut self) {
        if self.identity.shard.is_some() {
            let checks = &self.state.progress.checks;
            checks.set_copy(true);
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
                && !state.peers.is_silent(id)
                && state.peers.health(id).impairment.is_none_or(|it| !it.is_different)
        };
        if shard.is_none() && state.is_leader() && !state.membership.voters().any(is_source) {
            problems.push(Problem::NoReplicaToCopy { shard });
        }
        problems
    }
}
