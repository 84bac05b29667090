//! The calls with which an operator changes which replicas [differ](super::sources): the result of a check, and the choice of a
//! replica.
//!
//! Each call writes the row even if that seems to change nothing. A replica may remember a verdict that is missing from
//! a table of release 0.5.0.

use super::context::{Context, Step};
use super::sources::Sources;
use crate::Refusal;
use crate::apply::checks::Verdict;
use crate::rules::Rule;
use crate::shards::table::Row;
use crate::wire::ids::MemberId;

/// One call that stores the result of a check.
pub(crate) struct Judgment {
    shard: u16,
    verdict: Verdict,
    /// The version of the table at the first step.
    first_version: Option<u64>,
}

/// One call that makes the replica at a member the only source of its shard.
pub(crate) struct Choice {
    shard: u16,
    member: MemberId,
    first_version: Option<u64>,
    /// True once the call has seen the replica with a state that is no copy.
    was_original: bool,
}

impl Judgment {
    pub(crate) const fn new(shard: u16, verdict: Verdict) -> Self {
        Self { shard, verdict, first_version: None }
    }

    pub(super) fn step(&mut self, context: &Context<'_>) -> Step {
        let Some(sources) = context.sources(self.shard) else { return Step::RetryLater(Refusal::Changing) };
        let first_version = *self.first_version.get_or_insert(context.table.version);
        let mut verdict = self.verdict.clone();
        sources.suspect_copies(&mut verdict);
        let mut row = sources.row.clone();
        row.judge(&verdict, context.table.version + 1);
        step_toward(row, sources, first_version, context)
    }
}

impl Choice {
    pub(crate) const fn new(shard: u16, member: MemberId) -> Self {
        Self { shard, member, first_version: None, was_original: false }
    }

    pub(super) fn step(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        let Some(sources) = context.sources(self.shard) else {
            return Step::Refused(Refusal::NothingToRebuild);
        };
        let first_version = *self.first_version.get_or_insert(context.table.version);
        match self.chosen_row(sources, context) {
            Ok(row) => step_toward(row, sources, first_version, context),
            Err(refusal) => Step::refuse_if(is_settled, refusal),
        }
    }

    /// Returns the row for the next table, in which all other replicas that have a state differ.
    pub(super) fn chosen_row(&mut self, sources: Sources<'_>, context: &Context<'_>) -> Result<Row, Refusal> {
        let Context { table, root, reports, .. } = context;
        context.check_releases()?;
        let at_member = sources.row.replicas.iter().find(|it| it.home == self.member);
        let chosen = *at_member.filter(|it| !sources.is_empty(**it)).ok_or(Refusal::NothingToRebuild)?;
        if !reports.hears(self.member) {
            return Err(Refusal::ReplicaIsDown(root.membership.member_url(self.member).to_owned()));
        }
        if let Some(failure) = reports.failure_of(self.shard, chosen) {
            return Err(Refusal::ShardFailed(failure.cause.clone()));
        }
        // A replica that catches up by a snapshot while the call waits has lost the state that the operator meant.
        self.was_original |= !sources.is_copy(chosen);
        let is_replaced =
            self.was_original && sources.is_copy(chosen) && Rule::ReplacedStateIsNotChosen.holds();
        if is_replaced || !sources.keeps_up(chosen) {
            return Err(Refusal::ReplicaIsBehind(root.membership.member_url(self.member).to_owned()));
        }
        let others = sources.row.listed().filter(|it| **it != chosen && !sources.is_empty(**it));
        let different = Vec::from_iter(others.map(|it| it.id));
        let mut row = sources.row.clone();
        row.different.retain(|it| different.contains(&it.replica));
        row.judge(&Verdict { index: 0, different, equal: vec![chosen.id] }, table.version + 1);
        Ok(row)
    }
}

