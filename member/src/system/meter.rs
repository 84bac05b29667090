//! Reports the cluster's health, the size of the log, and the progress of transfers and restores, as metrics and log lines.

use std::collections::BTreeMap;
use std::time::Duration;

use raftring::{MemberId, SnapshotHandle};

use super::load::Load;
use super::room::Room;
use super::shared::Shared;
use crate::error::lock;
use crate::group::status::obstacle::MoveObstacle;
use crate::group::status::view::{ShardHealth, View};
use crate::metrics::{Health, ListedMember, ShardCounts, SpreadCounts, StorageLevels};
use crate::rules::Rule;
use crate::stopwatch::WorkDone;
use crate::work_metrics::WorkLevels;
use crate::{Problem, StateMachine};

/// The time between two log lines about a long transfer or restore.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A problem that returns within this time is not logged again.
const PROBLEM_MEMORY: Duration = Duration::from_secs(60);

/// The shards are summed up after this many ticks, because that visits every replica.
const SUM_TICKS: u32 = 5;

/// A member that has yielded may get no further queries. Until it does, its last ones count for up to this many ticks.
const SUSPECT_QUERY_TICKS: u32 = 300;

#[derive(Default)]
pub(super) struct Meter {
    /// The snapshots that are being sent.
    pub(super) transfers: Vec<SnapshotHandle>,
    /// The earliest time for the next log line, on the node's clock.
    next_line: Duration,
    /// When each problem was last seen.
    problems: BTreeMap<Problem, Duration>,
    /// The last sum of the shards, and when the next one is due.
    shard_load: Load,
    next_sum: Duration,
    /// What the state machines had done at the last reports with new writes, and with new queries.
    timed: WorkDone,
    query_time: Duration,
    query_time_until: Duration,
    /// The time of the last backup, which is still exported when the history has forgotten it.
    last_backup_micros: Option<u64>,
}

impl Meter {
    pub(super) fn report<S: StateMachine>(&mut self, view: &View, room: &mut Room, shared: &Shared<S>) {
        self.transfers.retain(|transfer| transfer.outcome().is_none());
        let load = self.load(view, shared);
        self.time_calls(load.done, view, shared);
        shared.metrics.work.report(levels_of(&load, shared));
        let unsent_bytes: u64 = self.transfers.iter().map(|it| it.size().saturating_sub(it.sent())).sum();
        let storage = StorageLevels {
            log_bytes: view.log_bytes,
            unsent_bytes: unsent_bytes + load.unsent_bytes,
            unrestored_bytes: load.unrestored_bytes,
        };
        self.last_backup_micros = lock(&shared.history).last_backup().or(self.last_backup_micros);
        shared.metrics.report(self.health(view, &load, room), storage);
        self.log_new_problems(view, &shared.config.logger);

        let is_busy = view.is_restoring || !self.transfers.is_empty();
        if !is_busy || view.time < self.next_line {
            return;
        }
        self.next_line = view.time + LOG_INTERVAL;
        let logger = &shared.config.logger;
        for transfer in &self.transfers {
            let member = view.membership.members.get(&transfer.peer().0);
            let url = member.map_or("a removed member", |member| &member.url);
            let index = transfer.index();
            let sent = transfer.sent();
            let size = transfer.size();
            slog::info!(logger, "sending snapshot {} to {}: {} of {} bytes", index, url, sent, size);
        }
        if view.is_restoring {
            slog::info!(logger, "restoring a snapshot: {} bytes are left", storage.unrestored_bytes);
        }
    }

    fn health(&self, view: &View, load: &Load, room: &mut Room) -> Health {
        let (room_bytes, snapshot_size_bytes) = room.last(view.snapshot_bytes);
        let mut problems = BTreeMap::new();
        for problem in &view.problems {
            *problems.entry(problem.kind()).or_default() += 1;
        }
        Health {
            members: list_members(view, load),
            can_lose_voter: view.can_lose_voter,
            is_superseded: view.is_superseded,
            last_backup_seconds: self.last_backup_micros.map(|micros| micros / 1_000_000),
            snapshot_room_bytes: view.shard_room.map_or(room_bytes, |shard_room| shard_room.min(room_bytes)),
            snapshot_size_bytes,
            shards: view.shards.as_deref().map(counts_of),
            problems,
        }
    }

