//! How long the other members have been silent, and how long the moves have taken.

use std::collections::BTreeMap;
use std::time::Duration;

use super::member_reports::MemberReports;
use super::planner::are_many;
use super::table::Table;
use crate::Config;
use crate::rules::Rule;
use crate::wire::membership::Membership;

/// A move is given up when its target has been silent for so many election timeouts.
const TARGET_ELECTIONS_MAX: u32 = 10;

/// So is one that has taken so many, and so many times as long as its snapshot takes at the limit of the bandwidth.
const MOVE_ELECTIONS_MAX: u32 = 300;
const TRANSFER_FACTOR: u64 = 20;

#[derive(Default)]
pub(super) struct Silence {
    /// When each member was last heard, or first known.
    heard: BTreeMap<u64, Duration>,
    /// When many were last silent. This member may have been the one that was cut off, so it counts from there.
    partitioned: Duration,
    /// When each move was first seen, by shard and new replica.
    moves: BTreeMap<(u16, u64), Duration>,
}

/// As in a [`Situation`](super::planner::Situation).
#[derive(Default)]
pub(super) struct Overdue {
    pub(super) silent: Vec<u64>,
    pub(super) members: Vec<u64>,
    pub(super) moves: Vec<u16>,
}

impl Silence {
    pub(super) fn review(
        &mut self,
        config: &Config,
        table: &Table,
        root: &Membership,
        reports: &MemberReports,
        now: Duration,
    ) -> Overdue {
        let last_heard =
            |id: &u64| (*id, self.heard.get(id).copied().filter(|_| !reports.hears(*id)).unwrap_or(now));
        self.heard = root.members.keys().map(last_heard).collect();
        let unheard = table.members.iter().filter(|id| !reports.hears(**id) && !table.absent.contains(id));
        if are_many(unheard.count(), table.members.len()) && Rule::PartitionMovesNothing.holds() {
            self.partitioned = now;
        }
        let moves = table.shards.iter().zip(0..).filter_map(|(row, shard)| Some((shard, row.joining?.id)));
        self.moves = moves.map(|key| (key, self.moves.get(&key).copied().unwrap_or(now))).collect();

        let silent_for = |time, since: Duration| {
            Vec::from_iter(
                self.heard.iter().filter(|(_, heard)| now - since.max(**heard) >= time).map(|(id, _)| *id),
            )
        };
        let patience = |shard| {
            let bytes = reports.led(shard).map_or(0, |(_, led)| led.bytes);
            let transfer =
                Duration::from_secs(bytes.saturating_mul(TRANSFER_FACTOR) / config.move_bytes_per_second);
            config.election_timeout * MOVE_ELECTIONS_MAX + transfer
        };
        let stalled = self.moves.iter().filter(|((shard, _), began)| now - **began >= patience(*shard));
        Overdue {
            silent: silent_for(
                config.replace_after.min(config.election_timeout * TARGET_ELECTIONS_MAX),
                Duration::ZERO,
            ),
            members: silent_for(config.replace_after, self.partitioned),
            moves: stalled.map(|((shard, _), _)| *shard).collect(),
        }
    }
}