/// Proposes this row, until a verdict that is later than the call names the same replicas.
fn step_toward(row: Row, sources: Sources<'_>, first_version: u64, context: &Context<'_>) -> Step {
    if sources.row.judged_at > first_version && sources.row.different == row.different {
        return Step::Done;
    }
    Step::propose(context.table, |table| table.shards[usize::from(sources.shard)] = row)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Config;
    use crate::group::status::view::View;
    use crate::group::time::Now;
    use crate::rules::SWITCHED_OFF;
    use crate::shards::control::rebuild::Rebuild;
    use crate::shards::health::cluster_clock::ClusterClock;
    use crate::shards::registry::ReplicaRegistry;
    use crate::shards::table::Table;
    use crate::shards::test_support::reports;
    use crate::test_support::volume_bytes;
    use crate::wire::ids::ReplicaId;
    use crate::wire::report::{LeaderReport, MemberReport};

    /// Takes a step in a shard with the replicas 1 to 3, each at the member with its number. Returns the replicas that differ in the
    /// proposed table, or the refusal.
    fn different_after(
        is_third_a_copy: bool,
        third_keeps_up: bool,
        step: impl FnOnce(&Context<'_>) -> Step,
    ) -> Result<Vec<u64>, Refusal> {
        let mut row = Row { next_id: ReplicaId(1), ..Row::default() };
        let voters = Vec::from_iter((1..=3).map(|member| row.add(MemberId(member)).0));
        let ready = if third_keeps_up { voters.clone() } else { voters[..2].to_vec() };
        let plain = MemberReport { follows_verdicts: true, ..MemberReport::default() };
        let reports = reports([
            MemberReport {
                led: vec![LeaderReport { voters, ready, ..LeaderReport::default() }],
                ..plain.clone()
            },
            plain.clone(),
            MemberReport { copies: Vec::from_iter(is_third_a_copy.then_some(0)), ..plain },
        ]);
        let config = Config { shards: 1, ..Config::new("test", "http://a:1", ["http://a:1"]) };
        let context = Context {
            config: &config,
            own_id: MemberId(1),
            table: &Table { shards: vec![row], ..Table::default() },
            root: &View::default(),
            registry: &ReplicaRegistry::new(&config, volume_bytes()),
            reports: &Arc::new(reports),
            now: Now::default(),
            clock: &ClusterClock::default(),
        };
        match step(&context) {
            Step::Propose(table) => Ok(table.shards[0].different.iter().map(|it| it.replica.0).collect()),
            Step::Refused(refusal) | Step::RetryLater(refusal) => Err(refusal),
            _ => panic!("the step neither proposes nor refuses"),
        }
    }

    fn without<T>(rule: Rule, run: impl FnOnce() -> T) -> T {
        SWITCHED_OFF.set(vec![rule]);
        let result = run();
        SWITCHED_OFF.set(Vec::new());
        result
    }

    #[test]
    fn a_choice_is_refused_while_an_outdated_member_reports() {
        let outdated = Arc::new(reports([MemberReport::default()]));
        let result = different_after(false, true, |context| {
            Choice::new(0, MemberId(1)).step(&Context { reports: &outdated, ..*context }, true)
        });
        assert!(matches!(result, Err(Refusal::Outdated(_))), "{result:?}");
    }

    #[test]
    fn a_rebuild_makes_its_choice_although_an_earlier_call_has_retired_the_replica() {
        let different = different_after(false, true, |context| {
            let mut table = context.table.clone();
            table.shards[0].begin_rebuild(ReplicaId(3));
            let mut rebuild = Rebuild::new(0, MemberId(3), Some(Choice::new(0, MemberId(1))));
            rebuild.step(&Context { table: &table, ..*context }, true)
        });
        assert_eq!(different, Ok(vec![2, 3]));
    }

    #[test]
    fn a_rebuild_does_not_take_another_verdict_for_its_own_choice() {
        let different = different_after(false, true, |context| {
            let mut rebuild = Rebuild::new(0, MemberId(3), Some(Choice::new(0, MemberId(1))));
            assert!(matches!(rebuild.step(context, true), Step::Propose(_)));
            // That proposal loses to another rebuild, and a check follows.
            let rebuilt = context.table.changed(|table| table.shards[0].begin_rebuild(ReplicaId(3)));
            let verdict = Verdict { index: 7, different: vec![ReplicaId(3)], equal: vec![ReplicaId(1)] };
            let judged = rebuilt.changed(|table| table.shards[0].judge(&verdict, rebuilt.version + 1));
            rebuild.step(&Context { table: &judged, ..*context }, true)
        });
        assert_eq!(different, Ok(vec![3, 2]));
    }

    #[test]
    fn a_copy_that_a_verdict_does_not_vouch_for_differs_too() {
        let judge = |is_copy, equal: &[u64]| {
            let equal = equal.iter().copied().map(ReplicaId).collect();
            let verdict = Verdict { index: 7, different: vec![ReplicaId(1)], equal };
            different_after(is_copy, true, |context| Judgment::new(0, verdict).step(context))
        };
        assert_eq!(judge(true, &[2]), Ok(vec![1, 3]));
        assert_eq!(judge(true, &[2, 3]), Ok(vec![1]));
        assert_eq!(judge(false, &[2]), Ok(vec![1]));
        assert_eq!(without(Rule::CopyIsSuspected, || judge(true, &[2])), Ok(vec![1]));
    }

    #[test]
    fn a_choice_is_refused_if_its_replica_has_caught_up_by_a_snapshot_meanwhile() {
        let choose_lagging = |becomes_copy| {
            let mut choice = Choice::new(0, MemberId(3));
            let first = different_after(false, false, |context| choice.step(context, false));
            assert!(matches!(first, Err(Refusal::ReplicaIsBehind(_))), "{first:?}");
            different_after(becomes_copy, true, |context| choice.step(context, false))
        };
        assert_eq!(choose_lagging(false), Ok(vec![1, 2]));
        assert!(matches!(choose_lagging(true), Err(Refusal::ReplicaIsBehind(_))));
        assert_eq!(without(Rule::ReplacedStateIsNotChosen, || choose_lagging(true)), Ok(vec![1, 2]));
    }
}
