//! The responses to `GET /status` and `GET /metrics`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use raftring::Transport;
use raftring::metrics::{self, Families};
use serde_json::{Value, json};

use super::cures;
use crate::error::lock;
use crate::{Config, Member, MoveObstacle, Problem, ShardHealth, StartProgress, StateMachine, Status};

/// Metrics are collected at most once in this time, so that no client can keep the I/O thread busy with them.
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Reporter {
    /// The status of a member that has no cluster yet, with all fields. A running member overwrites the fields that it knows.
    blank: Value,
    /// The metrics that were collected last.
    collected: Mutex<Option<Arc<Collected>>>,
}

struct Collected {
    time: Instant,
    families: Families,
    text: Bytes,
}

impl Reporter {
    pub(super) fn new(config: &Config, access: &str, incarnation: &str) -> Self {
        let mut blank = json!({
            "name": config.name, "url": config.url, "listed": config.members, "access": access, "start": incarnation,
            "release": env!("CARGO_PKG_VERSION"), "protocol": config.protocol,
            "app_version": config.app_version, "cluster_app_version": null, "app_version_held": false,
            "election_timeout_ms": config.election_timeout.as_millis() as u64, "leader_priority": config.leader_priority,
            "state": "starting", "waits_for": null, "cluster": null, "cluster_protocol": null, "role": null,
            "leader": null, "term": 0, "committed": 0, "applied": 0, "can_lose_voter": false,
            "voters": [], "learners": [], "replicas": [], "leaving": [], "moving": [], "peers": [], "problems": [],
            "log_bytes": null, "room_bytes": null, "snapshot_bytes": null, "certificate_expiry": null,
        });
        if config.shards > 0 {
            blank["shards"] = describe_shards(&ShardHealth {
                count: config.shards,
                replicas: config.replicas,
                zone: config.zone.clone(),
                ..ShardHealth::default()
            });
        }
        Self { blank, collected: Mutex::default() }
    }

    /// `progress` is `None` once the start has succeeded.
    pub(super) fn status<S: StateMachine>(
        &self,
        member: Option<&Member<S>>,
        progress: Option<StartProgress>,
    ) -> Value {
        let mut status = self.blank.clone();
        if let Some(member) = member
            && let Value::Object(known) = self.describe(member)
            && let Some(fields) = status.as_object_mut()
        {
            fields.extend(known);
        }
        if let Some(progress) = progress {
            status["state"] = "starting".into();
            status["waits_for"] = progress.to_string().into();
        }
        status
    }

    pub(super) fn metrics(&self, transport: &Transport) -> Bytes {
        self.collect(transport).text.clone()
    }

    fn describe<S: StateMachine>(&self, member: &Member<S>) -> Value {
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
        let peers = status.peers.iter().map(|peer| {
            let lag = peer.is_lag_known.then_some(peer.lag);
            json!({"url": peer.url, "lag": lag, "silence_ms": peer.silence.as_millis() as u64})
        });
        let moving = status.moving.iter().map(|(from, to)| json!({"from": from, "to": to}));
        let collected = self.collect(member.transport());
        let gauge = |name| lowest_gauge(&collected.families, name);
        let mut fields = json!({
            "state": state, "cluster": format!("{:x}", identity.cluster), "cluster_protocol": protocol, "role": role,
            "leader": status.leader, "term": status.term, "committed": status.committed, "applied": status.applied,
            "can_lose_voter": status.can_lose_voter,
            "cluster_app_version": status.app_version, "app_version_held": status.is_app_version_held,
            "voters": status.voters, "learners": status.learners, "replicas": status.replicas,
            "leaving": status.leaving, "moving": Vec::from_iter(moving), "peers": Vec::from_iter(peers),
            "problems": Vec::from_iter(status.problems.iter().map(describe_problem)),
            "log_bytes": gauge("raftring_member_log_bytes"),
            "room_bytes": gauge("raftring_member_snapshot_room_bytes"),
            "snapshot_bytes": gauge("raftring_member_snapshot_size_bytes"),
            "certificate_expiry": gauge("raftring_tls_expiry_timestamp_seconds"),
        });
        if let Some(health) = &status.shards {
            fields["shards"] = describe_shards(health);
        }
        fields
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

fn describe_shards(health: &ShardHealth) -> Value {
    let mut fields = json!({
        "count": health.count, "led": health.led, "leaderless": health.leaderless,
        "under_replicated": health.under_replicated, "failed": health.failed, "different": health.different, "disk_full": health.is_disk_full,
        "stores_verdicts": true,
    });
    if health.replicas > 0 {
        let obstacle = health.obstacle.map(describe_obstacle);
        let until = health.suspended_until.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        fields["spread"] = json!({
            "replicas": health.replicas, "zone": health.zone, "local": health.local, "moving": health.moving,
            "moves_left": health.moves_left, "obstacle": obstacle, "absent": health.absent,
            "suspended_until": until.map(|time| time.as_secs()), "set_aside": health.set_aside,
            "zones": Value::from_iter(health.zones.iter().cloned()), "can_lose_zone": health.can_lose_zone,
        });
    } else if !health.set_aside.is_empty() {
        fields["set_aside"] = json!(health.set_aside);
    }
    fields
}

fn describe_obstacle(obstacle: MoveObstacle) -> Value {
    json!({
        "kind": obstacle.kind(), "message": obstacle.to_string(), "reason": obstacle.reason(),
        "cure": cures::to_json(&obstacle.cure()),
    })
}

fn describe_problem(problem: &Problem) -> Value {
    json!({
        "kind": problem.kind(), "message": problem.to_string(), "reason": problem.reason(),
        "cure": cures::to_json(&problem.cure()),
    })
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
