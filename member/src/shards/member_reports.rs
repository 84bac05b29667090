//! The last report of each member, and the leaders that follow from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::Config;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::wire::relay::Route;
use crate::wire::report::{LeaderReport, MemberReport};

/// A member repeats an unchanged report after so many ticks.
pub(super) const REPORT_TICKS: u32 = 3;

/// Each with its time of arrival. The coordinator drops those of former members.
pub(super) type LastReports = BTreeMap<u64, (Duration, Arc<MemberReport>)>;

/// What one member knows of all others at one time.
#[derive(Default)]
pub(crate) struct MemberReports {
    /// The members that were heard within an election timeout, with this one.
    pub(super) heard: BTreeMap<u64, Arc<MemberReport>>,
    /// Those whose next report is overdue.
    late: Vec<u64>,
    /// For each shard the leader with the highest term: its member, and the place in that member's report.
    leaders: Vec<Option<(u64, usize)>>,
}

impl MemberReports {
    pub(super) fn new(config: &Config, last: &LastReports, now: Duration) -> Self {
        let is_within = |time: &Duration, ticks| now <= *time + config.tick() * ticks;
        let mut reports = Self { leaders: vec![None; config.shards.into()], ..Self::default() };
        for (member, (time, report)) in last.iter().filter(|(_, it)| is_within(&it.0, ELECTION_TICKS as u32))
        {
            reports.heard.insert(*member, Arc::clone(report));
            reports.late.extend((!is_within(time, REPORT_TICKS + RECENT_TICKS as u32)).then_some(*member));
            for (at, led) in report.led.iter().enumerate().filter(|(_, it)| it.shard < config.shards.into()) {
                if reports.led(led.shard as u16).is_none_or(|(_, known)| known.term < led.term) {
                    reports.leaders[led.shard as usize] = Some((*member, at));
                }
            }
        }
        reports
    }

    /// The member that leads a shard, and what it says.
    pub(crate) fn led(&self, shard: u16) -> Option<(u64, &LeaderReport)> {
        let (member, at) = (*self.leaders.get(usize::from(shard))?)?;
        Some((member, &self.heard[&member].led[at]))
    }

    pub(super) fn route(&self, shard: u16) -> Option<Route> {
        self.led(shard).map(|(member, led)| Route { term: led.term, member })
    }

    pub(super) fn hears(&self, member: u64) -> bool {
        self.heard.contains_key(&member)
    }

    /// True if the report of a member still vouches for the health of its shards.
    pub(super) fn is_fresh(&self, member: u64) -> bool {
        self.hears(member) && !self.late.contains(&member)
    }
}
