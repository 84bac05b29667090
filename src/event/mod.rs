//! Events of a transport, for logs and alerts, with their errors and reasons.

mod log_observer;
mod log_queue;
mod text;
#[cfg(feature = "tracing")]
mod tracing_observer;

pub use log_observer::{LogLine, LogObserver};
#[cfg(feature = "tracing")]
pub use tracing_observer::TracingObserver;

use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use thiserror::Error;

use crate::id::{ClusterId, MemberId};
use crate::proto::codec::{Implausible, StreamKind};
use crate::proto::connection::unreachable::{Setback, UnreachableReason};
use crate::proto::handshake::{DialRefusal, Refusal};
use crate::proto::link::NoLinkReason;
use crate::proto::pipeline::PostRefusal;
use crate::proto::probe::{RoundTripper, Warning};
use crate::proto::snapshot::{FileRefusal, NoSlot, SinkFailure, SizeMismatch};
use crate::proto::stream::ReadError;
use crate::raftpb::MessageClass;
use crate::sync::ExceededLimit;
use crate::tls::{TlsError, TlsFileError};

/// The direction in which a stream carries messages, as seen from this member.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Direction {
    /// This member dialled the stream and receives messages on it.
    Reader,
    /// The peer dialled the stream and this member sends messages on it.
    Writer,
}

/// Why messages were not sent.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum DropReason {
    /// The peer's queue was full, or the limit for all queues of the process was reached.
    LaneFull(ExceededLimit),
    /// The message was to be sent by `POST /raft`, and the connect failed or no acknowledgement arrived.
    PostFailed,
    /// The stream was lost while the messages were queued or being written.
    StreamLost,
    /// The application has paused the transport or cut off the peer.
    Paused,
    /// The message exceeds the frame size limit. A receiver would close the stream because of it.
    TooLarge,
    /// `to` is neither a peer nor a remote.
    UnknownPeer,
    /// The transport or the peer was stopped.
    Stopped,
    /// The queue was full, and this heartbeat was merged into a queued heartbeat: nothing is lost.
    Superseded,
    /// An injected fault dropped the message, or held it when the peer was stopped or moved.
    Injected,
    /// The message belongs to a [group](crate::GroupId), and the peer has no link that carries groups: it is
    /// not connected, runs an earlier release, or is an etcd member.
    NoGroups,
    /// The message's stream is down, and it may not be posted: it is an engine's, or `Config::post_fallback` is off.
    NoStream,
    /// The peer takes only Raft messages and this one is an [engine's](crate::Engine), or the reverse.
    Unsupported,
    /// The message has a type that links use for their own messages: 64 to 69, 70 with one response, or one of the two lowest
    /// numbers.
    ReservedType,
    /// `from` is not this member, and Raft does not forward messages of this type.
    WrongFrom,
    /// The indexes of a MsgApp's entries do not follow its own index.
    GapInEntries,
    /// A MsgReadIndex has no entry.
    LacksEntry,
    /// The message is an [engine's](crate::Engine), and the peer is connected only by etcd's streams.
    NoLink,
}

impl DropReason {
    /// All reasons. Later releases may add more.
    pub const ALL: &[Self] = &[
        Self::LaneFull(ExceededLimit::Messages),
        Self::LaneFull(ExceededLimit::Bytes),
        Self::LaneFull(ExceededLimit::Process),
        Self::PostFailed,
        Self::StreamLost,
        Self::Paused,
        Self::TooLarge,
        Self::UnknownPeer,
        Self::Stopped,
        Self::Superseded,
        Self::Injected,
        Self::NoGroups,
        Self::NoStream,
        Self::Unsupported,
        Self::ReservedType,
        Self::WrongFrom,
        Self::GapInEntries,
        Self::LacksEntry,
        Self::NoLink,
    ];

