//! Measures how long members have been silent or [failing](super::impaired_members::failing), because the planner has no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::Config;
use crate::rules::Rule;
use crate::shards::control::planner::suggests_partition;
use crate::shards::table::Table;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

/// A replica move is cancelled when its target has been silent for this many election timeouts, or for
/// `replace_after` if that is less.
const TARGET_ELECTIONS_MAX: u32 = 10;

#[derive(Default)]
pub(crate) struct SilenceTracker {
    members: BTreeMap<MemberId, LastSigns>,
    /// When a partition was last suspected. This member may have been the one that was cut off, so
    /// `replace_after` counts from then.
    last_partition: Duration,
}

/// For a member that was never heard, both times are when this member learned of it.
#[derive(Clone, Copy)]
struct LastSigns {
    heard: Duration,
    /// When the member was last heard, and not failing.
    worked: Duration,
}

/// The members whose time is up, for the fields of the same names in a [`Situation`](crate::shards::control::planner::Situation).
pub(crate) struct Timeouts {
    pub(crate) silent: Vec<MemberId>,
    pub(crate) overdue: Vec<MemberId>,
}

impl SilenceTracker {
    /// The coordinator calls this at each tick.
    pub(crate) fn review(
        &mut self,
        config: &Config,
        table: &Table,
        root: &Membership,
        reports: &MemberReports,
        failing: &BTreeSet<MemberId>,
        now: Duration,
    ) -> Timeouts {
        self.track_members(table, root, reports, failing, now);

        let target_timeout = config.replace_after.min(config.election_timeout * TARGET_ELECTIONS_MAX);
        let mut timeouts = Timeouts { silent: Vec::new(), overdue: Vec::new() };
        for (&member, &LastSigns { heard, worked }) in &self.members {
            if now - heard >= target_timeout {
                timeouts.silent.push(member);
            }
            if now - worked.max(self.last_partition) >= config.replace_after {
                timeouts.overdue.push(member);
            }
        }
        timeouts
    }

    fn track_members(
        &mut self,
        table: &Table,
        root: &Membership,
        reports: &MemberReports,
        failing: &BTreeSet<MemberId>,
        now: Duration,
    ) {
        self.members.retain(|member, _| root.has_member(*member));
        for member in root.member_ids() {
            let last = self.members.entry(member).or_insert(LastSigns { heard: now, worked: now });
            if reports.hears(member) {
                last.heard = now;
            }
            if reports.hears(member) && !failing.contains(&member) {
                last.worked = now;
            }
        }
        let unheard = table.members.iter().filter(|id| !reports.hears(**id) && !table.absent.contains(id));
        if suggests_partition(unheard.count(), table.members.len()) && Rule::PartitionMovesNothing.holds() {
            self.last_partition = now;
        }
    }
}
