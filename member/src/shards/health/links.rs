//! Collects the broken links between members that run, from the lists in which each member reports whom it hears. A member leaves
//! out those whose link its [meter](crate::group::delay) calls broken, and those that it [cannot dial](super::failed_dials).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::MEMBERS_MAX;
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;
use crate::wire::report::ReportedShardHealth;

/// No more links than this are tracked. A member that is cut off from all others but one has fewer.
const LINKS_MAX: usize = MEMBERS_MAX;

/// The ids of two members, the lower one first.
pub(super) type Link = (MemberId, MemberId);

#[derive(Default)]
pub(crate) struct BrokenLinks {
    /// Since when each link has seemed broken.
    suspects: BTreeMap<Link, Duration>,
    /// The links that have seemed broken for long enough, in ascending order.
    confirmed: Vec<Link>,
}

impl BrokenLinks {
    /// A link counts as broken after `patience`, because the members notice a start or a death at different times.
    pub(crate) fn review(
        &mut self,
        reports: &MemberReports,
        root: &Membership,
        patience: Duration,
        now: Duration,
    ) {
        let is_running = |member: &MemberId| reports.hears(*member) || reports.is_heard_by_other(*member);
        let running = Vec::from_iter(root.voting_members().filter(is_running));
        let mut links = BTreeSet::new();
        for (listener, report) in reports.iter().filter(|(id, _)| root.is_voting_member(*id)) {
            for &unheard in running.iter().filter(|member| !report.hears(**member)) {
                links.insert((listener.min(unheard), listener.max(unheard)));
            }
        }
        let since = |link| (link, self.suspects.get(&link).copied().unwrap_or(now));
        self.suspects = links.into_iter().take(LINKS_MAX).map(since).collect();
        self.confirmed = self
            .suspects
            .iter()
            .filter(|(_, since)| now >= **since + patience)
            .map(|(link, _)| *link)
            .collect();
    }

    pub(super) fn all(&self) -> &[Link] {
        &self.confirmed
    }

    pub(super) fn count_at(&self, member: MemberId) -> usize {
        self.confirmed.iter().filter(|(one, other)| *one == member || *other == member).count()
    }

    /// True if the broken links leave a group with voters at these members unable to lose one. A voter is of use after that loss if
    /// it reaches more than a majority now, and more than a majority must be of use.
    pub(super) fn endanger(
        &self,
        voters: impl Iterator<Item = MemberId> + Clone,
        reports: &MemberReports,
    ) -> bool {
        if self.confirmed.is_empty() {
            return false;
        }
        let majority = voters.clone().count() / 2 + 1;
        let running = Vec::from_iter(voters.filter(|member| reports.hears(*member)));
        let works = |one: MemberId, other: MemberId| {
            self.confirmed.binary_search(&(one.min(other), one.max(other))).is_err()
        };
        let reached_by = |one| running.iter().filter(|other| works(one, **other)).count();
        running.iter().filter(|voter| reached_by(**voter) > majority).count() <= majority
    }

    /// If the member `own` is at a broken link, returns the health from a member that hears more, preferably the root group's leader.
    pub(super) fn better_summary<'a>(
        &self,
        own: MemberId,
        root_leader: MemberId,
        reports: &'a MemberReports,
    ) -> Option<&'a ReportedShardHealth> {
        if self.count_at(own) == 0 || !Rule::CutOffMemberAsksOthers.holds() {
            return None;
        }
        let heard_here = reports.iter().count();
        let better =
            reports.iter().filter(|(_, report)| report.heard.len() > heard_here && report.summary.is_some());
        let (_, best) = better.max_by_key(|(member, report)| (report.heard.len(), *member == root_leader))?;
        best.summary.as_ref()
    }
}

/// The number of voters that the member `own` does not hear, or that do not hear it. A member that is down counts at all others.
pub(crate) fn count_unreachable(own: MemberId, reports: &MemberReports, root: &Membership) -> u8 {
    let hears =
        |listener: MemberId, speaker: MemberId| reports.of(listener).is_some_and(|it| it.hears(speaker));
    let is_reachable = |member: &MemberId| hears(*member, own) && hears(own, *member);
    root.voting_members().filter(|member| *member != own && !is_reachable(member)).count() as u8
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::{members, reports};
    use crate::wire::report::MemberReport;

    const PATIENCE: Duration = Duration::from_secs(1);

    fn hearing(heard: &[u64]) -> MemberReport {
        MemberReport { heard: heard.to_vec(), ..MemberReport::default() }
    }

    fn broken(reports: &MemberReports, time: Duration) -> Vec<Link> {
        let mut links = BrokenLinks::default();
        links.review(reports, &members(4), PATIENCE, Duration::ZERO);
        links.review(reports, &members(4), PATIENCE, time);
        links.confirmed
    }

    #[test]
    fn a_link_is_broken_if_its_other_end_is_heard_elsewhere() {
        // Member 3 is behind the link, and member 4 is down.
        let at_first = reports([hearing(&[1, 2]), hearing(&[1, 2, 3])]);
        assert_eq!(broken(&at_first, PATIENCE / 2), []);
        assert_eq!(broken(&at_first, PATIENCE), [(MemberId(1), MemberId(3))]);
        assert_eq!(count_unreachable(MemberId(1), &at_first, &members(4)), 2);
    }

    #[test]
    fn a_broken_link_endangers_only_a_group_that_needs_it() {
        let links = BrokenLinks { confirmed: vec![(MemberId(1), MemberId(2))], ..BrokenLinks::default() };
        // Member 6 is down.
        let heard = reports(vec![MemberReport::default(); 5]);
        let endanger = |voters: &[u64]| links.endanger(voters.iter().copied().map(MemberId), &heard);
        assert!(endanger(&[2, 1, 3]));
        assert!(!endanger(&[1, 3, 4]));
        assert!(!endanger(&[1, 2, 3, 4, 5]));
        assert!(endanger(&[1, 2, 3, 4, 6]));
    }

    #[test]
    fn a_link_that_fails_in_one_direction_counts_at_both_ends() {
        let all = [1, 2, 3, 4];
        let heard = reports([hearing(&all), hearing(&[2, 3, 4]), hearing(&all), hearing(&all)]);
        assert_eq!(broken(&heard, PATIENCE), [(MemberId(1), MemberId(2))]);
        assert_eq!([1, 3].map(|own| count_unreachable(MemberId(own), &heard, &members(4))), [1, 0]);
    }
}