    /// True if the drop is reported to raft as an unreachable peer.
    pub(crate) const fn is_loss(self) -> bool {
        !matches!(self, Self::Paused | Self::Superseded | Self::Injected) && !self.is_invalid()
    }

    /// True if the application has built a message that no receiver accepts.
    const fn is_invalid(self) -> bool {
        matches!(self, Self::ReservedType | Self::WrongFrom | Self::GapInEntries | Self::LacksEntry)
    }

    /// The index in [`DropReason::ALL`], the name, and the explanation in a log.
    const fn row(self) -> (usize, &'static str, &'static str) {
        match self {
            Self::LaneFull(ExceededLimit::Messages) => (0, "lane_messages", "its queue is full"),
            Self::LaneFull(ExceededLimit::Bytes) => (1, "lane_bytes", "its queue is full"),
            Self::LaneFull(ExceededLimit::Process) => {
                (2, "process_bytes", "the queues of all transports are full")
            }
            Self::PostFailed => (3, "post_failed", "no acknowledgement arrived"),
            Self::StreamLost => (4, "stream_lost", "the stream closed"),
            Self::Paused => (5, "paused", "the peer is paused"),
            Self::TooLarge => (
                6,
                "too_large",
                "larger than `frames.frame_bytes_max`; limit the size of raft's messages, or raise it on all \
                 members",
            ),
            Self::UnknownPeer => {
                (7, "unknown_peer", "there is no such peer; call `add_peer` if it is a member")
            }
            Self::Stopped => (8, "stopped", "the peer or the transport was stopped"),
            Self::Superseded => (9, "superseded", "a newer heartbeat replaces them"),
            Self::Injected => (10, "injected", "fault injection"),
            Self::NoGroups => (11, "no_groups", "it has no link that carries raft groups"),
            Self::NoStream => (12, "no_stream", "it is not connected"),
            Self::Unsupported => {
                (13, "unsupported", "it takes another kind of messages; start all members in the same way")
            }
            Self::ReservedType => (14, "reserved_type", "their type is reserved; use `send_bytes`"),
            Self::WrongFrom => (15, "wrong_from", "their `from` is not this member"),
            Self::GapInEntries => (16, "gap_in_entries", "the indexes of the entries have gaps"),
            Self::LacksEntry => (17, "lacking", "a MsgReadIndex needs an entry; use `send_bytes`"),
            Self::NoLink => (18, "no_link", "it has no link; let proxies forward TCP"),
        }
    }

    pub(crate) const fn index(self) -> usize {
        self.row().0
    }

    /// The value of the label `Reason` in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().1
    }
}

/// Why a received message was not passed to the application.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum RejectReason {
    /// The message is invalid, or cannot occur on this stream.
    Implausible(Implausible),
    /// The application did not accept the messages in `Raft::process`, and the receive queue is full.
    HostFull,
    /// The application has paused the transport or cut off the peer.
    Paused,
    /// The application had not accepted the message when the peer was removed or moved, or the transport
    /// stopped.
    Stopped,
    /// An injected fault dropped the message, or held it when the peer was stopped or moved.
    Injected,
    /// The message is for a [group](crate::GroupId) that is not open here.
    UnknownGroup,
}

impl RejectReason {
    /// All reasons.
    pub const ALL: [Self; 9] = [
        Self::Implausible(Implausible::To),
        Self::Implausible(Implausible::From),
        Self::Implausible(Implausible::Entries),
        Self::HostFull,
        Self::Paused,
        Self::Stopped,
        Self::Injected,
        Self::Implausible(Implausible::Lacking),
        Self::UnknownGroup,
    ];

