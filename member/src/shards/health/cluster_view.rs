//! The health of all shards. With spread shards it follows from the reports of their leaders, and otherwise
//! from the local replicas.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use super::impaired_members::SlowMembers;
use super::lagging_members::LaggingMembers;
use super::links::BrokenLinks;
use super::member_reports::MemberReports;
use super::move_progress::StalledMoves;
use super::reporter::ready_voters;
use super::zones;
use crate::group::health::readiness::Unready;
use crate::group::status::problem::Problems;
use crate::group::status::view::{ShardHealth, View};
use crate::limits::RECENT_TICKS;
use crate::shards::control::context::Context;
use crate::shards::control::planner::{self, Plan};
use crate::shards::registry::ReplicaRegistry;
use crate::shards::storage::set_aside::is_set_aside;
use crate::shards::table::{Row, Table};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::membership::{Membership, replica_context};
use crate::wire::report::{MemberReport, NAMED_REPLICAS_MAX, ReportedShardHealth};
use crate::{Config, MoveObstacle, Problem};

/// The health of all shards at one tick of the coordinator.
#[derive(Clone, Default)]
pub(crate) struct ClusterView {
    pub(crate) health: Arc<ShardHealth>,
    /// True if every shard would keep its majority without any one of its voters.
    pub(crate) can_lose_voter: bool,
    pub(crate) reports: Arc<MemberReports>,
    problems: Problems,
    /// While a link is broken, the health as this member sees it by itself.
    pub(crate) summary: Option<ReportedShardHealth>,
    /// Why there is no first table.
    pub(crate) unplaced: Option<String>,
    leaving: Vec<MemberId>,
    pub(crate) unready: Option<Unready>,
    /// The size of the largest state of a local replica.
    snapshot_bytes: u64,
    time: Duration,
}

/// What the other parts of the coordinator have found out at this tick.
pub(crate) struct Findings<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) differences: Vec<Problem>,
    pub(crate) links: &'a BrokenLinks,
    pub(crate) slow: &'a SlowMembers,
    pub(crate) lagging: &'a LaggingMembers,
    pub(crate) wrong_clocks: &'a [MemberId],
    pub(crate) stalled: &'a StalledMoves,
    pub(crate) unready: Option<Unready>,
}

/// In a [`ReportedShardHealth`], the number of an obstacle is its position here, counted from 1. Add new obstacles at the end.
const OBSTACLES: [MoveObstacle; 9] = [
    MoveObstacle::Suspended,
    MoveObstacle::ManySilent,
    MoveObstacle::Silent,
    MoveObstacle::NoRoom,
    MoveObstacle::NoSnapshot,
    MoveObstacle::NoLeader,
    MoveObstacle::Recovering,
    MoveObstacle::Stalled,
    MoveObstacle::Impaired,
];

/// The voters of one shard that has a leader.
struct Quorum {
    voters: usize,
    /// The number of voters that respond and keep up, including the leader.
    ready: usize,
    /// True if the shard has the replicas that it should have.
    is_placed: bool,
    can_lose_voter: bool,
}

impl ClusterView {
    /// The health of a member that has not started yet.
    pub(crate) fn blank(config: &Config) -> Self {
        Self {
            health: Arc::new(ShardHealth {
                leaderless: (0..config.shards).collect(),
                ..blank_health(config)
            }),
            unready: Some(Unready::Behind),
            ..Self::default()
        }
    }

