//! Finds the members that run, and that keep shards under-replicated for long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::shards::table::Table;
use crate::wire::ids::MemberId;

/// A member is named when it has lagged for this many ticks more than it has kept up.
const LAGGING_TICKS: u32 = 30 * ELECTION_TICKS as u32;

/// A member that has kept up for this many ticks in a row begins again.
const RECOVERED_TICKS: u32 = 2 * ELECTION_TICKS as u32;

#[derive(Default)]
pub(crate) struct LaggingMembers {
    lags: BTreeMap<MemberId, Lag>,
    next_review: Duration,
}

#[derive(Default)]
struct Lag {
    ticks: u32,
    kept_up_ticks: u32,
    is_named: bool,
}

impl LaggingMembers {
    /// The coordinator calls this at each tick and after each new table, with the result of [`with_lagging_voters`].
    pub(crate) fn review(
        &mut self,
        lagging: &BTreeSet<MemberId>,
        reports: &MemberReports,
        tick: Duration,
        now: Duration,
    ) {
        if now < self.next_review {
            return;
        }
        self.next_review = now + tick * 9 / 10;
        for member in lagging {
            self.lags.entry(*member).or_default();
        }
        for (member, lag) in &mut self.lags {
            if lagging.contains(member) {
                lag.ticks = lag.ticks.saturating_add(1);
                lag.kept_up_ticks = 0;
            } else {
                lag.ticks = lag.ticks.saturating_sub(1);
                lag.kept_up_ticks += 1;
            }
            lag.is_named |= lag.ticks >= LAGGING_TICKS && Rule::LaggingMemberIsNamed.holds();
        }
        self.lags.retain(|member, lag| reports.hears(*member) && lag.kept_up_ticks < RECOVERED_TICKS);
    }

    pub(super) fn contains(&self, member: MemberId) -> bool {
        self.lags.get(&member).is_some_and(|lag| lag.is_named)
    }
}

/// The members with a voter that lags behind a majority of its shard. A write that hangs at all replicas is the fault of no member.
pub(crate) fn with_lagging_voters(table: &Table, reports: &MemberReports) -> BTreeSet<MemberId> {
    let mut members = BTreeSet::new();
    for (row, shard) in table.shards.iter().zip(0..) {
        let Some(leader) = reports.leader_report(shard).filter(|it| it.has_majority()) else { continue };
        let lagging = row.replicas.iter().filter(|it| leader.has_voter(it.id) && !leader.is_ready(it.id));
        members.extend(lagging.map(|replica| replica.home));
    }
    members
}
