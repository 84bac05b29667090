//! Why a request is rejected, with the status and text of each response.

use std::borrow::Cow;

use crate::proto::http::head::HeadError;
use crate::proto::version::Incompatible;

/// Why a request gets an error response. etcd's clients match the texts literally.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Refusal {
    /// The head is invalid.
    BadHead(HeadError),
    /// Unknown path.
    NotFound,
    /// The method is not the allowed method, which this variant names.
    MethodNotAllowed(&'static str),
    /// A version header is invalid. Go's handler panics here and cuts the connection.
    BadVersionHeader,
    /// The releases are incompatible ("Version check" in [the protocol](crate::manual::protocol)).
    IncompatibleVersion(Incompatible),
    /// The request is from another cluster, or names none.
    ClusterIdMismatch,
    /// The path is not a stream's path.
    InvalidPath,
    /// The path does not end with a member id.
    InvalidFrom,
    /// The member was permanently removed. An etcd member that receives this **shuts down**.
    RemovedMember,
    /// The client is not a known member (yet).
    SenderNotFound,
    /// The request is for another member.
    ToFieldMismatch,
    /// The body of a message is incomplete.
    ReadMessage,
    /// The body is not a valid message.
    UnmarshalMessage,
    /// The application did not accept a message. (Never 403: an etcd member that receives it stops.)
    ProcessMessage,
    /// A message that cannot be meant for this member; the response has the same text.
    ImplausibleMessage,
    /// The body exceeds our limit.
    MessageTooLarge,
    /// Too many concurrent requests.
    Busy,
    /// The message that precedes a snapshot's database is invalid, with the reason.
    SnapshotMessage(String),
    /// The message that precedes a snapshot's database is not a MsgSnap.
    SnapshotType,
    /// The snapshot was not persisted, with the reason.
    SnapshotSave(String),
    /// Not enough disk space for the snapshot.
    SnapshotSpace,
    /// The database exceeds our limit.
    SnapshotTooLarge,
    /// The sender wants to resume at a different offset than we have: it starts over.
    SnapshotOffset,
    /// The application did not accept the snapshot, with the reason.
    SnapshotProcess(String),
    /// The body of a probe, or of a request for the application, is incomplete.
    ReadBody,
    /// The body of a probe, or of a request for the application, exceeds its limit.
    BodyTooLarge,
    /// The application did not respond to a request for one of its own paths in time.
    HostTimeout,
    /// The application dropped a request for one of its paths without a response.
    HostSilent,
    /// Another process speaks for the member that the request is from.
    DuplicateId,
}

impl Refusal {
    /// The HTTP status.
    pub const fn status(&self) -> u16 {
        self.response().0
    }