    pub(crate) fn new(context: &Context<'_>, findings: &Findings<'_>) -> Self {
        let Context { config, table, root, registry, reports, now, .. } = *context;
        let kept = registry.kept();
        let mut health = ShardHealth {
            is_disk_full: registry.disk().is_full(),
            set_aside: kept.directories.iter().map(|it| it.0.clone()).filter(|it| is_set_aside(it)).collect(),
            kept: kept.directories,
            unsaved: kept.unsaved,
            ..blank_health(config)
        };
        let mut cluster_view = Self {
            can_lose_voter: planner::is_current(table, &root.membership)
                && (config.is_spread() || table.leaving.is_empty()),
            reports: Arc::clone(reports),
            problems: problems(context, findings),
            unplaced: findings.plan.unplaced.clone(),
            leaving: table.leaving.clone(),
            unready: findings.unready,
            time: now.elapsed,
            ..Self::default()
        };
        for shard in 0..registry.count() {
            let info = registry.replica(shard);
            let row = table.row(shard);
            let view = info.running().map(|(_, view)| view);
            if info.failure().is_some() {
                health.failed.push(shard);
            }
            if view.is_some_and(|view| view.progress.checks.difference().is_some()) {
                health.different.push(shard);
            }
            let is_dropped = info.id().is_some_and(|id| table.has_dropped(shard, id));
            if info.votes() && !is_dropped {
                health.local.push(shard);
            }
            if view.is_some_and(|view| view.role == raft::StateRole::Leader && !view.is_late(now.elapsed)) {
                health.led += 1;
            }
            cluster_view.snapshot_bytes = info.state_bytes().max(cluster_view.snapshot_bytes);
            let quorum = if config.is_spread() {
                row.and_then(|row| quorum_from_reports(shard, row, context))
            } else {
                view.map(|view| quorum_from_view(view, row, now.elapsed))
            };
            let Some(Quorum { voters, ready, is_placed, can_lose_voter }) =
                quorum.filter(|quorum| quorum.ready > 0)
            else {
                // Without spread shards, a member whose replica has failed cannot know whether the shard has a leader.
                if config.is_spread() || !info.has_failed() {
                    health.leaderless.push(shard);
                }
                cluster_view.can_lose_voter = false;
                continue;
            };
            // Under load a voter may lag too much for a leadership transfer, and still count for the majority.
            let healthy = if can_lose_voter { ready.max(voters / 2 + 2) } else { ready };
            if !is_placed || healthy < voters {
                health.under_replicated.push(shard);
            }
            cluster_view.can_lose_voter &= is_placed && can_lose_voter;
        }
        if config.is_spread() {
            describe_moves(&mut health, context, findings.plan);
            cluster_view.summary = (!findings.links.all().is_empty()).then(|| summarize(&health));
            if let Some(summary) =
                findings.links.better_summary(context.own_id, MemberId(root.leader), reports)
            {
                adopt(&mut health, summary);
            }
            cluster_view.review_zones(&mut health, context);
        }
        if is_endangered(context, findings.links) {
            cluster_view.can_lose_voter = false;
            health.can_lose_zone = health.can_lose_zone.and(Some(false));
        }
        Self { health: Arc::new(health), ..cluster_view }
    }

    fn review_zones(&mut self, health: &mut ShardHealth, Context { table, root, reports, .. }: &Context<'_>) {
        let root = &root.membership;
        for (member, zone) in table.zones.iter().filter(|(member, _)| root.has_member(**member)) {
            health.zones.push((root.member_url(*member).to_owned(), zone.clone()));
        }
        health.zones.sort();
        let problems = zones::problems(table, root);
        health.can_lose_zone = (!health.zones.is_empty()).then(|| {
            problems.is_empty()
                && health.leaderless.is_empty()
                && health.under_replicated.is_empty()
                && zones::root_survives_each(table, root, |member| reports.hears(member))
        });
        self.problems.list.extend(problems);
    }

    /// Adds the health and the sizes of the shards to the root group's view, which then describes the whole member.
    pub(crate) fn amend(&self, root: &mut View, registry: &ReplicaRegistry, now: Duration) {
        let is_recent = now <= self.time + root.tick * RECENT_TICKS as u32;
        root.can_lose_voter &= self.can_lose_voter && is_recent;
        root.shards = Some(Arc::clone(&self.health));
        root.problems.extend_from_slice(&self.problems.list);
        root.details.clone_from(&self.problems.details);
        root.problems.sort();
        root.problems.dedup();
        root.health_time = self.time;
        root.unready_shards = self.unready;
        root.shard_room = Some(registry.disk().snapshot_room());
        root.log_bytes += registry.log_bytes();
        root.snapshot_bytes = root.snapshot_bytes.max(self.snapshot_bytes);
        for id in &self.leaving {
            if let Some(member) = Arc::make_mut(&mut root.membership).members.get_mut(&id.0) {
                member.is_leaving = true;
            }
        }
    }

