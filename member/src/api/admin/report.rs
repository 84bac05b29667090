//! The responses to `GET /status`, `GET /events` and `GET /metrics`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use raftring::Transport;
use raftring::metrics::{self, Families};
use serde_json::json;

use super::detail::{Detail, Events, ToldEvent};
use super::operations::ShardOperations;
use super::settings;
use super::status_report::{Finding, Move, Peer, Report, Shards, Spread};
use crate::error::lock;
use crate::group::status::problem::Details;
use crate::wire::history::Event;
use crate::work_metrics::{CallOutcome, WorkMetrics};
use crate::{Config, Member, MoveObstacle, Problem, ShardHealth, StartProgress, StateMachine, Status};

/// The most events in one response.
const EVENTS_MAX: usize = 512;

/// Metrics and details are collected at most once in this time, so that no client can keep the I/O thread busy with them.
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Reporter {
    /// The status of a member that has no cluster yet, from its settings.
    blank: Report,
    /// The metrics that were collected last.
    collected: Mutex<Option<Arc<Collected>>>,
    settings: BTreeMap<String, String>,
    began: Instant,
    /// The detail that was collected last.
    detail: Mutex<Option<Detail>>,
}

struct Collected {
    time: Instant,
    families: Families,
    text: Bytes,
}

impl Reporter {
    pub(super) fn new(config: &Config, access: &str, incarnation: &str) -> Self {
        let health = ShardHealth {
            count: config.shards,
            replicas: config.replicas,
            zone: config.zone.clone(),
            ..ShardHealth::default()
        };
        let blank = Report {
            name: config.name.clone(),
            url: config.url.clone(),
            listed: config.members.clone(),
            access: access.to_owned(),
            start: Some(incarnation.to_owned()),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: config.protocol,
            app_version: config.app_version,
            election_timeout_ms: config.election_timeout.as_millis() as u64,
            leader_priority: config.leader_priority,
            state: "starting".to_owned(),
            last_event: 0,
            records_outcomes: true,
            shards: (config.shards > 0).then(|| describe_shards(&health)),
            ..Report::default()
        };
        Self {
            blank,
            collected: Mutex::default(),
            settings: settings::describe(config),
            began: Instant::now(),
            detail: Mutex::default(),
        }
    }

    /// `progress` is `None` once the start has succeeded.
    pub(super) fn status<S: StateMachine>(
        &self,
        member: Option<&Member<S>>,
        shards: Option<&dyn ShardOperations>,
        progress: Option<StartProgress>,
    ) -> Report {
        let mut status = member.map_or_else(|| self.blank.clone(), |member| self.describe(member));
        if let Some((spread, shards)) = status.shards.as_mut().and_then(|it| it.spread.as_mut()).zip(shards) {
            spread.bytes_left = Some(shards.unsent_bytes(spread.moves_left));
        }
        if let Some(progress) = progress {
            status.state = "starting".to_owned();
            status.waits_for = Some(progress.to_string());
        }
        status
    }

    pub(super) fn detail<S: StateMachine>(
        &self,
        member: Option<&Member<S>>,
        shards: Option<&dyn ShardOperations>,
    ) -> Detail {
        let uptime_ms = self.began.elapsed().as_millis() as u64;
        let mut last = lock(&self.detail);
        last.take_if(|last| uptime_ms >= last.uptime_ms + COLLECT_INTERVAL.as_millis() as u64);
        let collect = || {
            let mut detail = shards.map(ShardOperations::detail).unwrap_or_default();
            if let Some(member) = member {
                add_work(&mut detail, member.0.work());
            }
            Detail { uptime_ms, settings: self.settings.clone(), ..detail }
        };
        last.get_or_insert_with(collect).clone()
    }

    pub(super) fn events<S: StateMachine>(&self, member: Option<&Member<S>>, after: u64) -> Events {
        let events = member.map(|member| lock(member.0.history()).after(after, EVENTS_MAX));
        let tell = |event: Event| ToldEvent {
            number: event.number,
            time_ms: event.time / 1_000,
            kind: event.kind().name().to_owned(),
            text: event.text,
        };
        Events { start: self.blank.start.clone(), events: events.into_iter().flatten().map(tell).collect() }
    }

    pub(super) fn metrics(&self, transport: &Transport) -> Bytes {
        self.collect(transport).text.clone()
    }

