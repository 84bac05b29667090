//! `GET /status`, and the server's own metrics.

use std::fmt::Write as _;
use std::time::Duration;

use raft::StateRole;
use raftring::{MemberId, RoundTripper, Transport};
use serde::Serialize;

use super::Node;
use crate::etcd::peer::version_json;
use crate::etcd::rpc::AlarmType;
use crate::health::Health;

/// Ids are in hexadecimal.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    id: String,
    name: String,
    cluster: String,
    /// `0` if there is none.
    leader: String,
    role: &'static str,
    term: u64,
    commit: u64,
    applied: u64,
    revision: i64,
    /// What the leader has decided on, or `not_decided`.
    cluster_version: String,
    log_digest: LogDigest,
    kv_digest: String,
    /// Always 0, because the server exits on an entry that it cannot apply. Kept for programs that read it.
    not_understood: u64,
    removed: bool,
    log: LogStatus,
    peers: Vec<PeerStatus>,
    #[serde(skip)]
    meters: Meters,
    #[serde(skip)]
    pub(crate) health: Health,
}

/// The digest of the entries `from` to `to`.
#[derive(Debug, Serialize)]
struct LogDigest {
    from: u64,
    to: u64,
    hash: String,
}

#[derive(Debug, Serialize)]
struct LogStatus {
    /// Index of the newest snapshot.
    snapshot: u64,
    entries: u64,
    /// On disk.
    bytes: usize,
}

#[derive(Debug, Serialize)]
struct PeerStatus {
    id: String,
    name: String,
    urls: Vec<String>,
    learner: bool,
    /// The peer's match index, if this member is the leader.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    matched: Option<u64>,
    /// Measured on the streams between raftring members, and by probes otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    round_trip_ms: Option<f64>,
    /// `None` if the peer is not active.
    active_since_s: Option<f64>,
    /// Both streams use one connection, as between raftring members.
    link: bool,
    #[serde(skip)]
    member: MemberId,
}

/// Counters of the raft loop.
#[derive(Clone, Debug, Default)]
pub(super) struct Meters {
    pub(super) rounds: u64,
    pub(super) syncs: u64,
    pub(super) sync_time: Duration,
    pub(super) proposed: u64,
    pub(super) waiting: usize,
    pub(super) messages: u64,
    pub(super) refused: u64,
}

impl Node {
    pub(super) fn status(&self) -> Status {
        let (raft, store) = (&self.raft.raft, self.raft.store());
        let version = self.state.cluster_version();
        let digest = self.state.log_digest();
        let peers = self.others().map(|member| PeerStatus {
            id: format!("{:x}", member.id),
            name: member.attributes.name.clone(),
            urls: member.peer_urls.clone(),
            learner: member.is_learner,
            matched: self.matched(member.id),
            round_trip_ms: None,
            active_since_s: None,
            link: false,
            member: MemberId(member.id),
        });
        Status {
            id: format!("{:x}", self.id),
            name: self.flags.name.clone(),
            cluster: self.cluster.to_string(),
            leader: format!("{:x}", raft.leader_id),
            role: match raft.state {
                StateRole::Leader => "leader",
                StateRole::Follower => "follower",
                StateRole::Candidate => "candidate",
                StateRole::PreCandidate => "pre-candidate",
            },
            term: raft.term,
            commit: raft.raft_log.committed,
            applied: self.state.applied(),
            revision: self.state.revision(),
            cluster_version: version.map_or_else(|| "not_decided".to_owned(), |version| version.to_string()),
            log_digest: LogDigest { from: digest.from, to: digest.to, hash: format!("{:016x}", digest.hash) },
            kv_digest: format!("{:016x}", self.state.kv_digest()),
            not_understood: 0,
            removed: self.removed.is_some(),
            log: LogStatus {
                snapshot: store.snapshot_metadata().index,
                entries: store.len(),
                bytes: store.bytes(),
            },
            peers: peers.collect(),
            meters: Meters {
                waiting: self.proposals.len(),
                syncs: self.raft.store().syncs().count(),
                sync_time: self.raft.store().syncs().time(),
                ..self.meters.clone()
            },
            health: self.health(),
        }
    }

    fn health(&self) -> Health {
        let alarms = [(AlarmType::NoSpace, "NOSPACE"), (AlarmType::Corrupt, "CORRUPT")].into_iter();
        Health {
            has_leader: self.leader() != 0,
            is_learner: self.state.member(self.id).is_some_and(|member| member.is_learner),
            alarms: alarms.filter_map(|(alarm, name)| self.state.has_alarm(alarm).then_some(name)).collect(),
            version: version_json(&self.view()),
        }
    }
}

impl Status {
    /// Adds what the transport knows about the peers. This waits for the cores, so the raft loop must not
    /// call it.
    pub(crate) fn add_connections(&mut self, transport: &Transport) {
        for peer in &mut self.peers {
            peer.active_since_s =
                transport.active_since(peer.member).map(|since| since.elapsed().as_secs_f64());
            let stats = transport.peer_stats(peer.member);
            peer.link = stats.as_ref().is_some_and(|stats| stats.msgapp.is_link && stats.message.is_link);
            let measured = stats.and_then(|stats| Some(stats.round_trips?.quantile(0.5)));
            let probed = || Some(transport.probe(peer.member, RoundTripper::Snapshot)?.round_trip);
            let round_trip = measured.or_else(probed).filter(|time| !time.is_zero());
            peer.round_trip_ms = round_trip.map(|time| time.as_secs_f64() * 1e3);
        }
    }

    /// In the text format of Prometheus.
    pub(crate) fn metrics_text(&self) -> String {
        let meters = &self.meters;
        let (has_leader, is_leader) = (self.leader != "0", self.leader == self.id);
        let metrics = [
            ("has_leader", "Whether a leader is known.", f64::from(has_leader)),
            ("is_leader", "Whether this member is the leader.", f64::from(is_leader)),
            ("term", "The current raft term.", self.term as f64),
            ("committed_index", "The commit index.", self.commit as f64),
            ("applied_index", "The applied index.", self.applied as f64),
            ("log_entries", "Entries in the log.", self.log.entries as f64),
            ("log_bytes", "The size of the log on disk.", self.log.bytes as f64),
            ("proposals_pending", "Proposals that wait to be applied.", meters.waiting as f64),
            ("rounds_total", "Rounds of the raft loop.", meters.rounds as f64),
            ("syncs_total", "Log writes that were fsynced.", meters.syncs as f64),
            ("proposals_total", "Proposals that were made.", meters.proposed as f64),
            ("messages_total", "Messages received from other members.", meters.messages as f64),
            ("messages_refused_total", "Received messages that were refused.", meters.refused as f64),
            ("entries_not_understood_total", "Always 0: the server exits on such an entry.", 0.0),
            ("sync_seconds_total", "Time spent on fsynced log writes.", meters.sync_time.as_secs_f64()),
        ];
        let mut text = String::new();
        for (name, help, value) in metrics {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("raft_server_{name}");
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
        }
        text
    }
}
