//! The client's side of the handshake: interprets the response to a stream request. See [the protocol](crate::manual::protocol), "The
//! client's reading of the response".

use std::cmp::Ordering;
use std::time::Duration;

use crate::proto::http::head::{Framing, HeadError, ResponseHead};
use crate::proto::version::Version;

use super::refusal::DUPLICATE;
use super::{Identity, Precondition, loggable};

/// How much of an error response's body is read: enough for a sentence.
pub const DIAL_BODY_BYTES_MAX: usize = 4 << 10;

/// A dial that succeeded: frames follow in the body.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Established {
    /// How the body is framed.
    pub framing: Framing,
    /// Whether the server wants its link heartbeats echoed, which the request has offered.
    pub echoes: bool,
}

/// A dial that failed although a response arrived.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum DialRefusal {
    /// The response's head is invalid.
    #[error("bad response: {0}")]
    BadHead(HeadError),
    /// `X-Server-Version` is not a version. etcd crashes here.
    #[error("the response's X-Server-Version is invalid")]
    BadVersionHeader,
    /// The server's release is older than ours and not in the table of "Releases that support streams" in
    /// [the protocol](crate::manual::protocol).
    #[error("unsupported stream type")]
    UnsupportedStreamType,
    /// The response is from another cluster.
    #[error("the response is from another cluster, \"{theirs}\"")]
    ClusterIdMismatchInReply {
        /// Its cluster id, escaped for logs.
        theirs: String,
    },
    /// 410: the local member was permanently removed from the cluster.
    #[error("the member has been permanently removed from the cluster")]
    RemovedMember,
    /// 404: the peer does not know the local member yet.
    #[error("the peer failed to find the local member")]
    PeerDoesNotKnowUs,
    /// 412: the peer does not accept our release.
    #[error("{}", Precondition::IncompatibleVersion)]
    IncompatibleVersion,
    /// 412: the peer belongs to another cluster.
    #[error("{}", Precondition::ClusterIdMismatch)]
    ClusterIdMismatch,
    /// 412 with another text, escaped for logs.
    #[error("unhandled error \"{0}\" when precondition failed")]
    PreconditionFailed(String),
    /// Any other status.
    #[error("unhandled http status {0}")]
    UnexpectedStatus(u16),
    /// The response has neither a version nor a cluster id, which every member sends.
    #[error(
        "status {status}, not from an etcd or raftring member: a proxy, or another program? (\"{text}\")"
    )]
    NotAMember {
        /// The HTTP status.
        status: u16,
        /// The beginning of the body, escaped for logs.
        text: String,
    },
    /// The peer takes another process for the local member.
    #[error(
        "the peer has chosen another process with this member's ID: stop this one, or give the peer its URL"
    )]
    DuplicateId,
}

/// Whether [`judge`] needs the body: then read up to [`DIAL_BODY_BYTES_MAX`] of it.
pub const fn needs_body(head: &ResponseHead<'_>) -> bool {
    head.status == 412 || !is_of_member(head)
}

const fn is_of_member(head: &ResponseHead<'_>) -> bool {
    head.headers.server_version.is_some() || head.headers.cluster_id.is_some()
}

