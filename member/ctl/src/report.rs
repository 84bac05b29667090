//! What one member says about itself and its cluster.

use std::collections::BTreeMap;
use std::thread;
use std::time::Instant;

use raftring_member::raftring::GetReply;
use raftring_member::{MEMBERS_MAX, normalize_url};
use serde::{Deserialize, Serialize};

use crate::advice::{Diagnosis, Layout};
use crate::client::{Client, NEEDS_CERTIFICATE, is_overloaded};
use crate::exit::{Exit, Problem};
use crate::operation::RETRY_PAUSE;

const REQUIRES_TLS: &str = "it requires TLS: its URL begins with https://";

/// The response to `GET /status`. Fields of later releases are ignored.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) name: String,
    pub(crate) url: String,
    /// `None` until the member has found its cluster.
    pub(crate) cluster: Option<String>,
    /// `None` for 0.3.0 and earlier, which say only their names, URLs and protocols.
    pub(crate) release: Option<String>,
    pub(crate) protocol: u32,
    pub(crate) cluster_protocol: Option<u32>,
    /// The highest version of the application that the member supports. `None` for 0.4.0 and earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) app_version: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_app_version: Option<u16>,
    pub(crate) app_version_held: bool,
    /// It differs at each start of the member.
    pub(crate) start: Option<String>,
    pub(crate) access: String,
    pub(crate) election_timeout_ms: u64,
    /// `None` for 0.4.0 and earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) leader_priority: Option<u8>,
    pub(crate) state: String,
    pub(crate) waits_for: Option<String>,
    pub(crate) role: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) can_lose_voter: bool,
    pub(crate) listed: Vec<String>,
    pub(crate) voters: Vec<String>,
    pub(crate) learners: Vec<String>,
    pub(crate) replicas: Vec<String>,
    pub(crate) leaving: Vec<String>,
    pub(crate) moving: Vec<Move>,
    pub(crate) peers: Vec<Peer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<Finding>,
    pub(crate) log_bytes: Option<u64>,
    pub(crate) room_bytes: Option<u64>,
    pub(crate) snapshot_bytes: Option<u64>,
    pub(crate) certificate_expiry: Option<u64>,
    /// With shards, the fields about the leader, the term and the indexes are those of the root group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shards: Option<Shards>,
    /// The members that an earlier release lists, without their roles.
    #[serde(skip)]
    pub(crate) others: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Shards {
    pub(crate) count: u16,
    pub(crate) led: u16,
    pub(crate) leaderless: Vec<u16>,
    pub(crate) under_replicated: Vec<u16>,
    /// Only of this member's own replicas.
    pub(crate) failed: Vec<u16>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) different: Vec<u16>,
    pub(crate) disk_full: bool,
    /// The cluster's table has the replicas that differ. Release 0.5.0 keeps that in each member's memory.
    #[serde(skip_serializing)]
    pub(crate) stores_verdicts: bool,
    /// Like [`Spread::set_aside`], with every shard on every member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) set_aside: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<Spread>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Spread {
    /// Of each shard.
    pub(crate) replicas: u8,
    pub(crate) zone: Option<String>,
    /// The shards of which this member has a replica that votes.
    pub(crate) local: Vec<u16>,
    pub(crate) moving: Vec<u16>,
    pub(crate) moves_left: usize,
    pub(crate) obstacle: Option<Finding>,
    pub(crate) absent: Vec<String>,
    /// In seconds since 1970.
    pub(crate) suspended_until: Option<u64>,
    /// The directories of the replicas that this member has set aside. `None` for 0.4.0, which deletes them.
    pub(crate) set_aside: Option<Vec<String>>,
    /// The last known zone of each member, by its URL.
    #[serde(skip_serializing)]
    pub(crate) zones: BTreeMap<String, String>,
    /// `None` without zones, and for 0.4.0.
    #[serde(skip_serializing)]
    pub(crate) can_lose_zone: Option<bool>,
}

