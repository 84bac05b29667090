//! Finds the members that run, and that should get no new replicas or must lose theirs.

use std::collections::{BTreeMap, BTreeSet};

use super::links::BrokenLinks;
use super::member_reports::MemberReports;
use super::move_progress::StalledMoves;
use crate::group::delay::blame::Part;
use crate::rules::Rule;
use crate::wire::ids::MemberId;

/// One broken link makes no member impaired, because each of its ends can still follow the leaders at the other members.
const BROKEN_LINKS_MIN: usize = 2;

/// The slow members, each with what it waits for.
pub(crate) type SlowMembers = BTreeMap<MemberId, Part>;

/// The members that are slow, whose state machine hangs, or that have broken links to at least half of the others. They get a new
/// replica only in a repair, and only if no other member can take it.
pub(crate) fn impaired(
    reports: &MemberReports,
    slow: &SlowMembers,
    links: &BrokenLinks,
) -> BTreeSet<MemberId> {
    if !Rule::ImpairedMemberIsAvoided.holds() {
        return BTreeSet::new();
    }
    let mut members = BTreeSet::from_iter(slow.keys().copied());
    let broken_min = BROKEN_LINKS_MIN.max(reports.iter().count() / 2);
    for (member, report) in reports.iter() {
        if report.is_state_hung || links.count_at(member) >= broken_min {
            members.insert(member);
        }
    }
    members
}

/// The members that are of no more use than dead ones: their disk hangs, or they are impaired and fail to keep a replica up to date.
/// They become absent if that lasts for `replace_after`.
pub(crate) fn failing(
    reports: &MemberReports,
    impaired: &BTreeSet<MemberId>,
    lagging: &BTreeSet<MemberId>,
    stalled: &StalledMoves,
) -> BTreeSet<MemberId> {
    if !Rule::FailingMemberIsReplaced.holds() {
        return BTreeSet::new();
    }
    let hung = reports.iter().filter(|(_, report)| report.is_disk_hung).map(|(member, _)| member);
    let fails = |member: &MemberId| stalled.avoided.contains(member) || lagging.contains(member);
    hung.chain(impaired.iter().copied().filter(fails)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::health::lagging_members::with_lagging_voters;
    use crate::shards::table::{Row, Table};
    use crate::shards::test_support::reports;
    use crate::wire::report::{LeaderReport, MemberReport};

    /// One shard has a replica at each of three members, and its leader at the first. The state machine of the third hangs.
    fn failing_with(ready: &[usize]) -> Vec<u64> {
        let mut row = Row::default();
        let voters = Vec::from_iter((1..=3).map(|member| row.add(MemberId(member)).0));
        let table = Table { shards: vec![row], ..Table::default() };
        let ready = ready.iter().map(|member| voters[member - 1]).collect();
        let leader = LeaderReport { voters, ready, ..LeaderReport::default() };
        let reports = reports([
            MemberReport { led: vec![leader], ..MemberReport::default() },
            MemberReport::default(),
            MemberReport { is_state_hung: true, ..MemberReport::default() },
        ]);
        let impaired = impaired(&reports, &SlowMembers::new(), &BrokenLinks::default());
        assert_eq!(impaired, BTreeSet::from([MemberId(3)]));
        failing(&reports, &impaired, &with_lagging_voters(&table, &reports), &StalledMoves::default())
            .iter()
            .map(|id| id.0)
            .collect()
    }

    #[test]
    fn an_impaired_member_fails_only_if_it_lags_behind_a_majority() {
        assert_eq!(failing_with(&[1, 2]), [3]);
        assert_eq!(failing_with(&[1, 2, 3]), [0_u64; 0]);
        assert_eq!(failing_with(&[1]), [0_u64; 0]);
    }
}