/// Interprets the response to a stream request, in etcd's order: the version before the status. But a
/// response without the headers of a member is reported with its status, whereas etcd assumes release 2.0.
///
/// `body` is the beginning of the body, without framing, if [`needs_body`]; otherwise it is ignored. A
/// response from another cluster is an error, while etcd only logs it: neither frames nor a 410 of another
/// cluster may reach our raft.
pub fn judge(head: &ResponseHead<'_>, body: &[u8], own: &Identity) -> Result<Established, DialRefusal> {
    if !is_of_member(head) {
        return Err(DialRefusal::NotAMember { status: head.status, text: loggable(body.trim_ascii()) });
    }
    let server_version =
        Version::parse_header(head.headers.server_version).ok_or(DialRefusal::BadVersionHeader)?;
    let is_older = server_version.cmp_minor(&own.versions.server) == Ordering::Less;
    if is_older && !server_version.supports_streams() {
        return Err(DialRefusal::UnsupportedStreamType);
    }
    if head.status == 412 {
        return Err(match Precondition::of_text(body) {
            Precondition::IncompatibleVersion => DialRefusal::IncompatibleVersion,
            Precondition::ClusterIdMismatch => DialRefusal::ClusterIdMismatch,
            Precondition::Other(text) if text == DUPLICATE => DialRefusal::DuplicateId,
            Precondition::Other(text) => DialRefusal::PreconditionFailed(text),
        });
    }
    if let Some(theirs) = own.other_cluster(head.headers.cluster_id) {
        return Err(DialRefusal::ClusterIdMismatchInReply { theirs });
    }
    match head.status {
        200 => Ok(Established { framing: head.framing, echoes: own.echoes && head.echoes }),
        404 => Err(DialRefusal::PeerDoesNotKnowUs),
        410 => Err(DialRefusal::RemovedMember),
        status => Err(DialRefusal::UnexpectedStatus(status)),
    }
}

/// Pause after a cluster mismatch, because each attempt is a critical event on both sides.
const MISMATCH_BACK_OFF: Duration = Duration::from_secs(10);

impl DialRefusal {
    /// Whether the peer becomes inactive (source: the stream, action: dial).
    pub const fn deactivates(&self) -> bool {
        !matches!(self, Self::UnsupportedStreamType)
    }

    /// Whether to report to the application that the local member was removed.
    pub const fn reports_removed(&self) -> bool {
        matches!(self, Self::RemovedMember)
    }

    /// Whether the server is a member with a different id than was dialled.
    pub const fn is_other_member(&self) -> bool {
        matches!(self, Self::PreconditionFailed(text) if matches!(text.as_bytes(), b"to field mismatch"))
    }

    /// Whether dials fail until a URL, a setting or a release is changed. A proxy responds with 5xx while its
    /// member starts.
    pub const fn is_lasting(&self) -> bool {
        self.is_other_member()
            || matches!(
                self,
                Self::UnsupportedStreamType
                    | Self::DuplicateId
                    | Self::NotAMember { status: ..500, .. }
                    | Self::ClusterIdMismatchInReply { .. }
                    | Self::IncompatibleVersion
                    | Self::ClusterIdMismatch
            )
    }

    /// How long to pause dialling this peer, in addition to the usual interval.
    pub const fn back_off(&self) -> Option<Duration> {
        match self {
            Self::ClusterIdMismatch | Self::ClusterIdMismatchInReply { .. } => Some(MISMATCH_BACK_OFF),
            _ => None,
        }
    }
}

impl From<HeadError> for DialRefusal {
    fn from(error: HeadError) -> Self {
        Self::BadHead(error)
    }
}

#[cfg(test)]
mod tests {
    use super::super::accept::tests::own;
    use super::*;
    use crate::proto::http::head::PeerHeaders;

