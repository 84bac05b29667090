//! The health of all shards. With spread shards it follows from the reports of their leaders, and otherwise from the replicas here.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use super::context::Context;
use super::member_reports::MemberReports;
use super::planner::{self, Plan};
use super::registry::ReplicaRegistry;
use super::reporter::ready_voters;
use super::table::{Row, Table};
use crate::Config;
use crate::group::view::{ShardHealth, View};
use crate::limits::RECENT_TICKS;
use crate::wire::membership::{Membership, replica_context};

/// All shards at one time.
#[derive(Clone, Default)]
pub(crate) struct ClusterHealth {
    pub(crate) health: Arc<ShardHealth>,
    pub(crate) can_lose_voter: bool,
    pub(crate) reports: Arc<MemberReports>,
    /// Why there is no first table.
    pub(crate) unplaced: Option<String>,
    leaving: Vec<u64>,
    /// The largest state of a shard.
    snapshot_bytes: u64,
    time: Duration,
}

/// One shard with a leader.
struct Standing {
    voters: usize,
    ready: usize,
    /// It has the replicas that it should have.
    is_placed: bool,
    can_lose_voter: bool,
}

impl ClusterHealth {
    /// That of a member that has not started.
    pub(crate) fn blank(config: &Config) -> Self {
        Self {
            health: Arc::new(ShardHealth {
                leaderless: (0..config.shards).collect(),
                ..blank_health(config)
            }),
            ..Self::default()
        }
    }

    pub(super) fn new(context: &Context<'_>, plan: &Plan) -> Self {
        let Context { config, table, root, registry, reports, now, .. } = *context;
        let mut health =
            ShardHealth { is_disk_full: registry.budget().is_disk_full(), ..blank_health(config) };
        let mut cluster_health = Self {
            can_lose_voter: planner::is_current(table, &root.membership)
                && (config.is_spread() || table.leaving.is_empty()),
            reports: Arc::clone(reports),
            unplaced: plan.unplaced.clone(),
            leaving: table.leaving.clone(),
            time: now.elapsed,
            ..Self::default()
        };
        for shard in 0..registry.count() {
            let (info, row) = (registry.replica(shard), table.row(shard));
            let view = info.running().map(|(_, view)| view);
            health.failed.extend(info.has_failed().then_some(shard));
            let is_dropped = config.is_spread() && info.id().is_some_and(|id| table.has_dropped(shard, id));
            health.local.extend((info.votes() && !is_dropped).then_some(shard));
            health.led += u16::from(
                view.is_some_and(|it| it.role == raft::StateRole::Leader && !it.is_late(now.elapsed)),
            );
            cluster_health.snapshot_bytes = info.state_bytes().max(cluster_health.snapshot_bytes);
            let standing = match config.is_spread() {
                true => row.and_then(|row| reported(shard, row, context)),
                false => view.map(|view| seen(view, row, now.elapsed)),
            };
            let Some(Standing { voters, ready, is_placed, can_lose_voter }) =
                standing.filter(|it| it.ready > 0)
            else {
                health.leaderless.extend((config.is_spread() || !info.has_failed()).then_some(shard));
                cluster_health.can_lose_voter = false;
                continue;
            };
            // Under load a voter may lag too much for a transfer, and still count for the majority.
            let healthy = if can_lose_voter { ready.max(voters / 2 + 2) } else { ready };
            health.under_replicated.extend((!is_placed || healthy < voters).then_some(shard));
            cluster_health.can_lose_voter &= is_placed && can_lose_voter;
        }
        if config.is_spread() {
            health.moving =
                (0..).zip(&table.shards).filter(|(_, row)| row.is_moving()).map(|(shard, _)| shard).collect();
            (health.moves_left, health.obstacle) = (plan.moves_left.max(health.moving.len()), plan.obstacle);
            health.absent = table
                .absent
                .iter()
                .filter_map(|id| Some(root.membership.members.get(id)?.url.clone()))
                .collect();
            health.absent.sort();
            health.set_aside = registry.set_aside();
            let suspension = Some(table.suspended_until).filter(|until| now.wall < *until);
            health.suspended_until = suspension.map(|until| UNIX_EPOCH + Duration::from_micros(until));
        }
        Self { health: Arc::new(health), ..cluster_health }
    }