    /// Gives the delay meter the mean times of the latest writes and queries.
    fn time_calls<S: StateMachine>(&mut self, done: WorkDone, view: &View, shared: &Shared<S>) {
        let mut new = WorkDone::default();
        new.add_change(self.timed, done);
        let mean = |time: Duration, count: u64| time.checked_div(u32::try_from(count).ok()?);
        let mut meter = lock(&shared.meter);
        if let Some(took) = mean(new.apply_time, new.writes) {
            meter.note_apply(took);
            self.timed.writes = done.writes;
            self.timed.apply_time = done.apply_time;
        }
        if let Some(took) = mean(new.read_time, new.reads) {
            // The shards are summed up only every few ticks, so each query counts for one of the next ticks.
            let ticks =
                if meter.is_suspect() { SUSPECT_QUERY_TICKS } else { new.reads.min(SUM_TICKS.into()) as u32 };
            self.query_time = took;
            self.query_time_until = view.time + view.tick * ticks;
            self.timed.reads = done.reads;
            self.timed.read_time = done.read_time;
        }
        // Only the leader of a spread shard serves the queries of other members.
        if view.time < self.query_time_until && shared.config.is_spread() && Rule::QueryIsTimed.holds() {
            meter.note_state_wait(self.query_time);
        }
    }

    /// The state machine of a root group is not the application's, so only its backlog counts.
    fn load<S: StateMachine>(&mut self, view: &View, shared: &Shared<S>) -> Load {
        let mut load = match &shared.shard_hooks {
            Some(hooks) => {
                if view.time >= self.next_sum {
                    self.next_sum = view.time + view.tick * SUM_TICKS;
                    self.shard_load = hooks.load();
                }
                self.shard_load.clone()
            }
            None => Load { done: shared.progress.stopwatch.work_done(), ..Load::default() },
        };
        load.add_backlog(view);
        load
    }

    fn log_new_problems(&mut self, view: &View, logger: &slog::Logger) {
        self.problems.retain(|_, seen_at| view.time < *seen_at + PROBLEM_MEMORY);
        for problem in &view.problems {
            if self.problems.insert(problem.clone(), view.time).is_none() {
                slog::warn!(logger, "{}", problem.diagnose_with(&view.details));
            }
        }
    }
}

fn levels_of<S: StateMachine>(load: &Load, shared: &Shared<S>) -> WorkLevels {
    WorkLevels {
        applied_writes: load.done.writes,
        apply_time: load.done.apply_time,
        read_time: load.done.read_time,
        unapplied_entries: load.unapplied_entries,
        unapplied_bytes: load.unapplied_bytes,
        delays: lock(&shared.meter).parts(),
    }
}

fn counts_of(health: &ShardHealth) -> ShardCounts {
    ShardCounts {
        all: health.count.into(),
        led: health.led.into(),
        leaderless: health.leaderless.len() as u64,
        under_replicated: health.under_replicated.len() as u64,
        failed: health.failed.len() as u64,
        spread: (health.replicas > 0).then(|| spread_counts_of(health)),
    }
}

fn spread_counts_of(health: &ShardHealth) -> SpreadCounts {
    SpreadCounts {
        local: health.local.len() as u64,
        moving: health.moving.len() as u64,
        moves_left: health.moves_left as u64,
        absent_members: health.absent.len() as u64,
        is_suspended: health.suspended_until.is_some(),
        is_blocked: health.obstacle.is_some_and(|obstacle| obstacle != MoveObstacle::Suspended),
    }
}

fn list_members(view: &View, load: &Load) -> Vec<ListedMember> {
    let members = view.membership.members.iter().map(|(id, member)| {
        let role = match (member.is_voter, member.is_read_replica) {
            (true, _) => "voter",
            (false, false) => "learner",
            (false, true) => "replica",
        };
        let peer = view.peers.iter().find(|peer| peer.url == member.url && peer.is_lag_known);
        let lag = peer.map(|peer| peer.lag).max(load.lags.get(id).copied());
        ListedMember { id: MemberId(*id), url: member.url.clone(), role, lag }
    });
    members.collect()
}