    fn describe<S: StateMachine>(&self, member: &Member<S>) -> Report {
        let view = member.0.view();
        let identity = member.0.identity();
        let role = view.membership.members.get(&identity.id).map(|own| match own {
            _ if view.leader == identity.id => "leader",
            own if own.is_voter => "follower",
            own if own.is_read_replica => "replica",
            _ => "learner",
        });
        let protocol = view.membership.protocol();
        let status = Status::new(member.0.url(), view);
        let state = if status.is_running && !member.0.is_stopping() { "running" } else { "stopping" };
        let peers = status.peers.into_iter().map(|peer| Peer {
            url: peer.url,
            lag: peer.is_lag_known.then_some(peer.lag),
            silence_ms: peer.silence.as_millis() as u64,
        });
        let collected = self.collect(member.transport());
        let gauge = |name| lowest_gauge(&collected.families, name);
        let blank = self.blank.clone();
        Report {
            state: state.to_owned(),
            cluster: Some(format!("{:x}", identity.cluster)),
            cluster_protocol: Some(protocol),
            role: role.map(str::to_owned),
            leader: status.leader,
            term: status.term,
            committed: status.committed,
            applied: status.applied,
            can_lose_voter: status.can_lose_voter,
            cluster_app_version: Some(status.app_version),
            app_version_held: status.is_app_version_held,
            voters: status.voters,
            learners: status.learners,
            replicas: status.replicas,
            leaving: status.leaving,
            moving: status.moving.into_iter().map(|(from, to)| Move { from, to }).collect(),
            peers: peers.collect(),
            problems: status.problems.iter().map(|it| describe_problem(it, &status.details)).collect(),
            log_bytes: gauge("raftring_member_log_bytes"),
            room_bytes: gauge("raftring_member_snapshot_room_bytes"),
            snapshot_bytes: gauge("raftring_member_snapshot_size_bytes"),
            certificate_expiry: gauge("raftring_tls_expiry_timestamp_seconds"),
            shards: status.shards.as_ref().map(describe_shards).or(blank.shards),
            last_event: lock(member.0.history()).last_number(),
            ..blank
        }
    }

    fn collect(&self, transport: &Transport) -> Arc<Collected> {
        let mut last = lock(&self.collected);
        last.take_if(|last| last.time.elapsed() >= COLLECT_INTERVAL);
        Arc::clone(last.get_or_insert_with(|| {
            let families = transport.families();
            Arc::new(Collected { time: Instant::now(), text: families.to_text().into(), families })
        }))
    }
}

fn add_work(detail: &mut Detail, work: &WorkMetrics) {
    detail.failed_calls = work.calls(CallOutcome::Refused) + work.calls(CallOutcome::Unknown);
    detail.calls = work.calls(CallOutcome::Ok) + detail.failed_calls;
    let (timed_calls, seconds) = work.timed_calls();
    detail.timed_calls = timed_calls;
    detail.call_micros = (seconds * 1e6) as u64;
    for (part, delay) in work.levels().delays {
        detail.delay_micros.insert(part.to_owned(), delay.as_micros() as u64);
    }
}

fn describe_shards(health: &ShardHealth) -> Shards {
    let is_spread = health.replicas > 0;
    Shards {
        count: health.count,
        led: health.led,
        leaderless: health.leaderless.clone(),
        under_replicated: health.under_replicated.clone(),
        failed: health.failed.clone(),
        different: health.different.clone(),
        disk_full: health.is_disk_full,
        stores_verdicts: true,
        set_aside: if is_spread { Vec::new() } else { health.set_aside.clone() },
        kept: health.kept.clone(),
        unsaved: health.unsaved.clone(),
        spread: is_spread.then(|| describe_spread(health)),
    }
}

fn describe_spread(health: &ShardHealth) -> Spread {
    let until = health.suspended_until.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Spread {
        replicas: health.replicas,
        zone: health.zone.clone(),
        local: health.local.clone(),
        moving: health.moving.clone(),
        moves_left: health.moves_left,
        bytes_left: None,
        obstacle: health.obstacle.map(describe_obstacle),
        absent: health.absent.clone(),
        suspended_until: until.map(|time| time.as_secs()),
        set_aside: health.set_aside.clone(),
        zones: health.zones.iter().cloned().collect(),
        can_lose_zone: health.can_lose_zone,
    }
}

fn describe_obstacle(obstacle: MoveObstacle) -> Finding {
    Finding {
        kind: obstacle.kind().to_owned(),
        message: obstacle.to_string(),
        severity: None,
        reason: obstacle.reason(),
        cure: json!(obstacle.cure()),
    }
}

fn describe_problem(problem: &Problem, details: &Details) -> Finding {
    let diagnosis = problem.diagnose_with(details);
    Finding {
        kind: diagnosis.kind.to_owned(),
        message: diagnosis.to_string(),
        severity: Some(problem.severity()),
        cure: json!(diagnosis.cure),
        reason: diagnosis.reason,
    }
}

/// Returns the lowest value among the samples of the gauge `name`.
fn lowest_gauge(families: &Families, name: &str) -> Option<u64> {
    let samples = families.iter().filter(|family| family.name == name).flat_map(|family| &family.samples);
    let level = |sample: &metrics::Sample| match sample.value {
        metrics::Value::Level(level) => Some(level as u64),
        _ => None,
    };
    samples.filter_map(level).min()
}
