//! Measures how long members have been silent and how long replica moves have taken, because the planner has no memory.

use std::collections::BTreeMap;
use std::time::Duration;

use super::member_reports::MemberReports;
use super::planner::suggests_partition;
use super::table::Table;
use crate::Config;
use crate::rules::Rule;
use crate::wire::membership::Membership;

/// A replica move is cancelled when its target has been silent for this many election timeouts, or for
/// `replace_after` if that is less.
const TARGET_ELECTIONS_MAX: u32 = 10;

/// A replica move is cancelled after this many election timeouts, plus `TRANSFER_FACTOR` times its snapshot's transfer time.
const MOVE_ELECTIONS_MAX: u32 = 300;
const TRANSFER_FACTOR: u64 = 20;

#[derive(Default)]
pub(super) struct SilenceTracker {
    /// When each member was last heard. For a member that was never heard, when this member learned of it.
    last_heard: BTreeMap<u64, Duration>,
    /// When a partition was last suspected. This member may have been the one that was cut off, so
    /// `replace_after` counts from then.
    last_partition: Duration,
    /// When each replica move was first seen.
    move_starts: BTreeMap<MoveId, Duration>,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct MoveId {
    shard: u16,
    new_replica: u64,
}

/// The members and moves whose time is up, for the fields of the same names in a [`Situation`](super::planner::Situation).
pub(super) struct Timeouts {
    pub(super) silent: Vec<u64>,
    pub(super) overdue: Vec<u64>,
    pub(super) stalled: Vec<u16>,
}

impl SilenceTracker {
    /// The coordinator calls this at each tick.
    pub(super) fn review(
        &mut self,
        config: &Config,
        table: &Table,
        root: &Membership,
        reports: &MemberReports,
        now: Duration,
    ) -> Timeouts {
        self.track_members(table, root, reports, now);
        self.track_moves(table, now);

        let target_timeout = config.replace_after.min(config.election_timeout * TARGET_ELECTIONS_MAX);
        let mut timeouts = Timeouts { silent: Vec::new(), overdue: Vec::new(), stalled: Vec::new() };
        for (&member, &heard) in &self.last_heard {
            if now - heard >= target_timeout {
                timeouts.silent.push(member);
            }
            if now - heard.max(self.last_partition) >= config.replace_after {
                timeouts.overdue.push(member);
            }
        }
        for (&MoveId { shard, .. }, &start) in &self.move_starts {
            let state_bytes = reports.leader_report(shard).map_or(0, |leader| leader.bytes);
            if now - start >= move_timeout(config, state_bytes) {
                timeouts.stalled.push(shard);
            }
        }
        timeouts
    }

    fn track_members(&mut self, table: &Table, root: &Membership, reports: &MemberReports, now: Duration) {
        self.last_heard.retain(|member, _| root.members.contains_key(member));
        for &member in root.members.keys() {
            let last_heard = self.last_heard.entry(member).or_insert(now);
            if reports.hears(member) {
                *last_heard = now;
            }
        }
        let unheard = table.members.iter().filter(|id| !reports.hears(**id) && !table.absent.contains(id));
        if suggests_partition(unheard.count(), table.members.len()) && Rule::PartitionMovesNothing.holds() {
            self.last_partition = now;
        }
    }

    fn track_moves(&mut self, table: &Table, now: Duration) {
        let mut move_starts = BTreeMap::new();
        for (row, shard) in table.shards.iter().zip(0..) {
            if let Some(joining) = row.joining {
                let id = MoveId { shard, new_replica: joining.id };
                move_starts.insert(id, self.move_starts.get(&id).copied().unwrap_or(now));
            }
        }
        self.move_starts = move_starts;
    }
}

/// The longest time that a replica move may take. The transfer time assumes the full bandwidth limit.
fn move_timeout(config: &Config, state_bytes: u64) -> Duration {
    let transfer_seconds = state_bytes.saturating_mul(TRANSFER_FACTOR) / config.move_bytes_per_second;
    config.election_timeout * MOVE_ELECTIONS_MAX + Duration::from_secs(transfer_seconds)
}
