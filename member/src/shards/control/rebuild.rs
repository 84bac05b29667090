//! Decides whether a replica may be given up and copied again from the other replicas.
//!
//! A rebuild only retires the replica in the table, and the rest is an ordinary repair: the shard removes the replica, its member
//! [keeps the directory](crate::shards::storage::set_aside), and the planner adds a replica. That one has a new id, and so cannot
//! repeat a vote.

use super::context::{Context, Step};
use super::recovery;
use super::verdicts::Choice;
use crate::Refusal;
use crate::rules::Rule;
use crate::shards::table::{Placed, Row};
use crate::wire::ids::MemberId;

/// One call of `rebuild`.
pub(crate) struct Rebuild {
    shard: u16,
    member: MemberId,
    /// The member's replica at the first step. The call never touches a successor of that replica.
    replica: Option<Placed>,
    /// The replica to copy, if the operator has named one. The same table has the choice and the rebuild.
    source: Option<Choice>,
    /// The shard's row in this call's last proposal.
    proposed: Option<Box<Row>>,
}

impl Rebuild {
    pub(crate) const fn new(shard: u16, member: MemberId, source: Option<Choice>) -> Self {
        Self { shard, member, replica: None, source, proposed: None }
    }

    pub(super) fn step(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        let table = context.table;
        let Some(sources) = context.sources(self.shard) else {
            return Step::Refused(Refusal::NothingToRebuild);
        };
        let row = sources.row;
        self.replica = self.replica.or_else(|| row.listed().find(|it| it.home == self.member).copied());
        let Some(replica) = self.replica else { return Step::Refused(Refusal::NothingToRebuild) };
        if row.rebuilt.contains(&replica.id) {
            // Another call may have begun the rebuild, without this call's choice.
            return if self.has_chosen(row) { Step::Done } else { self.choose_only(context, is_settled) };
        }
        if !row.listed().any(|it| *it == replica) {
            return Step::Refused(Refusal::NothingToRebuild);
        }
        if let Err(refusal) = context.check_releases() {
            return Step::Refused(refusal);
        }
        if self.is_being_copied(row, replica, context) {
            return self.choose_only(context, is_settled);
        }
        if let Some(refusal) = recovery::blame_failed_replicas(sources, context) {
            return Step::refuse_if(is_settled, refusal);
        }
        let mut next = match self.source.as_mut().map(|choice| choice.chosen_row(sources, context)) {
            Some(Ok(chosen)) => chosen,
            Some(Err(refusal)) => return Step::refuse_if(is_settled, refusal),
            None if sources.must_keep(self.member) => {
                return Step::refuse_if(is_settled, Refusal::LeaderDiffers);
            }
            None => row.clone(),
        };
        if !self.have_others_majority(row, replica, context) && Rule::RebuildNeedsMajority.holds() {
            // The replica that would complete the majority may be waiting for a source.
            return if sources.lack_source(None) {
                Step::refuse_if(is_settled, Refusal::LeaderDiffers)
            } else {
                Step::RetryLater(Refusal::NoMajorityToCopy(self.shard))
            };
        }
        next.begin_rebuild(replica.id);
        self.proposed = Some(Box::new(next.clone()));
        Step::propose(table, |table| table.shards[usize::from(self.shard)] = next)
    }

    /// True if the row has a verdict from after this call's proposal, by which the same replicas differ.
    fn has_chosen(&self, row: &Row) -> bool {
        self.proposed.as_ref().is_some_and(|proposed| {
            row.judged_at >= proposed.judged_at
                && row.listed().all(|it| row.differs(it.id) == proposed.differs(it.id))
        })
    }

    /// The step of a call whose replica is being rebuilt already.
    fn choose_only(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        self.source.as_mut().map_or(Step::Done, |choice| choice.step(context, is_settled))
    }

    /// True for a new replica that does not vote yet, as when the call is repeated.
    fn is_being_copied(&self, row: &Row, replica: Placed, Context { reports, .. }: &Context<'_>) -> bool {
        let leader = reports.leader_report(self.shard);
        row.has(replica.id)
            && leader.is_some_and(|leader| !leader.has_voter(replica.id))
            && reports.hears(replica.home)
            && reports.failure_of(self.shard, replica).is_none()
    }

    /// True if the replicas that stay, and that run and keep up, are a majority of the present voters.
    fn have_others_majority(
        &self,
        row: &Row,
        replica: Placed,
        Context { reports, .. }: &Context<'_>,
    ) -> bool {
        let Some(leader) = reports.leader_report(self.shard) else { return false };
        let counts = |other: &&Placed| {
            **other != replica
                && leader.is_ready(other.id)
                && reports.hears(other.home)
                && reports.failure_of(self.shard, **other).is_none()
        };
        !row.is_recovering && 2 * row.replicas.iter().filter(counts).count() > leader.voters.len()
    }
}