    /// The index in [`RejectReason::ALL`], the name, and the explanation in a log.
    const fn row(self) -> (usize, &'static str, &'static str) {
        match self {
            Self::Implausible(Implausible::To) => {
                (0, "wrong_to", "they are for another member; check the URLs of all members")
            }
            Self::Implausible(Implausible::From) => {
                (1, "wrong_from", "they are from another member; check the URLs of all members")
            }
            Self::Implausible(Implausible::Entries) => {
                (2, "gap_in_entries", "the indexes of the entries have gaps")
            }
            Self::HostFull => {
                (3, "host_full", "the application accepts no more; check its raft thread and its disk")
            }
            Self::Paused => (4, "paused", "the peer is paused"),
            Self::Stopped => (5, "stopped", "the peer or the transport was stopped"),
            Self::Injected => (6, "injected", "fault injection"),
            Self::Implausible(Implausible::Lacking) => (7, "lacking", "an entry is missing"),
            Self::UnknownGroup => (8, "unknown_group", "their raft groups are not open here"),
        }
    }

    pub(crate) const fn index(self) -> usize {
        self.row().0
    }

    /// The value of the label `Reason` in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().1
    }
}

/// Why a stream could not be opened.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum DialError {
    /// The host name could not be resolved.
    #[error("cannot resolve: {0}")]
    Resolve(String),
    /// The connection failed, or broke before the response was complete.
    #[error("{0}")]
    Connect(String),
    /// No connection or no response within the time limit.
    #[error("timed out waiting for a connection or a response")]
    Timeout,
    /// The response is not valid HTTP.
    #[error("malformed response: {0}")]
    Malformed(String),
    /// The peer refused the stream, or its version is incompatible.
    #[error("{0}")]
    Refused(DialRefusal),
    /// The TLS connection could not be established.
    #[error("{0}")]
    Tls(TlsError),
    /// This process lacks a resource, or cannot use the address. The text says what to do.
    #[error("{0}")]
    Local(String),
}

impl From<&DialError> for Setback {
    fn from(error: &DialError) -> Self {
        Self::Unreachable(match error {
            DialError::Resolve(_) => UnreachableReason::Unresolved,
            DialError::Connect(_) | DialError::Tls(TlsError::Closed(_)) => UnreachableReason::Down,
            DialError::Timeout | DialError::Tls(TlsError::Timeout) => UnreachableReason::Timeout,
            DialError::Local(_) => UnreachableReason::CannotDial,
            DialError::Malformed(_) => UnreachableReason::Incompatible,
            DialError::Tls(TlsError::Certificate(_) | TlsError::Refused(_)) => UnreachableReason::Certificate,
            DialError::Tls(_) => UnreachableReason::Tls,
            DialError::Refused(refusal) => match refusal {
                DialRefusal::RemovedMember => return Self::Removed,
                DialRefusal::PeerDoesNotKnowUs => UnreachableReason::NotAdded,
                DialRefusal::DuplicateId => UnreachableReason::DuplicateId,
                DialRefusal::ClusterIdMismatch | DialRefusal::ClusterIdMismatchInReply { .. } => {
                    UnreachableReason::WrongCluster
                }
                // A proxy responds so while its member is down or starts.
                DialRefusal::NotAMember { status: 502..=504, .. } => UnreachableReason::Down,
                _ if refusal.is_other_member() => UnreachableReason::WrongMember,
                _ => UnreachableReason::Incompatible,
            },
        })
    }
}

/// Why a `POST /raft` failed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum PostError {
    /// The host name could not be resolved.
    #[error("cannot resolve: {0}")]
    Resolve(String),
    /// The connection failed, or broke before the response was complete.
    #[error("{0}")]
    Connection(String),
    /// No connection, no progress, or no response within the time limit.
    #[error("timed out waiting for a connection, progress or a response")]
    Timeout,
    /// The response is not valid HTTP.
    #[error("malformed response: {0}")]
    Malformed(String),
    /// The peer refused the message.
    #[error("{0}")]
    Refused(PostRefusal),
    /// The TLS connection could not be established.
    #[error("{0}")]
    Tls(TlsError),
    /// The sending task panicked: a bug in raftring.
    #[error("the sending task panicked")]
    Panicked,
}