    /// The text in the body, without the final line feed: etcd's ("Stream handshake: the server's checks", "Pipeline: the
    /// server's checks" and "Snapshots: the receiver" in [the protocol](crate::manual::protocol)), or our own if etcd has none.
    pub fn text(&self) -> Cow<'static, str> {
        let text = self.response().1;
        match self {
            Self::BadHead(error) => format!("{text}: {error}").into(),
            Self::SnapshotMessage(why) | Self::SnapshotSave(why) | Self::SnapshotProcess(why) => {
                format!("{text} ({why})").into()
            }
            _ => text.into(),
        }
    }

    const fn response(&self) -> (u16, &'static str) {
        match self {
            Self::BadHead(HeadError::Expect) => (417, "bad request"),
            Self::BadHead(_) => (400, "bad request"),
            Self::NotFound => (404, "404 page not found"),
            Self::MethodNotAllowed(_) => (405, "Method Not Allowed"),
            Self::BadVersionHeader => (400, "bad version header"),
            Self::IncompatibleVersion(_) => (412, INCOMPATIBLE_VERSION),
            Self::ClusterIdMismatch => (412, CLUSTER_ID_MISMATCH),
            Self::InvalidPath => (404, "invalid path"),
            Self::InvalidFrom => (404, "invalid from"),
            Self::RemovedMember => (410, "removed member"),
            Self::SenderNotFound => (404, "error sender not found"),
            Self::ToFieldMismatch => (412, "to field mismatch"),
            Self::ReadMessage => (400, "error reading raft message"),
            Self::UnmarshalMessage => (400, "error unmarshalling raft message"),
            Self::ProcessMessage | Self::ImplausibleMessage => (500, "error processing raft message"),
            Self::MessageTooLarge => (413, "raft message too large"),
            Self::Busy => (503, "too many requests in flight"),
            Self::SnapshotMessage(_) => (400, "failed to decode raft message"),
            Self::SnapshotType => (400, "wrong raft message type"),
            Self::SnapshotSave(_) => (500, "failed to save KV snapshot"),
            Self::SnapshotSpace => (507, "not enough disk space for the snapshot"),
            Self::SnapshotTooLarge => (413, "the snapshot is too large"),
            Self::SnapshotOffset => (409, "the snapshot offset does not match"),
            Self::SnapshotProcess(_) => (500, "failed to process raft message"),
            Self::ReadBody => (400, "error reading the body of the request"),
            Self::BodyTooLarge => (413, "the body of the request is too large"),
            Self::HostTimeout => (503, "the application did not respond in time"),
            Self::HostSilent => (500, "the application did not respond"),
            Self::DuplicateId => (412, DUPLICATE),
        }
    }

    /// True if it counts as a failed handshake. A slow application or a full disk is not the client's fault,
    /// and counting it would lock out members.
    pub const fn is_clients_fault(&self) -> bool {
        !matches!(
            self,
            Self::DuplicateId
                | Self::HostTimeout
                | Self::HostSilent
                | Self::ProcessMessage
                | Self::SnapshotProcess(_)
                | Self::SnapshotSave(_)
                | Self::SnapshotSpace
        )
    }

    /// True if the client gets its response however often it asks. It would take a silent close for a member that is down.
    #[cfg(feature = "io")]
    pub(crate) const fn is_owed(&self) -> bool {
        matches!(self, Self::SenderNotFound | Self::RemovedMember | Self::Busy)
    }

    /// True if the connection is closed without a response.
    pub const fn is_silent(&self) -> bool {
        matches!(self, Self::BadHead(error) if error.is_silent())
    }
}

/// What client and server compare: rafthttp's `errIncompatibleVersion` and `ErrClusterIDMismatch`.
const INCOMPATIBLE_VERSION: &str = "incompatible version";
const CLUSTER_ID_MISMATCH: &str = "cluster ID mismatch";

/// The reason for which a process is refused, in a response or in the `end` frame of a link.
pub(crate) const DUPLICATE: &str = "another process has this ID";

/// Which precondition the other member does not accept: the reason of a 412.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Precondition {
    /// Our release.
    #[error("{}", INCOMPATIBLE_VERSION)]
    IncompatibleVersion,
    /// The other member belongs to another cluster.
    #[error("{}", CLUSTER_ID_MISMATCH)]
    ClusterIdMismatch,
    /// Another text, escaped for logs.
    #[error("unhandled error \"{0}\" when precondition failed")]
    Other(String),
}

impl Precondition {
    /// Interprets the body of a 412, or its beginning; etcd matches it literally.
    pub fn of_text(body: &[u8]) -> Self {
        let text = body.strip_suffix(b"\n").unwrap_or(body);
        match std::str::from_utf8(text) {
            Ok(INCOMPATIBLE_VERSION) => Self::IncompatibleVersion,
            Ok(CLUSTER_ID_MISMATCH) => Self::ClusterIdMismatch,
            _ => Self::Other(loggable(text)),
        }
    }
}

/// Makes a remote text safe for logs: one line of visible ASCII, from at most 200 bytes.
pub(in crate::proto) fn loggable(text: &[u8]) -> String {
    text[..text.len().min(200)].escape_ascii().to_string()
}
