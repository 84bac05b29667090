//! The response to `GET /status`, which a member writes and `raftring-ctl` reads. Its JSON only ever gains fields.
#![expect(missing_docs, reason = "only `raftring-ctl` uses this, and its README describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::detail::Detail;
pub use crate::group::status::problem::Severity;
pub use crate::group::status::shard_list::{counted, short_list};

/// The kind of a cluster, which decides what commands it has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ClusterKind {
    NoShards,
    Everywhere,
    Spread,
}

/// The response to `GET /status`. Fields of later releases are ignored.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Report {
    pub name: String,
    pub url: String,
    /// The id is `None` until the member has found its cluster.
    pub cluster: Option<String>,
    pub release: String,
    pub protocol: u32,
    pub cluster_protocol: Option<u32>,
    /// The highest version of the application that the member supports.
    pub app_version: u16,
    pub cluster_app_version: Option<u16>,
    pub app_version_held: bool,
    /// This value differs at each start of the member.
    pub start: Option<String>,
    pub access: String,
    pub election_timeout_ms: u64,
    pub leader_priority: u8,
    pub state: String,
    pub waits_for: Option<String>,
    pub role: Option<String>,
    pub leader: Option<String>,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    pub can_lose_voter: bool,
    pub listed: Vec<String>,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    pub replicas: Vec<String>,
    pub leaving: Vec<String>,
    pub moving: Vec<Move>,
    pub peers: Vec<Peer>,
    pub problems: Vec<Finding>,
    pub log_bytes: Option<u64>,
    pub room_bytes: Option<u64>,
    pub snapshot_bytes: Option<u64>,
    pub certificate_expiry: Option<u64>,
    /// With shards, the fields about the leader, the term and the indexes are those of the root group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<Shards>,
    /// The number of the last event in this member's history.
    pub last_event: u64,
    /// This is always true. Without it `raftring-ctl` 0.9.0 does not send the call `end`.
    pub records_outcomes: bool,
    /// This is sent only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Detail>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Shards {
    pub count: u16,
    pub led: u16,
    pub leaderless: Vec<u16>,
    pub under_replicated: Vec<u16>,
    /// The shards whose replica at this member has failed.
    pub failed: Vec<u16>,
    pub different: Vec<u16>,
    pub disk_full: bool,
    /// This is always true. Without it `raftring-ctl` 0.9.0 stores no verdict in the table, and chooses no replica.
    pub stores_verdicts: bool,
    /// Like [`Spread::set_aside`], with every shard on every member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<String>,
    /// The name and the bytes of each directory of a former replica, also of those that are set aside.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(String, u64)>,
    /// Like [`ShardHealth::unsaved`](crate::ShardHealth::unsaved).
    pub unsaved: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Spread {
    /// The number of replicas of each shard.
    pub replicas: u8,
    pub zone: Option<String>,
    /// The shards of which this member has a replica that votes.
    pub local: Vec<u16>,
    pub moving: Vec<u16>,
    pub moves_left: usize,
    /// About how many bytes those moves have still to send. A member that starts does not know.
    pub bytes_left: Option<u64>,
    pub obstacle: Option<Finding>,
    pub absent: Vec<String>,
    /// The end of the suspension, in seconds since 1970.
    pub suspended_until: Option<u64>,
    /// The directories of the replicas that this member has set aside.
    pub set_aside: Vec<String>,
    /// The last known zone of each member, by its URL.
    pub zones: BTreeMap<String, String>,
    /// This is `None` without zones.
    pub can_lose_zone: Option<bool>,
}

/// A problem of the cluster, or an obstacle to its replica moves.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Finding {
    pub kind: String,
    pub message: String,
    /// An obstacle has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    #[serde(default)]
    pub reason: String,
    /// A list of [`Cure`](crate::Cure)s. It is parsed late, because a later release may send actions that this one does not know.
    #[serde(default)]
    pub cure: Value,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Move {
    pub from: String,
    pub to: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Peer {
    pub url: String,
    /// The lag is unknown until the peer has responded to this leader.
    pub lag: Option<u64>,
    pub silence_ms: u64,
}

impl Shards {
    pub fn set_aside(&self) -> &[String] {
        self.spread.as_ref().map_or(&self.set_aside, |spread| &spread.set_aside)
    }
}

impl Finding {
    /// True unless the problem is known to be only a risk.
    pub fn is_unhealthy(&self) -> bool {
        self.severity != Some(Severity::Risk)
    }
}

impl Report {
    /// Returns `None` for a cluster without shards.
    pub fn shard_count(&self) -> Option<u16> {
        self.shards.as_ref().map(|shards| shards.count)
    }

    /// Returns `None` also while the member starts, when it does not know the health of the shards yet.
    pub fn running_shards(&self) -> Option<&Shards> {
        self.shards.as_ref().filter(|_| self.state != "starting")
    }

    pub fn spread(&self) -> Option<&Spread> {
        self.shards.as_ref()?.spread.as_ref()
    }

    pub const fn cluster_kind(&self) -> ClusterKind {
        match self.shards {
            None => ClusterKind::NoShards,
            Some(Shards { spread: None, .. }) => ClusterKind::Everywhere,
            Some(_) => ClusterKind::Spread,
        }
    }

    /// True if the member has a replica of the shard, even a failed one.
    pub fn has_replica(&self, shard: u16) -> bool {
        self.spread().is_none_or(|spread| spread.local.contains(&shard)) || self.has_failed(shard)
    }

    pub fn set_aside(&self) -> &[String] {
        self.shards.as_ref().map_or(&[], Shards::set_aside)
    }

    pub fn has_failed(&self, shard: u16) -> bool {
        self.shards.as_ref().is_some_and(|shards| shards.failed.contains(&shard))
    }

    /// True if the member's replica of the shard, or its state without shards, is known to differ from the others.
    pub fn differs(&self, shard: Option<u16>) -> bool {
        match self.shards.as_ref().zip(shard) {
            Some((shards, shard)) => shards.different.contains(&shard),
            None => self.shards.is_none() && self.problems.iter().any(|it| it.kind == "different_replica"),
        }
    }

    pub fn members(&self) -> impl Iterator<Item = &String> {
        self.voters.iter().chain(&self.learners).chain(&self.replicas)
    }

    /// The URLs at which the members may run.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.members().chain(self.moving.iter().map(|it| &it.to))
    }

    pub fn moves_to(&self, member: &str) -> Option<&String> {
        self.moving.iter().find(|it| it.from == member).map(|it| &it.to)
    }

    pub fn leads(&self) -> bool {
        self.role.as_deref() == Some("leader")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn is_unhealthy(kind: &str, severity: Value) -> bool {
        let finding = json!({"kind": kind, "message": "", "severity": severity});
        Finding::deserialize(finding).expect("a valid finding").is_unhealthy()
    }

    #[test]
    fn an_unknown_problem_is_unhealthy_unless_its_member_calls_it_a_risk() {
        assert!(is_unhealthy("later", Value::Null));
        assert!(is_unhealthy("later", json!("unhealthy")));
        assert!(is_unhealthy("later", json!("grave")));
        assert!(!is_unhealthy("later", json!("risk")));
    }
}