/// Why a snapshot, or the file of an engine, could not be sent.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The message is not a MsgSnap.
    #[error("the message is not a MsgSnap")]
    NotASnapshot,
    /// `to` is not a peer.
    #[error("member not found")]
    UnknownPeer,
    /// The application has paused the transport or cut off the peer.
    #[error("the peer is paused")]
    Paused,
    /// The limit for concurrent snapshots is reached.
    #[error("{0}")]
    Busy(NoSlot),
    /// The message that precedes the database is larger than receivers accept.
    #[error("the message of {bytes} bytes is larger than receivers accept")]
    MessageTooLarge {
        /// The size of the message.
        bytes: usize,
    },
    /// The [`SnapshotSource`](crate::SnapshotSource) returned an error, or has changed while it was sent.
    #[error("the source failed: {0}")]
    Source(String),
    /// The source returned more or fewer bytes than it had declared.
    #[error("{0}")]
    Size(SizeMismatch),
    /// The connection failed or broke.
    #[error("{0}")]
    Connection(String),
    /// The transfer was too slow for too long, or no response arrived.
    #[error("the transfer made no progress")]
    Stalled,
    /// The peer reports that this member was removed from the cluster (403).
    #[error("the member has been permanently removed from the cluster")]
    MemberRemoved,
    /// The peer refused the snapshot; the text is from its response.
    #[error("{0}")]
    Refused(String),
    /// The receiver's [sink](crate::SnapshotSink) has failed.
    #[error("{text}")]
    SinkFailed {
        /// The step that has failed, with the sink's error.
        failure: SinkFailure,
        /// The peer's response, escaped for logs.
        text: String,
    },
    /// The receiver has not taken the file of an engine.
    #[error("{0}")]
    File(FileRefusal),
    /// The application cancelled the transfer.
    #[error("the transfer was cancelled")]
    Cancelled,
    /// The peer was removed or moved, or the transport stopped.
    #[error("the peer or the transport was stopped")]
    Stopped,
    /// The sending task panicked: a bug in raftring, or in the application's source.
    #[error("the sending task panicked")]
    Panicked,
}

impl SnapshotError {
    /// The failure of the receiver's sink, if this is [`SnapshotError::SinkFailed`].
    #[must_use]
    pub fn sink_failure(&self) -> Option<SinkFailure> {
        let Self::SinkFailed { failure, .. } = self else { return None };
        Some(failure.clone())
    }
}

/// The log level of an event. Greater levels are less important.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Level {
    /// This member does not work as it should: raise an alarm.
    Error,
    /// A problem that does not resolve itself, at this or another member.
    Warn,
    /// A change of state.
    Info,
    /// A consequence of other events, or an event that may occur many times a second.
    Debug,
}

