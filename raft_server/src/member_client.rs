//! Queries other members over HTTP: `/version` reports their release, and whether they are raft_server
//! members.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use raftring::{ClusterId, Cores, GetOptions, GetReply, Tls};
use serde::{Deserialize, Serialize};

use crate::etcd::member::Member;
use crate::tls::{NO_PEER_CERTIFICATE, needs_certificate};

/// The timeout for one response. etcd itself has no limit here.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The response to `GET /version`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub(crate) struct VersionAnswer {
    /// The release, such as `3.4.23`; `not_decided` from a raft server that does not know it yet.
    pub(crate) etcdserver: String,
    /// Only raft servers send this.
    #[serde(default)]
    pub(crate) raft_server: Option<OwnKind>,
    /// The response to `GET /members`, if it was requested.
    #[serde(skip)]
    pub(crate) members: Option<Vec<Member>>,
}

/// What raft servers report to each other in `/version`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct OwnKind {
    /// From a leader: entries beyond this index are needed by a member that cannot read raft servers'
    /// snapshots.
    pub(crate) needed_beyond: Option<u64>,
    /// The member is an initial member of a cluster that has not elected a leader yet.
    #[serde(default)]
    pub(crate) awaits_cluster: bool,
}

impl VersionAnswer {
    pub(crate) fn awaits_cluster(&self) -> bool {
        self.raft_server.as_ref().is_some_and(|own| own.awaits_cluster)
    }
}

/// The responses of the members that responded.
pub(crate) type Versions = HashMap<u64, VersionAnswer>;

/// Uses the certificate of this member.
#[derive(Clone)]
pub(crate) struct MemberClient {
    cores: Cores,
    options: GetOptions,
}

impl MemberClient {
    pub(crate) fn new(cores: Cores, tls: Option<Tls>) -> Self {
        let mut options = GetOptions::within(TIMEOUT);
        options.tls = tls;
        // As in etcd, the scheme of each URL decides about its TLS.
        options.allow_plaintext = true;
        Self { cores, options }
    }

    /// Asks each member, trying its URLs in order, for its version and, if `with_members`, for the members
    /// that it knows.
    pub(crate) fn versions(&self, members: Vec<(u64, Vec<String>)>, with_members: bool) -> Versions {
        let ask = |url: &String| self.version(url, with_members).ok();
        members.into_iter().filter_map(|(id, urls)| Some((id, urls.iter().find_map(ask)?))).collect()
    }

    fn version(&self, url: &str, with_members: bool) -> Result<VersionAnswer> {
        let mut answer: VersionAnswer = serde_json::from_slice(&self.get(url, "/version")?.body)?;
        if with_members {
            answer.members = self.members(url).ok().map(|(_, members)| members);
        }
        Ok(answer)
    }

    /// The cluster of a member, and the members that it knows.
    pub(crate) fn members(&self, url: &str) -> Result<(ClusterId, Vec<Member>)> {
        let reply = self.get(url, "/members")?;
        let cluster = reply.cluster_id.with_context(|| format!("{url}/members does not name the cluster"))?;
        let members = serde_json::from_slice(&reply.body).with_context(|| format!("{url}/members"))?;
        Ok((cluster, members))
    }

    fn get(&self, url: &str, path: &str) -> Result<GetReply> {
        ensure!(self.options.tls.is_some() || !needs_certificate(url), "{url}{path}: {NO_PEER_CERTIFICATE}");
        let reply = raftring::get(&self.cores, &self.options, url, path);
        let reply = reply.map_err(|error| anyhow!("{url}{path}: {error}"))?;
        ensure!(reply.status == 200, "{url}{path} responds with status {}", reply.status);
        Ok(reply)
    }
}
