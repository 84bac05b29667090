//! Whether the replicas of this member are ready.
//!
//! A replica that is moving here does not count, and neither does one whose shard has no leader. Nor does one that has failed or
//! differs, beside others that serve: a bug in one shard would otherwise take all members out of service.
//!
//! A member that has lost its disk returns as a new member, without replicas. The shards that it had are then short of a replica, and
//! the stop of a second member would take their majorities. So after such a start the member waits for the repair.

use crate::group::health::readiness::{Readiness, Unready};
use crate::shards::control::context::Context;
use crate::shards::table::Row;

pub(crate) struct ReplicaReadiness {
    has_started_empty: bool,
    /// True until this member has had no repair to wait for. A later repair is due to another member.
    awaits_repairs: bool,
}

impl ReplicaReadiness {
    pub(crate) const fn new(has_started_empty: bool) -> Self {
        Self { has_started_empty, awaits_repairs: true }
    }

    /// Returns why the replicas are not ready.
    pub(crate) fn tick(&mut self, context: &Context<'_>) -> Option<Unready> {
        let Context { table, root, registry, own_id, now, .. } = *context;
        if table.shards.is_empty() {
            return Some(Unready::Behind);
        }
        let mut behind = if self.awaits_repairs { self.count_repairs(context) } else { 0 };
        self.awaits_repairs &= behind > 0 || root.readiness != Readiness::CaughtUp;

        let mut assigned = 0;
        let mut failed = 0;
        let mut different = 0;
        for (shard, row) in (0..).zip(&table.shards) {
            let placed = row.replicas.iter().find(|replica| replica.home == own_id);
            let Some(placed) = placed.filter(|_| row.joining_home() != Some(own_id)) else { continue };
            assigned += 1;
            let info = registry.replica(shard);
            match info.running().filter(|(id, _)| *id == placed.id) {
                None if info.has_failed() => failed += 1,
                Some((_, view)) if view.has_hung(now.elapsed) => return Some(Unready::Hung),
                Some((_, view)) if view.progress.checks.withholds_answers() => different += 1,
                Some((_, view)) if view.readiness == Readiness::Leaderless => {}
                Some((_, view)) if view.readiness == Readiness::CaughtUp && info.votes() => {}
                _ => behind += 1,
            }
        }
        if failed > 0 && failed == assigned {
            return Some(Unready::AllReplicasFailed);
        }
        if different > 0 && failed + different == assigned {
            return Some(Unready::Different);
        }
        (behind > 0).then_some(Unready::ReplicasBehind(behind))
    }

    /// Counts the spread shards that are short of a replica, and may lack that of this member.
    fn count_repairs(&self, Context { config, table, root, own_id, .. }: &Context<'_>) -> usize {
        let members = &root.membership.members;
        let replicas = usize::from(config.replicas);
        // In a small cluster each member must have every shard, also after a restart during its repair.
        if !self.has_started_empty && members.len() > replicas {
            return 0;
        }
        let is_short = |row: &&Row| {
            let homes = row.replicas.iter().map(|replica| replica.home);
            let mut homes =
                homes.filter(|home| root.membership.has_member(*home) && row.joining_home() != Some(*home));
            homes.clone().count() < replicas.min(members.len()) && !homes.any(|home| home == *own_id)
        };
        table.shards.iter().filter(is_short).count()
    }
}