/// A problem of the cluster, or an obstacle to its replica moves.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: String,
    pub(crate) message: String,
    #[serde(flatten, skip_serializing)]
    pub(crate) diagnosis: Diagnosis,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Move {
    pub(crate) from: String,
    pub(crate) to: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Peer {
    pub(crate) url: String,
    /// `None` until it has responded to this leader.
    pub(crate) lag: Option<u64>,
    pub(crate) silence_ms: u64,
}

impl Shards {
    pub(crate) fn set_aside(&self) -> &[String] {
        self.spread.as_ref().and_then(|spread| spread.set_aside.as_deref()).unwrap_or(&self.set_aside)
    }
}

impl Finding {
    pub(crate) fn describe(&self, layout: Layout) -> String {
        self.diagnosis.describe(&self.message, layout)
    }
}

impl Report {
    pub(crate) fn fetch(client: &Client, address: &str) -> Result<Self, Problem> {
        let get = |path| get_patiently(client, address, path);
        let reply = get("/status")?;
        let report = match reply.status {
            200 => serde_json::from_slice(&reply.body).ok().filter(|report: &Self| report.release.is_some()),
            404 => str::from_utf8(&get("/member")?.body).ok().and_then(Self::from_hello),
            400 if reply.body.ends_with(b"HTTPS server.\n") => {
                return Err(match client.options.tls {
                    Some(_) => Problem { may_try_https: true, ..Exit::Unreachable.because(REQUIRES_TLS) },
                    None => Exit::Unauthorized.because(format!("{REQUIRES_TLS}, and {NEEDS_CERTIFICATE}")),
                });
            }
            503 => return Err(Exit::Unreachable.because("it is overloaded or stopping (status 503)")),
            _ => None,
        };
        report.filter(Self::is_valid).ok_or_else(|| {
            let cause =
                format!("status {}, and not the response of a member: give its peer URL", reply.status);
            Exit::Unreachable.because(cause)
        })
    }

    /// Reads the response to `GET /member`.
    fn from_hello(text: &str) -> Option<Self> {
        let mut report = Self { protocol: 1, ..Self::default() };
        for (key, value) in text.lines().filter_map(|line| line.split_once(' ')) {
            match key {
                "protocol" => report.protocol = value.parse().ok()?,
                "needs" => report.cluster_protocol = value.parse().ok(),
                "name" => report.name = value.to_owned(),
                "url" => report.url = value.to_owned(),
                "cluster" if value != "0" => report.cluster = Some(value.to_owned()),
                "votes" if value == "no" => report.role = Some("replica".to_owned()),
                "listed" => report.listed.push(value.to_owned()),
                "member" => report.others.push(value.split_once(' ')?.1.to_owned()),
                _ => {}
            }
        }
        report.state = if report.others.is_empty() { "starting" } else { "running" }.to_owned();
        Some(report)
    }

    /// The URLs will be dialled, so they are bounded and spelled as members spell them.
    fn is_valid(&self) -> bool {
        let is_normal = |url: &String| normalize_url(url).is_ok_and(|normal| normal == *url);
        let lengths = [self.members().count(), self.listed.len(), self.moving.len()];
        lengths.iter().all(|length| *length <= MEMBERS_MAX)
            && self.urls().chain(&self.listed).chain([&self.url]).all(is_normal)
    }

    /// `None` for a cluster without shards.
    pub(crate) fn shard_count(&self) -> Option<u16> {
        self.shards.as_ref().map(|shards| shards.count)
    }

    /// `None` also while the member starts, when it does not know the health of the shards yet.
    pub(crate) fn running_shards(&self) -> Option<&Shards> {
        self.shards.as_ref().filter(|_| self.state != "starting")
    }

    pub(crate) fn spread(&self) -> Option<&Spread> {
        self.shards.as_ref()?.spread.as_ref()
    }

    pub(crate) const fn layout(&self) -> Layout {
        match self.shards {
            None => Layout::NoShards,
            Some(Shards { spread: None, .. }) => Layout::Everywhere,
            Some(_) => Layout::Spread,
        }
    }

    /// True if it has a replica of the shard, even a failed one.
    pub(crate) fn has_replica(&self, shard: u16) -> bool {
        self.spread().is_none_or(|spread| spread.local.contains(&shard)) || self.has_failed(shard)
    }

    pub(crate) fn set_aside(&self) -> &[String] {
        self.shards.as_ref().map_or(&[], Shards::set_aside)
    }

    pub(crate) fn stores_verdicts(&self) -> bool {
        self.shards.as_ref().is_some_and(|shards| shards.stores_verdicts)
    }

    pub(crate) fn has_failed(&self, shard: u16) -> bool {
        self.shards.as_ref().is_some_and(|shards| shards.failed.contains(&shard))
    }

    /// True if its replica of the shard, or its state without shards, is known to differ from the others.
    pub(crate) fn differs(&self, shard: Option<u16>) -> bool {
        match self.shards.as_ref().zip(shard) {
            Some((shards, shard)) => shards.different.contains(&shard),
            None => self.shards.is_none() && self.problems.iter().any(|it| it.kind == "different_replica"),
        }
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &String> {
        self.voters.iter().chain(&self.learners).chain(&self.replicas).chain(&self.others)
    }

    /// Where the members may run.
    pub(crate) fn urls(&self) -> impl Iterator<Item = &String> {
        self.members().chain(self.moving.iter().map(|it| &it.to))
    }

    pub(crate) fn moves_to(&self, member: &str) -> Option<&String> {
        self.moving.iter().find(|it| it.from == member).map(|it| &it.to)
    }

    pub(crate) const fn is_old(&self) -> bool {
        self.release.is_none()
    }

    pub(crate) fn leads(&self) -> bool {
        self.role.as_deref() == Some("leader")
    }
}

/// An overloaded member responds with 503, or closes the connection. Then this asks again, within the response timeout.
fn get_patiently(client: &Client, address: &str, path: &str) -> Result<GetReply, Problem> {
    let (mut options, began) = (client.options.clone(), Instant::now());
    loop {
        let response = client.request(&options, address, path, None);
        options.timeout = client.options.timeout.saturating_sub(began.elapsed() + RETRY_PAUSE);
        let may_pass = response.as_ref().map_or_else(|none| none.may_have_arrived, is_overloaded);
        if !may_pass || options.timeout < RETRY_PAUSE {
            return response.map_err(|none| none.problem);
        }
        thread::sleep(RETRY_PAUSE);
    }
}