    /// Lets the view of the root group speak for the whole member.
    pub(crate) fn amend(&self, root: &mut View, registry: &ReplicaRegistry, now: Duration) {
        let is_recent = now <= self.time + root.tick * RECENT_TICKS as u32;
        root.can_lose_voter &= self.can_lose_voter && is_recent;
        root.shards = Some(Arc::clone(&self.health));
        root.health_time = self.time;
        root.shard_room = Some(registry.budget().snapshot_room());
        root.log_bytes += registry.log_bytes();
        root.snapshot_bytes = root.snapshot_bytes.max(self.snapshot_bytes);
        for id in &self.leaving {
            Arc::make_mut(&mut root.membership)
                .members
                .entry(*id)
                .and_modify(|member| member.is_leaving = true);
        }
    }

    /// The view of a shard that has no replica here. It has no indexes.
    pub(crate) fn view_from_afar(&self, shard: u16, table: &Table, tick: Duration) -> View {
        let (led, mut membership) = (self.reports.led(shard), Membership::default());
        let mut view =
            View { term: led.map_or(0, |(_, led)| led.term), time: self.time, tick, ..View::default() };
        let Some(row) = table.row(shard) else { return view };
        for replica in row.listed().filter(|it| led.is_none_or(|(_, led)| !led.removed.contains(&it.id))) {
            membership.add(replica.id, &replica_context(&table.url(replica.home), replica.home));
            if led.map_or_else(
                || row.joining.is_none_or(|it| it.id != replica.id),
                |(_, led)| led.voters.contains(&replica.id),
            ) {
                membership.promote(replica.id);
            }
            if let Some((_, led)) = led.filter(|(member, _)| *member == replica.home) {
                (view.leader, view.can_lose_voter) = (replica.id, led.can_lose_voter);
            }
        }
        View { membership: Arc::new(membership), ..view }
    }
}

fn blank_health(config: &Config) -> ShardHealth {
    let zone = config.zone.clone().filter(|_| config.is_spread());
    ShardHealth { count: config.shards, replicas: config.replicas, zone, ..ShardHealth::default() }
}

fn seen(view: &View, row: Option<&Row>, now: Duration) -> Standing {
    let membership = &view.membership;
    let is_whole = |row: &Row| membership.members.len() == row.replicas.len() && row.retired.is_empty();
    Standing {
        voters: membership.members.len(),
        ready: ready_voters(view, now).count(),
        is_placed: row
            .is_some_and(|row| is_whole(row) && row.replicas.iter().all(|it| membership.is_voter(it.id))),
        can_lose_voter: view.can_lose_voter && !view.is_late(now),
    }
}

fn reported(shard: u16, row: &Row, Context { config, table, reports, .. }: &Context<'_>) -> Option<Standing> {
    let (leader, led) = reports.led(shard)?;
    let is_heard = |id: &u64| row.listed().all(|it| it.id != *id || reports.hears(it.home));
    Some(Standing {
        voters: led.voters.len(),
        ready: led.ready.iter().filter(|id| is_heard(id)).count(),
        is_placed: led.voters.len() >= table.members.len().min(config.replicas.into()),
        can_lose_voter: led.can_lose_voter && reports.is_fresh(leader) && led.voters.iter().all(is_heard),
    })
}

/// What the start of the member `own` waits for: the number of replicas, and a value that changes while they make progress.
///
/// With every shard everywhere they must vote, and not be the only voter of a larger cluster. Spread ones must only have started.
pub(crate) fn awaited(
    config: &Config,
    own: u64,
    registry: &ReplicaRegistry,
    table: &Table,
    root: &Membership,
) -> (usize, u64) {
    let has_replicas = (0..registry.count()).any(|shard| registry.replica(shard).id().is_some());
    let (voters_min, mut count, mut progress) = (root.voters().take(2).count(), 0, 0_u64);
    for shard in 0..registry.count() {
        let info = registry.replica(shard);
        let is_ready = match (info.view(), table.row(shard)) {
            _ if info.has_failed() => true,
            (view, Some(row)) if config.is_spread() => {
                let is_own = |it: &&_| row.initial.contains(it) || info.id().is_some();
                view.is_some() || !row.replicas.iter().filter(is_own).any(|it| it.home == own)
            }
            // After a crash the root group may not know that its first table was committed.
            (view, None) if config.is_spread() => view.is_some() || has_replicas && info.id().is_none(),
            (Some(View { membership, .. }), _) => {
                info.votes() && membership.voters().count() >= voters_min || table.leaving.contains(&own)
            }
            _ => false,
        };
        if !is_ready {
            count += 1;
            progress = progress.wrapping_add(info.view().map_or(0, |view| view.progress.unrestored_bytes()));
        }
    }
    (count, progress)
}