    /// Builds the view of a shard that has no replica here, from the table and the leader's report. The view has no log indexes.
    pub(crate) fn remote_view(&self, shard: u16, table: &Table, tick: Duration) -> View {
        let leader = self.reports.leader(shard);
        let term = leader.map_or(0, |(_, report)| report.term);
        let mut view = View { term, time: self.time, tick, ..View::default() };
        let Some(row) = table.row(shard) else { return view };
        let mut membership = Membership::default();
        for replica in row.listed() {
            let is_voter = match leader {
                Some((_, report)) if report.has_removed(replica.id) => continue,
                Some((_, report)) => report.has_voter(replica.id),
                None => row.joining.is_none_or(|joining| joining.id != replica.id),
            };
            membership.add(replica.id.0, &replica_context(&table.url(replica.home), replica.home.0));
            if is_voter {
                membership.promote(replica.id.0);
            }
            if let Some((member, report)) = leader
                && member == replica.home
            {
                view.leader = replica.id.0;
                view.can_lose_voter = report.can_lose_voter;
            }
        }
        View { membership: Arc::new(membership), ..view }
    }
}

/// True if broken links leave the root group or a shard unable to lose a voter. The group itself notices only a link that fails
/// completely.
fn is_endangered(Context { table, root, reports, .. }: &Context<'_>, links: &BrokenLinks) -> bool {
    links.endanger(root.membership.voting_members(), reports)
        || table.shards.iter().any(|row| links.endanger(row.replicas.iter().map(|it| it.home), reports))
}

fn problems(context: &Context<'_>, findings: &Findings<'_>) -> Problems {
    let mut problems = late_members(context, findings);
    problems.list.extend(other_problems(context, findings));
    problems
}

/// Names each member that runs and is of little use once, by its most specific cause.
fn late_members(Context { root, reports, .. }: &Context<'_>, findings: &Findings<'_>) -> Problems {
    let url = |member: MemberId| root.membership.member_url(member);
    let mut problems = Problems::default();
    for &(one, other) in findings.links.all() {
        problems.add_broken_link([url(one), url(other)]);
    }
    for member in root.membership.member_ids() {
        let report = reports.of(member);
        let has_other_cause = |report: &MemberReport| report.is_disk_full || !report.failed.is_empty();
        if report.is_some_and(|report| report.is_disk_hung) {
            problems.list.push(Problem::HungDisk(url(member).to_owned()));
        } else if report.is_some_and(|report| report.is_state_hung) {
            problems.list.push(Problem::HungStateMachine(url(member).to_owned()));
        } else if let Some(part) = findings.slow.get(&member) {
            problems.add_slow_member(url(member), *part);
        } else if findings.lagging.contains(member)
            && findings.links.count_at(member) == 0
            && !report.is_some_and(has_other_cause)
        {
            problems.list.push(Problem::LaggingMember(url(member).to_owned()));
        }
    }
    problems
}

fn other_problems(context: &Context<'_>, findings: &Findings<'_>) -> Vec<Problem> {
    let Context { table, root, reports, .. } = context;
    let url = |member: MemberId| root.membership.member_url(member).to_owned();
    let mut problems = findings.differences.clone();
    for (member, report) in reports.iter() {
        for failed in report.failed.iter().take(NAMED_REPLICAS_MAX) {
            let shard = failed.shard as u16;
            let url = url(member);
            let cause = failed.cause.clone();
            problems.push(if let Some(cause) = reports.failure_of_majority(shard, table) {
                Problem::FailedShard { shard, cause }
            } else if failed.is_arrival
                && !table.row(shard).is_some_and(|row| row.has_joined(failed.replica_id()))
            {
                Problem::FailedMove { shard, url, cause }
            } else {
                Problem::FailedReplica { shard, url, cause }
            });
        }
        if report.is_disk_full {
            problems.push(Problem::FullDisk(url(member)));
        } else if report.is_disk_filling {
            problems.push(Problem::FillingDisk(url(member)));
        }
    }
    problems.extend(findings.wrong_clocks.iter().map(|member| Problem::WrongClock(url(*member))));
    for &shard in &findings.stalled.shards {
        let has_other_cause = context.sources(shard).is_some_and(|sources| sources.lack_source(None));
        if let Some(target) = table.row(shard).and_then(Row::joining_home).filter(|_| !has_other_cause) {
            problems.push(Problem::StalledMove(shard, url(target)));
        }
    }
    problems
}

