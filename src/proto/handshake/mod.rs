//! Handshakes: the checks that client and server make before they exchange messages. See [the protocol](crate::manual::protocol), "Common
//! headers and checks", "Stream handshake" and "Pipeline: the server's checks".
//!
//! ```text
//!   client                                     server
//!   write_stream_request ──GET /raft/stream/..──▶ accept ──▶ Accepted::Stream: attach
//!   judge ◀──200, body stays open─────────────────┘    └──▶ RefusedRequest: write, close
//!     └──▶ Established, or DialRefusal
//! ```

mod accept;
mod endpoint;
#[cfg(feature = "io")]
pub(super) mod extra_header;
mod judge;
mod refusal;
mod request;
mod response;
#[cfg(feature = "io")]
pub(crate) mod start;

#[doc(inline)]
pub use super::snapshot::SnapshotIdentity;
#[cfg(test)]
pub(in crate::proto) use accept::tests;
pub use accept::{Accepted, Introduction, Membership, RefusedRequest, accept};
pub use endpoint::Endpoint;
pub use judge::{DIAL_BODY_BYTES_MAX, DialRefusal, Established, judge, needs_body};
#[cfg(feature = "io")]
pub(crate) use refusal::DUPLICATE;
pub(in crate::proto) use refusal::loggable;
pub use refusal::{Precondition, Refusal};
pub use request::{
    SnapshotPart, write_link_request, write_pipeline_request, write_probing_request,
    write_snapshot_partial_request, write_snapshot_request, write_stream_request,
};
pub use response::{
    write_link_accepted, write_no_content, write_refused, write_snapshot_offset, write_stream_accepted,
};

use crate::id::{ClusterId, MemberId};
use crate::proto::peer_url::PeerUrls;
use crate::proto::version::Versions;

/// How the local member identifies itself, in requests and responses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// Our member id.
    pub member: MemberId,
    /// Our cluster.
    pub cluster: ClusterId,
    /// Our release, and the oldest that it is compatible with.
    pub versions: Versions,
    /// Our peer URLs. Without them a member that does not know us yet cannot connect to us.
    pub peer_urls: Option<PeerUrls>,
    /// Whether to offer echoing link heartbeats, and to request echoes from peers that offer them.
    pub echoes: bool,
}

impl Identity {
    /// The cluster id of a response, escaped for logs, if it is not ours.
    pub fn other_cluster(&self, received: Option<&str>) -> Option<String> {
        let theirs = received.filter(|&theirs| theirs != self.cluster.to_string())?;
        Some(loggable(theirs.as_bytes()))
    }
}
