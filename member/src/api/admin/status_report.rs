//! The response to `GET /status`, which a member writes and `raftring-ctl` reads. Its JSON only ever gains fields.
#![expect(missing_docs, reason = "only `raftring-ctl` uses this, and its README describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::detail::Detail;
pub use crate::group::status::problem::Severity;
pub use crate::group::status::shard_list::{counted, short_list};

/// The kinds of problems that are only risks in release 0.5.0, which sends no severity. This list never changes.
const RISKS_OF_0_5: [&str; 6] = [
    "filling_disk",
    "missing_zone",
    "similar_zones",
    "wrong_clock",
    "zone_holds_root_group",
    "zone_holds_shards",
];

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
    /// The release is `None` for 0.3.0 and earlier, which say only their names, URLs and protocols.
    pub release: Option<String>,
    pub protocol: u32,
    pub cluster_protocol: Option<u32>,
    /// The highest version of the application that the member supports. Release 0.4.0 sends none.
    pub app_version: Option<u16>,
    pub cluster_app_version: Option<u16>,
    pub app_version_held: bool,
    /// This value differs at each start of the member.
    pub start: Option<String>,
    pub access: String,
    pub election_timeout_ms: u64,
    /// Release 0.4.0 sends no priority.
    pub leader_priority: Option<u8>,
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
    /// The number of the last event in this member's history. Release 0.5.0 keeps none.
    pub last_event: Option<u64>,
    /// The member takes the call `end`, which release 0.6.0 does not know.
    pub records_outcomes: bool,
    /// This is sent only on request, and not by release 0.5.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Detail>,
    /// The members that an earlier release lists, without their roles.
    #[serde(skip)]
    pub others: Vec<String>,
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
    /// The cluster's table has the replicas that differ. Release 0.5.0 keeps that in each member's memory.
    pub stores_verdicts: bool,
    /// Like [`Spread::set_aside`], with every shard on every member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<String>,
    /// The name and the bytes of each directory of a former replica, also of those that are set aside. Release 0.6.0 sends none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(String, u64)>,
    /// Like [`ShardHealth::unsaved`](crate::ShardHealth::unsaved). Release 0.7.0 saves no kept replica, and sends `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsaved: Option<Vec<String>>,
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
    /// About how many bytes those moves have still to send. Release 0.5.0 does not say.
    pub bytes_left: Option<u64>,
    pub obstacle: Option<Finding>,
    pub absent: Vec<String>,
    /// The end of the suspension, in seconds since 1970.
    pub suspended_until: Option<u64>,
    /// The directories of the replicas that this member has set aside. Release 0.4.0 deletes them, and sends no list.
    pub set_aside: Option<Vec<String>>,
    /// The last known zone of each member, by its URL.
    pub zones: BTreeMap<String, String>,
    /// This is `None` without zones, and in release 0.4.0.
    pub can_lose_zone: Option<bool>,
}

/// A problem of the cluster, or an obstacle to its replica moves.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Finding {
    pub kind: String,
    pub message: String,
    /// An obstacle has none, nor has a problem of release 0.5.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// Release 0.4.0 sends neither a reason nor a cure.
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
        self.spread.as_ref().and_then(|spread| spread.set_aside.as_deref()).unwrap_or(&self.set_aside)
    }
}

impl Finding {
    /// True unless the problem is known to be only a risk.
    pub fn is_unhealthy(&self) -> bool {
        match self.severity {
            Some(severity) => severity == Severity::Unhealthy,
            None => !RISKS_OF_0_5.contains(&&*self.kind),
        }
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

    pub fn stores_verdicts(&self) -> bool {
        self.shards.as_ref().is_some_and(|shards| shards.stores_verdicts)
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
        self.voters.iter().chain(&self.learners).chain(&self.replicas).chain(&self.others)
    }

    /// The URLs at which the members may run.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.members().chain(self.moving.iter().map(|it| &it.to))
    }

    pub fn moves_to(&self, member: &str) -> Option<&String> {
        self.moving.iter().find(|it| it.from == member).map(|it| &it.to)
    }

    pub const fn is_old(&self) -> bool {
        self.release.is_none()
    }

    pub fn leads(&self) -> bool {
        self.role.as_deref() == Some("leader")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::error_samples::problems;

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

    #[test]
    fn the_risks_of_release_0_5_0_are_still_risks() {
        for kind in RISKS_OF_0_5 {
            let problem =
                problems().into_iter().find(|problem| problem.kind() == kind).expect("a known kind");
            assert_eq!(problem.severity(), Severity::Risk);
            assert!(!is_unhealthy(kind, Value::Null));
        }
    }
}
