//! The last report of each member, and the leaders that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::Config;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::shards::table::{Placed, Table};
use crate::wire::ids::MemberId;
use crate::wire::relay::Route;
use crate::wire::report::{FailedReplica, LeaderReport, MemberReport};

/// A member repeats an unchanged report after this many ticks.
pub(super) const REPORT_TICKS: u32 = 3;

/// The last report of each member, with its time of arrival. The coordinator drops the reports of former members.
pub(crate) type LastReports = BTreeMap<MemberId, (Duration, Arc<MemberReport>)>;

/// What this member knows about all members at one time.
#[derive(Default)]
pub(crate) struct MemberReports {
    /// The reports that have arrived within an election timeout, including this member's own. Their senders count as heard.
    heard: BTreeMap<MemberId, Arc<MemberReport>>,
    /// The time since each of these reports arrived.
    ages: BTreeMap<MemberId, Duration>,
    /// The heard members whose next report is overdue.
    late: Vec<MemberId>,
    /// The members that this member does not hear, and that another one does.
    heard_by_others: BTreeSet<MemberId>,
    /// For each shard, the leader with the highest term.
    leaders: Vec<Option<LeaderLocation>>,
}

/// Where `heard` has the report of a shard's leader.
#[derive(Clone, Copy)]
struct LeaderLocation {
    member: MemberId,
    /// The index in [`MemberReport::led`].
    index: usize,
}

/// The cause of one of these failures. A report has the causes of only a few.
pub(crate) fn common_cause<'a>(failed: impl Iterator<Item = &'a FailedReplica>) -> Option<&'a str> {
    let cause = failed.map(|it| &it.cause).max_by_key(|cause| !cause.is_empty())?;
    Some(if cause.is_empty() { "the logs of their members have the cause" } else { cause })
}

impl MemberReports {
    pub(crate) fn new(config: &Config, last: &LastReports, now: Duration) -> Self {
        let mut reports = Self { leaders: vec![None; config.shards.into()], ..Self::default() };
        for (&member, (arrival, report)) in last {
            let is_older_than = |ticks: u32| now > *arrival + config.tick() * ticks;
            if is_older_than(ELECTION_TICKS as u32) {
                continue;
            }
            reports.heard.insert(member, Arc::clone(report));
            reports.ages.insert(member, now.saturating_sub(*arrival));
            if is_older_than(REPORT_TICKS + RECENT_TICKS as u32) {
                reports.late.push(member);
            }
            for (index, leader) in report.led.iter().enumerate() {
                if leader.shard < config.shards.into()
                    && reports.leader_report(leader.shard as u16).is_none_or(|known| known.term < leader.term)
                {
                    reports.leaders[leader.shard as usize] = Some(LeaderLocation { member, index });
                }
            }
        }
        let listed = reports.heard.values().flat_map(|report| &report.heard);
        reports.heard_by_others =
            listed.copied().map(MemberId).filter(|member| !reports.heard.contains_key(member)).collect();
        reports
    }

    /// The member that leads a shard, and its report on that shard.
    pub(crate) fn leader(&self, shard: u16) -> Option<(MemberId, &LeaderReport)> {
        let LeaderLocation { member, index } = (*self.leaders.get(usize::from(shard))?)?;
        Some((member, &self.heard[&member].led[index]))
    }

    pub(crate) fn leader_report(&self, shard: u16) -> Option<&LeaderReport> {
        self.leader(shard).map(|(_, leader)| leader)
    }

    pub(crate) fn has_leader(&self, shard: u16) -> bool {
        self.leader(shard).is_some()
    }

    pub(crate) fn route(&self, shard: u16) -> Option<Route> {
        self.leader(shard).map(|(member, leader)| Route::new(leader.term, member))
    }

    /// The report of this replica's failure, if its member is heard.
    pub(crate) fn failure_of(&self, shard: u16, replica: Placed) -> Option<&FailedReplica> {
        self.of(replica.home)?.failure(shard).filter(|failed| failed.replica_id() == replica.id)
    }

    /// Returns the cause if the shard has no leader, and its replicas that have not failed are no majority.
    pub(crate) fn failure_of_majority(&self, shard: u16, table: &Table) -> Option<String> {
        let row = table.row(shard).filter(|_| !self.has_leader(shard))?;
        let voters = row.replicas.iter().filter(|it| row.has_joined(it.id));
        let failed = Vec::from_iter(voters.clone().filter_map(|it| self.failure_of(shard, *it)));
        let cause = common_cause(failed.iter().copied())?;
        let count = voters.count();
        (2 * failed.len() >= count).then(|| format!("at {} of its {count} members: {cause}", failed.len()))
    }

    /// True if a report of this member has arrived within an election timeout.
    pub(crate) fn hears(&self, member: MemberId) -> bool {
        self.heard.contains_key(&member)
    }

    /// True if only other members hear this one.
    pub(crate) fn is_heard_by_other(&self, member: MemberId) -> bool {
        self.heard_by_others.contains(&member)
    }

    /// True if this member does not hear some member that another one hears.
    pub(crate) fn misses_running_member(&self) -> bool {
        !self.heard_by_others.is_empty()
    }

    /// What a clock shows now that has shown `time` in the report of a heard member. Both are in microseconds.
    pub(super) fn continued(&self, member: MemberId, time: u64) -> u64 {
        time.saturating_add(self.ages[&member].as_micros() as u64)
    }

    /// The report of a member, if that member is heard.
    pub(crate) fn of(&self, member: MemberId) -> Option<&MemberReport> {
        self.heard.get(&member).map(Arc::as_ref)
    }

    /// The heard members and their reports, in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (MemberId, &MemberReport)> {
        self.heard.iter().map(|(member, report)| (*member, report.as_ref()))
    }

    /// True if the report of a member is recent enough to vouch for the health of the shards that it leads.
    pub(super) fn is_fresh(&self, member: MemberId) -> bool {
        self.hears(member) && !self.late.contains(&member)
    }
}
