//! The time on which the members agree, so that one wrong clock neither ends nor prolongs a suspension of moves.
//!
//! The queries of a shard get the clock of its leader instead, because that stamps the writes with which they are compared.
//!
//! All times are microseconds since 1970.

use std::time::Duration;

use super::member_reports::MemberReports;
use crate::group::calls::clock::majority_time;
use crate::group::time::{Now, Reading};
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

/// Two clocks agree if they differ by at most this. That leaves room for the delay of a report.
const SKEW_MAX: u64 = 10_000_000;

#[derive(Default)]
pub(crate) struct ClusterClock {
    /// The clock on which a majority has last agreed. It runs on while too few members are heard.
    agreed: Option<Reading>,
    /// The members whose clocks disagree with a majority now.
    wrong: Vec<MemberId>,
    /// True if the clock of another member is far ahead of this member's.
    hears_clock_ahead: bool,
    /// By this time the members that send reports have been heard. It is `None` while the root group has no known leader.
    reports_due_at: Option<Duration>,
}

impl ClusterClock {
    pub(crate) fn review(&mut self, reports: &MemberReports, root: &Membership, now: Now) {
        let continued = |member, time| reports.continued(member, time);
        let mut clocks = Vec::new();
        for (member, report) in reports.iter().filter(|(member, _)| root.is_voting_member(*member)) {
            clocks.extend(report.clock.map(|clock| (member, continued(member, clock))));
        }
        let agrees = |one: u64, other: u64| one.abs_diff(other) <= SKEW_MAX;
        let has_majority = |time: &u64| {
            2 * clocks.iter().filter(|(_, clock)| agrees(*clock, *time)).count() > root.voters().count()
        };

        self.wrong.clear();
        let readings = || clocks.iter().map(|(_, clock)| *clock);
        self.hears_clock_ahead = readings().any(|clock| clock.saturating_sub(now.wall) > SKEW_MAX / 2);
        let median = majority_time(readings().collect(), root.voters().count());
        if let Some(time) = median.into_iter().chain(readings()).find(has_majority) {
            self.agreed = Some(Reading::new(time, now));
            // A late report makes a clock seem behind, and never ahead. If two clocks really differ, one of their members hears
            // a clock that is ahead.
            if reports.iter().any(|(_, report)| !report.hears_no_clock_ahead) {
                let wrong = clocks.iter().filter(|(_, clock)| !agrees(*clock, time));
                self.wrong.extend(wrong.map(|(member, _)| *member));
            }
        } else if self.agreed.is_none() {
            // This member has started since the last agreement, which another one may remember.
            let remembered =
                reports.iter().find_map(|(member, report)| Some(continued(member, report.agreed_time?)));
            self.agreed = remembered.map(|time| Reading::new(time, now));
        }
    }

    /// A member that hears the root group's leader gets the reports of the others within an election timeout.
    pub(crate) fn note_root_leader(&mut self, is_known: bool, election_timeout: Duration, now: Now) {
        self.reports_due_at = is_known.then(|| self.reports_due_at.unwrap_or(now.elapsed + election_timeout));
    }

    pub(crate) fn agreed_time(&self, now: Now) -> Option<u64> {
        self.agreed.map(|agreed| agreed.at(now))
    }

    /// The agreed time, or this member's own if there has been no agreement.
    pub(crate) fn time(&self, now: Now) -> u64 {
        self.agreed_time(now).filter(|_| Rule::SuspensionUsesClusterClock.holds()).unwrap_or(now.wall)
    }

    /// The time for the queries of a shard. The agreed time stands in while no leader reports one, as just after an election.
    /// Returns `None` only while the other members may still supply one of the two.
    pub(crate) fn query_time(&self, shard: u16, reports: &MemberReports, now: Now) -> Option<u64> {
        let leader = reports.leader(shard).filter(|_| Rule::QueryUsesLeadersClock.holds());
        let stamp = leader.and_then(|(member, leader)| Some(reports.continued(member, leader.next_stamp?)));
        let are_reports_overdue = self.reports_due_at.is_some_and(|at| at <= now.elapsed);
        stamp.or_else(|| self.agreed_time(now)).or_else(|| are_reports_overdue.then_some(now.wall))
    }

    pub(crate) const fn hears_clock_ahead(&self) -> bool {
        self.hears_clock_ahead
    }

    pub(crate) fn wrong_members(&self) -> &[MemberId] {
        &self.wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::{members, reports};
    use crate::wire::report::MemberReport;

    const HOUR: u64 = 3_600_000_000;

    fn report(hours: u64) -> MemberReport {
        MemberReport { clock: Some(hours * HOUR), ..MemberReport::default() }
    }

    #[test]
    fn a_member_with_a_wrong_clock_keeps_the_majority_s_time_while_another_member_is_down() {
        let mut clock = ClusterClock::default();
        let now = Now { elapsed: Duration::ZERO, wall: 2 * HOUR };
        clock.review(&reports([report(2), report(10), report(10)]), &members(3), now);
        assert_eq!((clock.time(now), clock.wrong_members()), (10 * HOUR, &[MemberId(1)][..]));

        let later = Now { elapsed: Duration::from_micros(HOUR), wall: 3 * HOUR };
        clock.review(&reports([report(3), report(11)]), &members(3), later);
        assert_eq!((clock.time(later), clock.wrong_members()), (11 * HOUR, &[][..]));

        let mut restarted = ClusterClock::default();
        let remembering = MemberReport { agreed_time: Some(11 * HOUR), ..report(11) };
        restarted.review(&reports([report(3), remembering]), &members(3), later);
        assert_eq!(restarted.time(later), 11 * HOUR);
    }

    #[test]
    fn a_clock_that_seems_behind_is_wrong_only_if_its_member_hears_the_others_ahead() {
        let at = |hours: u64| Now { elapsed: Duration::ZERO, wall: hours * HOUR };
        let right = || MemberReport { hears_no_clock_ahead: true, ..report(10) };
        for (hours_at_third, wrong) in [(10, &[][..]), (9, &[MemberId(3)][..])] {
            let mut third = ClusterClock::default();
            third.review(
                &reports([right(), right(), report(hours_at_third)]),
                &members(3),
                at(hours_at_third),
            );
            let behind = MemberReport { hears_no_clock_ahead: !third.hears_clock_ahead(), ..report(9) };

            let mut first = ClusterClock::default();
            first.review(&reports([right(), right(), behind]), &members(3), at(10));
            assert_eq!(first.wrong_members(), wrong);
        }
    }

    #[test]
    fn queries_wait_for_reports_until_an_election_timeout_after_the_root_leader_is_known() {
        let alone = reports([report(1)]);
        let mut clock = ClusterClock::default();
        let mut time_at = |seconds, has_leader| {
            let now = Now { elapsed: Duration::from_secs(seconds), wall: HOUR };
            clock.note_root_leader(has_leader, Duration::from_secs(2), now);
            clock.query_time(0, &alone, now)
        };
        assert_eq!([time_at(0, false), time_at(9, false), time_at(10, true), time_at(11, true)], [None; 4]);
        assert_eq!(time_at(12, true), Some(HOUR));
    }
}
