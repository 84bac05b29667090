//! Moves replicas away from a disk that is [filling](crate::shards::storage::disk_space), until it no longer is.
//!
//! Like a removal, this goes on during a suspension or a partition, because no member's return would make it needless.

use std::cmp::Reverse;

use super::hosts::tie_breaker;
use super::spread::{Planner, Room};
use crate::rules::Rule;
use crate::shards::table::{Joining, Placed, Row};
use crate::wire::ids::MemberId;

/// The most replicas that leave a filling disk at a time. The space of each one shows only when it is deleted.
const LEAVING_MAX: usize = 2;

impl Planner<'_> {
    pub(super) fn evacuate(&mut self, rows: &mut [Row]) {
        for from in 0..self.hosts.all.len() {
            let member = self.hosts.all[from].id;
            let Some(report) = self.situation.reports.of(member) else { continue };
            if report.is_disk_filling && Rule::FillingDiskIsEvacuated.holds() {
                let is_leaving = |row: &&Row| row.is_at(member) && row.staying().all(|it| it.home != member);
                let leaving = rows.iter().filter(is_leaving).count() + report.lingering.len();
                self.move_away(member, LEAVING_MAX.saturating_sub(leaving), rows);
            }
        }
    }

    /// Begins up to `count` moves. The shards that accept no writes come first, and then the largest.
    fn move_away(&mut self, member: MemberId, count: usize, rows: &mut [Row]) {
        let mut replicas = Vec::new();
        for (row, shard) in rows.iter().zip(0..) {
            if let Some(leader) = self.situation.reports.leader_report(shard)
                && let Some(replica) = row.staying().find(|replica| replica.home == member)
            {
                replicas.push((Reverse((leader.is_full, leader.bytes)), shard, *replica));
            }
        }
        replicas.sort_by_key(|(urgency, ..)| *urgency);

        let mut begun = 0;
        for (_, shard, replica) in replicas {
            let row = &mut rows[usize::from(shard)];
            if begun < count
                && self.may_begin_move(row, shard)
                && let Some(to) = self.roomy_host(row, shard, replica)
            {
                self.begin_move(row, shard, Some(replica), to);
                row.joining = row.joining.map(|joining| Joining { is_evacuation: true, ..joining });
                begun += 1;
            }
        }
    }

    /// The host that is furthest below its quota, of those that could get this replica now.
    fn roomy_host(&self, row: &Row, shard: u16, replica: Placed) -> Option<usize> {
        let is_able = |at: &usize| {
            self.hosts.fits(*at, row, Some(replica.id))
                && self.can_take(*at, shard, Room::Spare)
                && self.is_below_move_limits(*at, shard)
        };
        let rank = |at: &usize| {
            let host = &self.hosts.all[*at];
            (!self.is_avoided(*at), host.deficit(), tie_breaker(shard, host.id))
        };
        (0..self.hosts.all.len()).filter(is_able).max_by_key(rank)
    }
}
