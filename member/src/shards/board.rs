//! What the threads of a process know about all its shards, and the health that follows from it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::budget::Budget;
use super::planner;
use super::table::{Row, Table};
use crate::Config;
use crate::error::lock;
use crate::group::placement::unremoved;
use crate::group::view::{ShardHealth, View};
use crate::limits::RECENT_TICKS;
use crate::wire::membership::Membership;

pub(crate) struct Board {
    shards: Vec<Mutex<Posted>>,
    pub(crate) budget: Budget,
    pub(crate) volume_bytes: u64,
    /// The size of the journal and the own logs, as their thread has last measured it.
    pub(crate) log_bytes: AtomicU64,
}

/// The replica of one shard.
#[derive(Default)]
pub(crate) struct Posted {
    /// All that it says is durable. `None` until the replica has started.
    pub(crate) view: Option<View>,
    pub(crate) has_failed: bool,
}

/// All shards at one time.
#[derive(Clone, Default)]
pub(crate) struct Survey {
    pub(crate) health: Arc<ShardHealth>,
    pub(crate) can_lose_voter: bool,
    /// The shards for which a start waits, because their replica here does not vote yet, or is the only voter of a larger cluster.
    pub(crate) joining: usize,
    /// It changes while these make progress.
    pub(crate) progress: u64,
    pub(crate) leaving: Vec<u64>,
    /// The largest snapshot of a shard.
    pub(crate) snapshot_bytes: u64,
    pub(crate) time: Duration,
}

impl Board {
    pub(crate) fn new(config: &Config, volume_bytes: u64) -> Self {
        Self {
            shards: (0..config.shards).map(|_| Mutex::default()).collect(),
            budget: Budget::new(config, volume_bytes),
            volume_bytes,
            log_bytes: 0.into(),
        }
    }

    pub(crate) const fn count(&self) -> u16 {
        self.shards.len() as u16
    }

    pub(crate) fn of(&self, shard: u16) -> MutexGuard<'_, Posted> {
        lock(&self.shards[usize::from(shard)])
    }

    /// False if the table lacks the shard, or its replica here does not run.
    pub(super) fn holds(&self, shard: u16, table: &Table, test: impl FnOnce(&View, &Row) -> bool) -> bool {
        let (posted, row) = (self.of(shard), table.shards.get(usize::from(shard)));
        posted.view.as_ref().zip(row).is_some_and(|(view, row)| !posted.has_failed && test(view, row))
    }

    /// For the member `own`, whose root group has the members `root`.
    pub(crate) fn survey(&self, own: u64, table: &Table, root: &Membership, now: Duration) -> Survey {
        let mut health = ShardHealth { count: self.count(), ..ShardHealth::default() };
        let can_lose_voter = planner::is_current(table, root) && table.leaving.is_empty();
        let mut survey =
            Survey { can_lose_voter, leaving: table.leaving.clone(), time: now, ..Survey::default() };
        let voters_min = root.voters().take(2).count();
        for shard in 0..self.count() {
            let posted = self.of(shard);
            let Some(view) = posted.view.as_ref().filter(|_| !posted.has_failed) else {
                if posted.has_failed { &mut health.failed } else { &mut health.leaderless }.push(shard);
                survey.joining += usize::from(!posted.has_failed);
                survey.can_lose_voter = false;
                continue;
            };
            let (membership, row) = (&view.membership, table.shards.get(usize::from(shard)));
            let is_placed = row.is_some_and(|row| {
                is_drained(membership, row) && row.replicas.iter().all(|it| membership.is_voter(it.id))
            });
            // Under load a voter may lag too much for a transfer, and still count for the majority.
            let (ready, can_lose_voter) =
                (ready_voters(view, now).count(), view.can_lose_voter && !view.is_late(now));
            let healthy = if can_lose_voter { ready.max(membership.voters().count() / 2 + 2) } else { ready };
            match healthy {
                0 => health.leaderless.push(shard),
                _ if !is_placed || healthy < membership.members.len() => health.under_replicated.push(shard),
                _ => {}
            }
            health.led += u16::from(view.role == raft::StateRole::Leader && !view.is_late(now));
            survey.can_lose_voter &= is_placed && can_lose_voter;
            survey.snapshot_bytes = view.snapshot_bytes.max(survey.snapshot_bytes);
            let votes = membership.members.values().any(|it| it.home == own && it.is_voter);
            if !(votes && membership.voters().count() >= voters_min || table.leaving.contains(&own)) {
                survey.joining += 1;
                survey.progress = survey.progress.wrapping_add(view.progress.unrestored_bytes());
            }
        }
        Survey { health: Arc::new(health), ..survey }
    }
}

impl Survey {
    /// Lets the view of the root group speak for the whole member.
    pub(crate) fn amend(&self, root: &mut View, board: &Board, now: Duration) {
        let is_recent = now <= self.time + root.tick * RECENT_TICKS as u32;
        root.can_lose_voter &= self.can_lose_voter && is_recent;
        root.shards = Some(Arc::clone(&self.health));
        root.log_bytes += board.log_bytes.load(Relaxed);
        root.snapshot_bytes = root.snapshot_bytes.max(self.snapshot_bytes);
        for id in &self.leaving {
            Arc::make_mut(&mut root.membership)
                .members
                .entry(*id)
                .and_modify(|member| member.is_leaving = true);
        }
    }
}

/// The leader, and the voters that respond to it and keep up.
pub(super) fn ready_voters(view: &View, now: Duration) -> impl Iterator<Item = u64> {
    let ready = if view.is_late(now) { 0 } else { view.ready_voters };
    view.membership.voters().zip(0..u64::BITS).filter(move |(_, at)| ready >> at & 1 == 1).map(|(id, _)| id)
}

/// True if the shard has removed all replicas that the table has dropped.
pub(super) fn is_drained(membership: &Membership, row: &Row) -> bool {
    unremoved(membership, row.next_id, |id| row.has(id)).next().is_none()
}
