//! The server's side of the handshake: decides whether a request is served. See [the protocol](crate::manual::protocol), "Order of the
//! checks", "Members that announce themselves", "Stream handshake: the server's checks" and "Pipeline: the server's checks".

use crate::id::MemberId;
use crate::proto::http::head::{HeadError, PeerHeaders, RequestHead};
use crate::proto::peer_url::PeerUrls;
use crate::proto::stream_kind::StreamKind;
use crate::proto::version::{Version, Versions};

use super::{Endpoint, Identity, Refusal};

/// What the checks need to know about the cluster's members.
pub trait Membership {
    /// True if the member was permanently removed from the cluster. Its requests are answered with 410, and
    /// an etcd member that receives a 410 shuts down, so this must be certain.
    fn is_id_removed(&self, id: MemberId) -> bool;

    /// True if the member is a *peer*; a remote is not enough.
    fn is_known_peer(&self, id: MemberId) -> bool;
}

/// A request that is served.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Accepted {
    /// Attach the connection to this stream writer, and respond with
    /// [`write_stream_accepted`](super::write_stream_accepted) immediately.
    Stream {
        /// Which of the peer's streams.
        kind: StreamKind,
        /// The member that dialled.
        peer: MemberId,
        /// Whether the client echoes link heartbeats; the response confirms it.
        echoes: bool,
    },
    /// Read one message from the body.
    Pipeline(Option<Introduction>),
    /// Read a message and a database from the body.
    Snapshot(Option<Introduction>),
    /// Respond with how much of the snapshot named in the headers has been received.
    SnapshotPartial,
    /// Respond that this member is healthy.
    Probing,
}

/// A sender announced its id and URLs: add it as a remote unless it is known (`AddRemote`, "Members that announce
/// themselves" in [the protocol](crate::manual::protocol)). The announcement is not authenticated.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Introduction {
    /// The announced id; neither 0 nor our own.
    pub member: MemberId,
    /// The announced peer URLs.
    pub peer_urls: PeerUrls,
}

/// A request that is rejected. Respond with [`write_refused`](super::write_refused), then close.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RefusedRequest {
    /// The reason.
    pub refusal: Refusal,
    /// Determines the headers of the response; `None` if the path is unknown or was not read.
    pub endpoint: Option<Endpoint>,
    /// The n of HTTP/1.n in the response.
    pub version_minor: u8,
    /// Set if the request is rejected only because the member is not known yet.
    pub introduction: Option<Introduction>,
}

/// Checks a request, with etcd's checks in etcd's order.
pub fn accept(
    head: &RequestHead<'_>,
    own: &Identity,
    members: &impl Membership,
) -> Result<Accepted, RefusedRequest> {
    let endpoint = Endpoint::of_path(head.path);
    check(endpoint, head, own, members).map_err(|refusal| {
        let unknown = head.path.rsplit('/').next().filter(|_| refusal == Refusal::SenderNotFound);
        let introduction = introduction(&head.headers, own, unknown);
        RefusedRequest { refusal, endpoint, version_minor: head.version_minor, introduction }
    })
}

fn check(
    endpoint: Option<Endpoint>,
    head: &RequestHead<'_>,
    own: &Identity,
    members: &impl Membership,
) -> Result<Accepted, Refusal> {
    let endpoint = endpoint.ok_or(Refusal::NotFound)?;
    if let Some(method) = endpoint.method().filter(|&method| method != head.method) {
        return Err(Refusal::MethodNotAllowed(method));
    }
    if endpoint != Endpoint::Probing {
        check_cluster(&head.headers, own)?;
    }
    let introduction = || introduction(&head.headers, own, head.headers.server_from);
    match endpoint {
        Endpoint::Stream => accept_stream(head, own, members),
        Endpoint::Pipeline => Ok(Accepted::Pipeline(introduction())),
        Endpoint::Snapshot => Ok(Accepted::Snapshot(introduction())),
        Endpoint::SnapshotPartial => Ok(Accepted::SnapshotPartial),
        Endpoint::Probing => Ok(Accepted::Probing),
    }
}

/// "Order of the checks" in [the protocol](crate::manual::protocol), `checkClusterCompatibilityFromHeader`.
fn check_cluster(headers: &PeerHeaders<'_>, own: &Identity) -> Result<(), Refusal> {
    let parse = |value| Version::parse_header(value).ok_or(Refusal::BadVersionHeader);
    let remote =
        Versions { server: parse(headers.server_version)?, min_cluster: parse(headers.min_cluster_version)? };
    own.versions.check_compatibility(&remote).map_err(Refusal::IncompatibleVersion)?;
    if headers.cluster_id != Some(own.cluster.to_string().as_str()) {
        return Err(Refusal::ClusterIdMismatch);
    }
    Ok(())
}

/// "Stream handshake: the server's checks" in [the protocol](crate::manual::protocol).
fn accept_stream(
    head: &RequestHead<'_>,
    own: &Identity,
    members: &impl Membership,
) -> Result<Accepted, Refusal> {
    let below = head.path.strip_prefix(Endpoint::STREAM_PREFIX).unwrap_or_default();
    let (kind, from) = below.rsplit_once('/').ok_or(Refusal::InvalidPath)?;
    let kind = StreamKind::from_path_element(kind).ok_or(Refusal::InvalidPath)?;
    let peer: MemberId = from.parse().map_err(|_| Refusal::InvalidFrom)?;
    if members.is_id_removed(peer) {
        return Err(Refusal::RemovedMember);
    }
    let is_for_other = head.headers.raft_to != Some(own.member.to_string().as_str());
    // A member that has dialled its own address would otherwise wait to be added there.
    let is_own_dial = peer == own.member && is_for_other;
    if !members.is_known_peer(peer) && !is_own_dial {
        return Err(Refusal::SenderNotFound);
    }
    if is_for_other {
        return Err(Refusal::ToFieldMismatch);
    }
    Ok(Accepted::Stream { kind, peer, echoes: own.echoes && head.echoes })
}

/// Invalid URLs are ignored; etcd panics ("Input that etcd does not survive" in [the protocol](crate::manual::protocol)).
fn introduction(headers: &PeerHeaders<'_>, own: &Identity, from: Option<&str>) -> Option<Introduction> {
    let member = from?.parse().ok().filter(|&member| member != MemberId(0) && member != own.member)?;
    let peer_urls = PeerUrls::parse_header(headers.peer_urls?).ok()?;
    if has_unix(&peer_urls) && !own.peer_urls.as_ref().is_some_and(has_unix) {
        return None;
    }
    Some(Introduction { member, peer_urls })
}

/// An unknown sender on the network must not make this member connect to local unix sockets. If our own URLs
/// include one, all members run on this machine.
fn has_unix(urls: &PeerUrls) -> bool {
    urls.as_slice().iter().any(|url| url.scheme().is_unix())
}

impl RefusedRequest {
    /// A request whose head is invalid.
    pub const fn bad_head(error: HeadError) -> Self {
        Self { refusal: Refusal::BadHead(error), endpoint: None, version_minor: 1, introduction: None }
    }

    /// A request that was accepted and failed later.
    pub const fn later(refusal: Refusal, endpoint: Endpoint, version_minor: u8) -> Self {
        Self { refusal, endpoint: Some(endpoint), version_minor, introduction: None }
    }
}

#[cfg(test)]
pub(in crate::proto) mod tests;
