//! Divides the memory and the disk of a process among its shards.
//!
//! A shard may use an equal part of each resource, or half of what the other shards leave free if that is more. So a single busy
//! shard gets half of the budget, the largest shards yield first when others grow, and all together never use twice the budget.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::disk_space::DiskSpace;
use crate::Config;
use crate::group::storage::resource_limits::{DiskTrouble, Footprint, ResourceLimits};
use crate::limits::limits;
use crate::rules::Rule;

/// The number of resources in a [`Footprint`].
const RESOURCES: usize = 4;

/// The budget of one process. All raft threads share it.
pub(crate) struct Budget {
    /// The limit of each resource for all shards together, in bytes.
    total: [u64; RESOURCES],
    shards: u64,
    /// The sum of all [`BudgetShare`]s.
    used: [AtomicU64; RESOURCES],
    /// How many more shards may take and send a snapshot for another member.
    free_permits: AtomicU64,
    permits_max: u64,
    /// With more bytes than this in the journal's queue, the disk counts as slow.
    queued_bytes_max: u64,
    disk: DiskSpace,
}

/// What the budget has counted for one shard.
#[derive(Default)]
pub(crate) struct BudgetShare {
    used: [u64; RESOURCES],
    /// True if the shard may take and send a snapshot for another member.
    pub(crate) has_permit: bool,
}

const fn to_array(Footprint { unapplied, uncommitted, cached, logged }: Footprint) -> [u64; RESOURCES] {
    [unapplied, uncommitted, cached, logged]
}

impl Budget {
    pub(crate) fn new(config: &Config, volume_bytes: u64) -> Self {
        let total = ResourceLimits::whole(config.log_bytes, volume_bytes).bytes;
        Self {
            total: to_array(total),
            shards: config.shards.into(),
            used: Default::default(),
            free_permits: limits().snapshot_permits.into(),
            permits_max: limits().snapshot_permits,
            queued_bytes_max: total.unapplied / 2,
            disk: DiskSpace::new(config, volume_bytes),
        }
    }

    /// Records what a shard uses now, and returns what it may use.
    pub(crate) fn renew(
        &self,
        share: &mut BudgetShare,
        used: Footprint,
        needs_permit: bool,
    ) -> ResourceLimits {
        let used = to_array(used);
        let mut allowed = [0; RESOURCES];
        for (resource, limit) in allowed.iter_mut().enumerate() {
            *limit = self.renew_resource(resource, share.used[resource], used[resource]);
        }
        share.used = used;
        self.renew_permit(share, needs_permit);
        let [unapplied, uncommitted, cached, logged] = allowed;
        ResourceLimits {
            bytes: Footprint { unapplied, uncommitted, cached, logged },
            disk: self.disk_trouble(),
            may_send_snapshots: share.has_permit || !Rule::SnapshotsAreRationed.holds(),
        }
    }

    /// Changes a shard's use of one resource from `former` to `current` bytes, and returns the shard's limit.
    fn renew_resource(&self, resource: usize, former: u64, current: u64) -> u64 {
        let sum = &self.used[resource];
        // The wrapped difference subtracts if the use has fallen.
        let former_sum = if current == former {
            sum.load(Relaxed)
        } else {
            sum.fetch_add(current.wrapping_sub(former), Relaxed)
        };
        assert!(former_sum >= former, "a shard's share is larger than the sum of all shares");
        let total = self.total[resource];
        let left_by_others = total.saturating_sub(former_sum - former);
        let limit = (left_by_others / 2).max(total.div_ceil(self.shards));
        if Rule::BudgetIsShared.holds() { limit } else { total }
    }

    fn renew_permit(&self, share: &mut BudgetShare, needs_permit: bool) {
        if needs_permit && !share.has_permit {
            share.has_permit =
                self.free_permits.try_update(Relaxed, Relaxed, |free| free.checked_sub(1)).is_ok();
        } else if !needs_permit && share.has_permit {
            let formerly_free = self.free_permits.fetch_add(1, Relaxed);
            assert!(formerly_free < self.permits_max, "a snapshot permit is returned twice");
            share.has_permit = false;
        }
    }

    pub(crate) const fn disk(&self) -> &DiskSpace {
        &self.disk
    }

    fn disk_trouble(&self) -> Option<DiskTrouble> {
        if self.disk.queued_bytes() > self.queued_bytes_max {
            Some(DiskTrouble::Slow)
        } else if self.disk.is_exhausted() {
            Some(DiskTrouble::Exhausted)
        } else {
            self.disk.is_full().then_some(DiskTrouble::Full)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_that_take_all_they_may_stay_below_twice_the_budget_and_none_gets_nothing() {
        let config = Config { shards: 100, ..Config::new("a", "", [""]) };
        let budget = Budget::new(&config, 1 << 40);
        let mut total = 0;
        for shard in 0..100 {
            let mut share = BudgetShare::default();
            let unapplied = budget.renew(&mut share, Footprint::default(), false).bytes.unapplied;
            assert!(unapplied >= if shard == 0 { config.log_bytes } else { config.log_bytes / 50 });
            budget.renew(&mut share, Footprint { unapplied, ..Footprint::default() }, false);
            total += unapplied;
        }
        assert!(total < 4 * config.log_bytes);
    }

    #[test]
    fn a_shard_gets_a_snapshot_permit_only_while_one_is_free() {
        let budget = Budget::new(&Config { shards: 100, ..Config::new("a", "", [""]) }, 1 << 40);
        let renew = |share: &mut BudgetShare, needs| {
            budget.renew(share, Footprint::default(), needs).may_send_snapshots
        };
        let mut holders = Vec::from_iter((0..budget.permits_max).map(|_| BudgetShare::default()));
        for share in &mut holders {
            assert!(renew(share, true));
        }
        let mut late = BudgetShare::default();
        assert!(!renew(&mut late, true));
        assert!(!renew(&mut holders[0], false));
        assert!(renew(&mut late, true));
    }
}