/// Something that happened in a transport. [`Observer::event`] receives it.
///
/// Displayed as one line, without control characters, whatever other members have sent. [`LogObserver`] logs events.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "most fields are described by their event")]
pub enum Event {
    /// A peer or remote became active: a stream was opened, or a `POST` succeeded while no dials are failing.
    PeerActive { peer: MemberId },
    /// A peer or remote became inactive: a stream, heartbeat or post failed. The reason is
    /// `failed to <action> <peer> on <source> (<reason>)`, as etcd words it.
    PeerInactive { peer: MemberId, reason: String },
    /// Dials to a peer have failed for 5 s, or fail because of a wrong URL, setting or release. Reported at
    /// most once a minute; each failed dial is also an [`Event::DialFailed`].
    PeerUnreachable {
        peer: MemberId,
        /// The URL that was dialled last.
        url: String,
        /// Whether the peer was ever active since it was added.
        was_active: bool,
        error: DialError,
    },
    /// The host name of a peer has led to this address, where something has accepted the connection, and has not answered as that peer.
    /// Reported with each [`Event::PeerUnreachable`], and for each answer of another member or program.
    AddressFailed { peer: MemberId, address: SocketAddr, error: DialError },
    /// A stream or a link has broken three times within a minute, at last for this reason. Reported at most once a minute for each peer.
    LinkUnstable { peer: MemberId, kind: StreamKind, reason: ReadError },
    /// A stream was opened.
    StreamUp { peer: MemberId, kind: StreamKind, direction: Direction },
    /// A stream on which this member sends was closed.
    WriterDown { peer: MemberId, kind: StreamKind, reason: String },
    /// A stream on which this member receives was closed.
    ReaderDown { peer: MemberId, kind: StreamKind, reason: ReadError },
    /// A stream could not be opened. The transport retries.
    DialFailed { peer: MemberId, kind: StreamKind, error: DialError },
    /// A prober's first result for a peer, and each change. Probes do not affect whether the peer is active.
    ProbeHealth { peer: MemberId, prober: RoundTripper, healthy: bool },
    /// A prober's warning: every 5 s while the peer does not respond, and every 30 s while its clock is
    /// skewed.
    ProbeWarning { peer: MemberId, prober: RoundTripper, warning: Warning },
    /// A `POST /raft` failed. Its message is also reported as [`Event::Dropped`].
    PostFailed { peer: MemberId, error: PostError },
    /// The response body of a failed `POST /raft`, if the status alone does not explain the failure. The next
    /// [`Event::PostFailed`] of this peer has that status.
    PostAnswered {
        /// The peer. A proxy in between may have sent the response.
        peer: MemberId,
        /// The HTTP status.
        status: u16,
        /// The first 200 bytes of the response's body, escaped for logs.
        text: String,
    },
    /// An unknown member announced itself and is a remote now. Its id is not verified.
    RemoteLearned { remote: MemberId },
    /// A self-announced remote was removed, because it was unused, or because the application has added that
    /// member.
    RemoteForgotten { remote: MemberId },
    /// A peer reported that this member was removed from the cluster; rafthttp's `ErrorC`. etcd shuts down on
    /// this error.
    MemberRemoved { by: MemberId },
    /// The transport's cores use epoll, because io_uring is not available to this process. All features still
    /// work.
    EpollInUse {
        /// Why io_uring is not available, and how to change that.
        advice: String,
    },
    /// The listener could not accept a connection, or was closed.
    ListenerFailed { error: String },
    /// An incoming request was refused. The refusal has the status and text of the response.
    RequestRefused { from: SocketAddr, refusal: Refusal },
    /// An incoming connection was closed without a response.
    ConnectionDropped { from: SocketAddr, reason: &'static str },
    /// The TLS handshake with a client failed, or the client needs TLS and has none.
    TlsFailed { from: SocketAddr, error: TlsError },
    /// The secret or the certificates were reloaded, because a file has changed.
    TlsReloaded {
        /// Why the new files cannot be used. The old certificates and keys stay in use.
        error: Option<TlsFileError>,
    },
    /// Messages were dropped instead of sent.
    Dropped { peer: MemberId, class: MessageClass, messages: usize, reason: DropReason },
    /// Received messages were not passed to the application. `peer` is the member whose stream carried them.
    Rejected { peer: MemberId, class: MessageClass, messages: usize, reason: RejectReason },
    /// An outgoing snapshot transfer started.
    SnapshotSendBegan {
        peer: MemberId,
        index: u64,
        /// The size of its database.
        bytes: u64,
        /// Above 0 if an interrupted transfer is resumed.
        offset: u64,
    },
    /// An outgoing snapshot transfer succeeded, or failed with `error`, after `bytes` bytes of the database.
    SnapshotSendEnded { peer: MemberId, index: u64, bytes: u64, error: Option<SnapshotError> },
    /// An incoming snapshot transfer started. `offset` is above 0 if an interrupted transfer is resumed.
    SnapshotReceiveBegan { peer: MemberId, index: u64, offset: u64 },
    /// An incoming snapshot transfer ended after `bytes` bytes of the database. The application has the
    /// snapshot, unless `refusal` is set.
    SnapshotReceiveEnded { peer: MemberId, index: u64, bytes: u64, refusal: Option<Refusal> },
    /// A callback of the application panicked. The connection of the task that called it was closed.
    Panicked { task: &'static str },
    /// For 5 s a follower has acked appends at least ten times slower than the other followers. Reported
    /// once, until [`Event::FollowerRecovered`].
    FollowerSlow {
        peer: MemberId,
        /// The follower's mean time from an append to its ack, over the last second.
        mean: Duration,
        /// The median of all followers' means.
        median: Duration,
    },
    /// A follower that was reported as slow has kept up with the others for 10 s.
    FollowerRecovered { peer: MemberId },
    /// An etcd stream has been up for 5 s instead of a link, so requests and groups cannot use it. Reported
    /// once, until the reason changes or a link comes up. [`NoLinkReason::NotConfirmed`] is reported only
    /// with `Config::requests`, groups or an engine.
    NoLink { peer: MemberId, kind: StreamKind, reason: NoLinkReason },
    /// The kernel's send buffer has limited the rate of a link on a long path. Reported once for each peer.
    SendBufferLimits { peer: MemberId, round_trip: Duration },
    /// Two processes have the peer's id. The one at `first` keeps the links, and the one at `second` is refused. Reported at most
    /// once in 10 s.
    DuplicateId { peer: MemberId, first: String, second: String },
    /// This process has no memory for a further history, so the peer cannot compress what it sends. Reported once for each peer.
    NoCompression { peer: MemberId },
}

/// Identifies the transport that reported an event.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct TransportId {
    /// The id of the transport's member.
    pub member: MemberId,
    /// The member's cluster.
    pub cluster: ClusterId,
}

thread_local! {
    static CURRENT: Cell<TransportId> = const { Cell::new(TransportId { member: MemberId(0), cluster: ClusterId(0) }) };
}

impl TransportId {
    /// The transport whose observer runs on this thread, for observers that a wrapping observer calls through
    /// [`Observer::event`].
    fn current() -> Self {
        CURRENT.get()
    }

