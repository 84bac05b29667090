//! Divides the memory and the disk of a process among its shards.
//!
//! A shard may use an equal part, or half of what the others leave free if that is more. So a single busy shard gets half of all,
//! the largest shards yield first when others grow, and together they never keep twice the budget.

use std::array;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::Config;
use crate::disk::reserve;
use crate::group::resource_limits::{DiskTrouble, Footprint, ResourceLimits};
use crate::limits::limits;
use crate::rules::Rule;

/// The raft threads share it.
pub(crate) struct Budget {
    whole: [u64; 4],
    shards: u64,
    used: [AtomicU64; 4],
    /// How many more shards may take and send a snapshot for another member.
    permits: AtomicU64,
    /// The bytes of the records that have left the shards, and that the thread of the own logs has not seen yet.
    unfiled: AtomicU64,
    unfiled_max: u64,
    /// Of the volume, without the room for the backlogs.
    pub(super) free_bytes: AtomicU64,
    /// What a snapshot leaves free.
    reserve: u64,
}

/// What the budget has counted for one shard.
#[derive(Default)]
pub(super) struct Share {
    used: [u64; 4],
    pub(super) has_permit: bool,
}

const fn to_array(Footprint { unapplied, uncommitted, cached, logged }: Footprint) -> [u64; 4] {
    [unapplied, uncommitted, cached, logged]
}

impl Budget {
    pub(super) fn new(config: &Config, volume_bytes: u64) -> Self {
        let whole = ResourceLimits::whole(config.log_bytes, volume_bytes).bytes;
        Self {
            whole: to_array(whole),
            shards: config.shards.into(),
            used: Default::default(),
            permits: limits().snapshot_permits.into(),
            unfiled: 0.into(),
            unfiled_max: whole.unapplied / 2,
            free_bytes: u64::MAX.into(),
            reserve: reserve(config.log_bytes, volume_bytes),
        }
    }

    /// Notes what a shard uses now, and returns what it may use.
    pub(super) fn renew(&self, share: &mut Share, used: Footprint, needs_permit: bool) -> ResourceLimits {
        let used = to_array(used);
        let [unapplied, uncommitted, cached, logged] = array::from_fn(|at| {
            let (whole, total, former) = (self.whole[at], &self.used[at], share.used[at]);
            let before = if used[at] == former {
                total.load(Relaxed)
            } else {
                total.fetch_add(used[at].wrapping_sub(former), Relaxed)
            };
            let limit = (whole.saturating_sub(before - former) / 2).max(whole.div_ceil(self.shards));
            if Rule::BudgetIsShared.holds() { limit } else { whole }
        });
        share.used = used;
        share.has_permit = match (share.has_permit, needs_permit) {
            (false, true) => self.permits.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok(),
            (true, false) => {
                self.permits.fetch_add(1, Relaxed);
                false
            }
            (has_permit, _) => has_permit,
        };
        ResourceLimits {
            bytes: Footprint { unapplied, uncommitted, cached, logged },
            disk: match self.unfiled.load(Relaxed) > self.unfiled_max {
                true => Some(DiskTrouble::Slow),
                false => self.is_disk_full().then_some(DiskTrouble::Full),
            },
            may_send_snapshots: share.has_permit || !Rule::SnapshotsAreRationed.holds(),
        }
    }

    /// True if the shards must take no entries. Each record on its way needs room in the journal, and in a backlog.
    pub(super) fn is_disk_full(&self) -> bool {
        // The journal grows by so many zeros at a time.
        let bytes_min = self.reserve / 2 + limits().growth_bytes;
        self.free_bytes.load(Relaxed) < bytes_min + 2 * self.unfiled.load(Relaxed)
    }

    pub(super) fn snapshot_room(&self) -> u64 {
        if self.is_disk_full() { 0 } else { self.free_bytes.load(Relaxed).saturating_sub(self.reserve) }
    }

    pub(super) fn note_unfiled(&self, bytes: u64) {
        self.unfiled.fetch_add(bytes, Relaxed);
    }

    pub(super) fn note_filed(&self, bytes: u64) {
        self.unfiled.fetch_sub(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_that_take_all_they_may_stay_below_twice_the_budget_and_none_gets_nothing() {
        let config = Config { shards: 100, ..Config::new("a", "", [""]) };
        let (budget, mut total) = (Budget::new(&config, 1 << 40), 0);
        for shard in 0..100 {
            let mut share = Share::default();
            let unapplied = budget.renew(&mut share, Footprint::default(), false).bytes.unapplied;
            assert!(unapplied >= if shard == 0 { config.log_bytes } else { config.log_bytes / 50 });
            budget.renew(&mut share, Footprint { unapplied, ..Footprint::default() }, false);
            total += unapplied;
        }
        assert!(total < 4 * config.log_bytes);
    }
}