fn describe_moves(health: &mut ShardHealth, context: &Context<'_>, plan: &Plan) {
    let Context { table, root, clock, now, .. } = *context;
    health.moving =
        (0..).zip(&table.shards).filter(|(_, row)| row.is_moving()).map(|(shard, _)| shard).collect();
    health.moves_left = plan.moves_left.max(health.moving.len());
    health.obstacle = plan.obstacle;
    health.absent =
        table.absent.iter().filter_map(|id| Some(root.membership.member(*id)?.url.clone())).collect();
    health.absent.sort();
    let suspension = Some(table.suspended_until).filter(|until| clock.time(now) < *until);
    health.suspended_until = suspension.map(|until| UNIX_EPOCH + Duration::from_micros(until));
}

fn summarize(health: &ShardHealth) -> ReportedShardHealth {
    let numbers = |shards: &[u16]| shards.iter().copied().map(u32::from).collect();
    let position = OBSTACLES.iter().position(|obstacle| Some(*obstacle) == health.obstacle);
    ReportedShardHealth {
        leaderless: numbers(&health.leaderless),
        under_replicated: numbers(&health.under_replicated),
        moves_left: health.moves_left as u32,
        obstacle: position.map_or(0, |position| position as u32 + 1),
    }
}

/// Replaces what this member can judge only in part by the summary of another member.
fn adopt(health: &mut ShardHealth, summary: &ReportedShardHealth) {
    let count = health.count;
    let shards =
        |numbers: &[u32]| numbers.iter().filter(|it| **it < count.into()).map(|it| *it as u16).collect();
    health.leaderless = shards(&summary.leaderless);
    health.under_replicated = shards(&summary.under_replicated);
    health.moves_left = summary.moves_left as usize;
    health.obstacle = (summary.obstacle as usize).checked_sub(1).and_then(|at| OBSTACLES.get(at)).copied();
}

fn blank_health(config: &Config) -> ShardHealth {
    let zone = config.zone.clone().filter(|_| config.is_spread());
    ShardHealth { count: config.shards, replicas: config.replicas, zone, ..ShardHealth::default() }
}

/// The quorum as the local replica sees it. This is for shards on every member.
fn quorum_from_view(view: &View, row: Option<&Row>, now: Duration) -> Quorum {
    let membership = &view.membership;
    let is_whole = |row: &Row| membership.members.len() == row.replicas.len() && row.retired.is_empty();
    Quorum {
        voters: membership.members.len(),
        ready: ready_voters(view, now).count(),
        is_placed: row
            .is_some_and(|row| is_whole(row) && row.replicas.iter().all(|it| membership.is_voter(it.id.0))),
        can_lose_voter: view.can_lose_voter && !view.is_late(now),
    }
}

/// The quorum as the shard's leader reports it. A voter whose member is not heard here does not count as ready.
fn quorum_from_reports(
    shard: u16,
    row: &Row,
    Context { config, table, reports, .. }: &Context<'_>,
) -> Option<Quorum> {
    let (leader, report) = reports.leader(shard)?;
    let is_heard = |id: &u64| row.listed().all(|it| it.id != ReplicaId(*id) || reports.hears(it.home));
    Some(Quorum {
        voters: report.voters.len(),
        ready: report.ready.iter().filter(|id| is_heard(id)).count(),
        is_placed: report.voters.len() >= table.members.len().min(config.replicas.into()),
        can_lose_voter: report.can_lose_voter
            && reports.is_fresh(leader)
            && report.voters.iter().all(is_heard),
    })
}

/// Returns how many replicas the start of the member `own` still waits for, and a value that changes while they make progress.
///
/// With every shard on every member, each replica must vote, and must not be the only voter of a larger cluster. A spread replica
/// must only have started.
pub(crate) fn awaited(
    config: &Config,
    own: MemberId,
    registry: &ReplicaRegistry,
    table: &Table,
    root: &Membership,
) -> (usize, u64) {
    let has_replicas = (0..registry.count()).any(|shard| registry.replica(shard).id().is_some());
    let voters_min = root.voters().count().min(2);
    let mut count = 0;
    let mut progress = 0_u64;
    for shard in 0..registry.count() {
        let info = registry.replica(shard);
        let is_ready = match (info.view(), table.row(shard)) {
            _ if info.has_failed() => true,
            (view, Some(row)) if config.is_spread() => {
                // A replica that a move is about to bring here is not awaited before it is created.
                let is_awaited = |it: &&_| row.initial.contains(it) || info.id().is_some();
                view.is_some() || !row.replicas.iter().filter(is_awaited).any(|it| it.home == own)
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
