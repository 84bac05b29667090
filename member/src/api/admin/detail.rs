//! What `GET /status?detail` adds to the status, and the response to `GET /events`. Their JSON only ever gains fields.

#![expect(missing_docs, reason = "only `raftring-ctl` uses this, and its manual describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counters are totals since the start, so a rate needs two responses.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Detail {
    /// The time since the start at which the counters were read.
    pub uptime_ms: u64,
    pub settings: BTreeMap<String, String>,
    pub calls: u64,
    /// The calls that were refused, or have an unknown outcome.
    pub failed_calls: u64,
    /// The calls whose latencies `call_micros` sums.
    pub timed_calls: u64,
    pub call_micros: u64,
    /// The parts of the member's delay, by their names.
    pub delay_micros: BTreeMap<String, u64>,
    /// The members to which `placements` refers by their position.
    pub urls: Vec<String>,
    /// One item for each shard of the cluster, in order.
    pub placements: Vec<Placement>,
    /// The replicas that run at this member.
    pub replicas: Vec<ReplicaWork>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Placement {
    pub leader: Option<usize>,
    /// The members with a replica, including one that arrives or leaves.
    pub members: Vec<usize>,
    /// The size that the leader reports.
    pub bytes: u64,
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moving: Option<MoveDetail>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct MoveDetail {
    pub from: Option<String>,
    pub to: Option<String>,
    pub stage: String,
    /// The bytes that are not sent yet, or in the stage `restoring` those that are not restored.
    pub bytes_left: u64,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ReplicaWork {
    pub shard: u16,
    /// The counters begin again with each replica.
    pub id: u64,
    pub bytes: u64,
    pub writes: u64,
    pub queries: u64,
    pub apply_micros: u64,
    pub query_micros: u64,
    /// At the leader, the highest lag of a follower.
    pub lag: Option<u64>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Events {
    /// The numbers of the events hold only until this value of the status changes.
    pub start: Option<String>,
    /// The first events after the given number. Later ones need another request.
    pub events: Vec<ToldEvent>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ToldEvent {
    pub number: u64,
    /// The time since 1970.
    pub time_ms: u64,
    pub kind: String,
    pub text: String,
}