    fn answer(status: u16, version: Option<&'static str>) -> ResponseHead<'static> {
        let headers = PeerHeaders { server_version: version, ..PeerHeaders::default() };
        ResponseHead {
            status,
            version_minor: 1,
            headers,
            framing: Framing::Chunked,
            keep_alive: true,
            echoes: false,
        }
    }

    fn judged(status: u16, version: Option<&'static str>) -> Result<Established, DialRefusal> {
        judge(&answer(status, version), b"", &own())
    }

    /// `TestStreamReaderDialResult`, and the table of "The client's reading of the response" in [the protocol](crate::manual::protocol).
    #[test]
    fn only_200_is_a_stream_and_only_410_is_reported() {
        for status in [200, 201, 204, 301, 403, 404, 405, 410, 412, 500] {
            let result = judged(status, Some("3.5.33"));
            assert_eq!(result.is_ok(), status == 200, "{status}");
            let reported = result.is_err_and(|refusal| refusal.reports_removed());
            assert_eq!(reported, status == 410, "{status}");
        }
        assert_eq!(judged(404, Some("3.5.0")), Err(DialRefusal::PeerDoesNotKnowUs));
        assert_eq!(judged(500, Some("3.5.0")), Err(DialRefusal::UnexpectedStatus(500)));
        assert_eq!(judged(204, Some("3.5.0")), Err(DialRefusal::UnexpectedStatus(204)));
    }

    /// `TestStreamReaderDialDetectUnsupport`.
    #[test]
    fn the_version_is_checked_before_the_status() {
        for status in [200, 404, 410, 412] {
            let mut unversioned = answer(status, None);
            unversioned.headers.cluster_id = Some("1a2b");
            assert_eq!(judge(&unversioned, b"", &own()), Err(DialRefusal::UnsupportedStreamType), "{status}");
            assert_eq!(judged(status, Some("2.4.0")), Err(DialRefusal::UnsupportedStreamType));
            assert_eq!(judged(status, Some("3.5")), Err(DialRefusal::BadVersionHeader));
        }
        for supported in ["2.1.0", "3.4.23", "3.5.0", "3.9.0", "4.0.0"] {
            assert!(judged(200, Some(supported)).is_ok(), "{supported}");
        }
    }

    #[test]
    fn a_412_is_interpreted_by_its_text() {
        let judged = |body: &[u8]| judge(&answer(412, Some("3.5.0")), body, &own()).expect_err("a 412");
        assert_eq!(judged(b"incompatible version\n"), DialRefusal::IncompatibleVersion);
        assert_eq!(judged(b"incompatible version"), DialRefusal::IncompatibleVersion);
        assert_eq!(judged(b"cluster ID mismatch\n"), DialRefusal::ClusterIdMismatch);
        let other = |text: &str| DialRefusal::PreconditionFailed(text.to_owned());
        assert_eq!(judged(b"to field mismatch\n"), other("to field mismatch"));
        assert_eq!(judged(b"cluster ID mismatch\n\n"), other(r"cluster ID mismatch\n"));
        assert_eq!(judged(b"\x1b[2J\xff"), other(r"\x1b[2J\xff"));
        assert_eq!(judged(&[b'a'; 4096]), other(&"a".repeat(200)));
        assert!(needs_body(&answer(412, Some("3.5.0"))));
        assert!(!needs_body(&answer(410, Some("3.5.0"))));
    }

    #[test]
    fn responses_from_another_cluster_are_rejected() {
        for status in [200, 410, 404, 500] {
            let mut head = answer(status, Some("3.5.0"));
            head.headers.cluster_id = Some("1a2c");
            let refusal = judge(&head, b"", &own()).expect_err("another cluster");
            assert_eq!(refusal, DialRefusal::ClusterIdMismatchInReply { theirs: "1a2c".to_owned() });
            assert!(!refusal.reports_removed());
            assert_eq!(refusal.back_off(), Some(Duration::from_secs(10)));
            head.headers.cluster_id = Some("1a2b");
            assert_ne!(judge(&head, b"", &own()), Err(refusal));
        }
    }

    #[test]
    fn every_error_but_one_deactivates_the_peer() {
        let all = [
            DialRefusal::BadHead(HeadError::Malformed),
            DialRefusal::BadVersionHeader,
            DialRefusal::ClusterIdMismatch,
            DialRefusal::IncompatibleVersion,
            DialRefusal::PeerDoesNotKnowUs,
            DialRefusal::PreconditionFailed(String::new()),
            DialRefusal::RemovedMember,
            DialRefusal::UnexpectedStatus(500),
        ];
        assert!(all.iter().all(DialRefusal::deactivates));
        assert!(!DialRefusal::UnsupportedStreamType.deactivates());
    }

    #[test]
    fn a_response_of_another_program_is_reported_with_its_status_and_text() {
        for status in [200, 404, 410, 412, 503] {
            let head = answer(status, None);
            assert!(needs_body(&head));
            let refusal = judge(&head, b"no upstream\x1b\n", &own()).expect_err("no member");
            assert_eq!(refusal, DialRefusal::NotAMember { status, text: r"no upstream\x1b".to_owned() });
            assert!(refusal.deactivates() && !refusal.reports_removed());
            assert_eq!(refusal.is_lasting(), status != 503);
        }
    }
}