    /// Passes an event of this transport to its observer. Returns false if the observer panicked.
    pub(crate) fn notify(self, observer: &dyn Observer, event: &Event) -> bool {
        let outer = CURRENT.replace(self);
        let result = catch_unwind(AssertUnwindSafe(|| observer.event_of(&self, event)));
        CURRENT.set(outer);
        result.is_ok()
    }
}

/// Receives every event of a transport: `Config::observer`. Any closure that takes `&Event` implements it.
///
/// It is called on the core where the event happened, and must not block. Drops of messages to an unknown or just
/// removed peer are reported on the thread that sent them. A panic is caught and counted on any thread.
pub trait Observer: Send + Sync + 'static {
    /// Handles one event.
    fn event(&self, event: &Event);

    /// Handles one event, with the transport that reported it. Transports call this method, and by default it
    /// calls [`Observer::event`]. Implement it to distinguish several transports.
    fn event_of(&self, transport: &TransportId, event: &Event) {
        let _ = transport;
        self.event(event);
    }
}

impl fmt::Debug for dyn Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}

impl<F: Fn(&Event) + Send + Sync + 'static> Observer for F {
    fn event(&self, event: &Event) {
        self(event);
    }
}

/// Ignores all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {
    fn event(&self, _event: &Event) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_have_unique_indices_and_names() {
        for (place, reason) in DropReason::ALL.iter().enumerate() {
            assert_eq!(reason.index(), place);
            assert!(DropReason::ALL[..place].iter().all(|other| other.name() != reason.name()));
        }
        for (place, reason) in RejectReason::ALL.into_iter().enumerate() {
            assert_eq!(reason.index(), place);
            assert!(RejectReason::ALL[..place].iter().all(|other| other.name() != reason.name()));
        }
    }
}
