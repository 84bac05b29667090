//! The events that a released program knows, the names of reasons, and the messages of errors.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use raftring::cores::{PinError, Refused};
use raftring::proto::codec::{DecodeError, Implausible};
use raftring::proto::handshake::{DialRefusal, Precondition};
use raftring::proto::http::body::BodyError;
use raftring::proto::http::head::HeadError;
use raftring::proto::peer_url::{NotDialable, PeerUrlError};
use raftring::proto::pipeline::PostRefusal;
use raftring::proto::snapshot::{NoSlot, SizeMismatch};
use raftring::proto::stream::ReadError;
use raftring::proto::version::Incompatible;
use raftring::routes::BadAnswer;
use raftring::snapshot::SinkError;
use raftring::{
    ConfigError, DialError, DropReason, Event, MemberId, PeerError, PostError, RejectReason, SnapshotError,
    StartError,
};

const PEER: MemberId = MemberId(2);

/// A line of an application's log; `None` for what came after this release.
pub(crate) fn line(event: &Event) -> Option<String> {
    Some(match event {
        Event::PeerActive { peer } => format!("{peer} active"),
        Event::PeerInactive { peer, reason } => format!("{peer} inactive: {reason}"),
        Event::StreamUp { peer, kind, direction } => format!("{peer} {kind} {direction:?} up"),
        Event::WriterDown { peer, kind, reason } => format!("{peer} {kind} writer down: {reason}"),
        Event::ReaderDown { peer, kind, reason } => format!("{peer} {kind} reader down: {reason}"),
        Event::DialFailed { peer, kind, error } => format!("{peer} {kind} dial: {error}"),
        Event::ProbeHealth { peer, prober, healthy } => format!("{peer} {prober} healthy: {healthy}"),
        Event::ProbeWarning { peer, prober, warning } => format!("{peer} {prober}: {warning:?}"),
        Event::PostFailed { peer, error } => format!("{peer} post: {error}"),
        Event::RemoteLearned { remote } => format!("{remote} learned"),
        Event::RemoteForgotten { remote } => format!("{remote} forgotten"),
        Event::MemberRemoved { by } => format!("removed, says {by}"),
        Event::ListenerFailed { error } => format!("listener: {error}"),
        Event::RequestRefused { from, refusal } => format!("{from}: {} {}", refusal.status(), refusal.text()),
        Event::ConnectionDropped { from, reason } => format!("{from}: {reason}"),
        Event::Dropped { peer, class, messages, reason } => {
            format!("{peer} {} x{messages} dropped: {}", class.name(), reason.name())
        }
        Event::Rejected { peer, class, messages, reason } => {
            format!("{peer} {} x{messages} rejected: {}", class.name(), reason.name())
        }
        Event::SnapshotSendBegan { peer, index, bytes, offset } => {
            format!("{peer} snapshot {index} leaves: {offset} of {bytes}")
        }
        Event::SnapshotSendEnded { peer, index, bytes, error } => {
            format!("{peer} snapshot {index} sent: {bytes} {error:?}")
        }
        Event::SnapshotReceiveBegan { peer, index, offset } => format!("{peer} snapshot {index}: {offset}"),
        Event::SnapshotReceiveEnded { peer, index, bytes, refusal } => {
            format!("{peer} snapshot {index} received: {bytes} {refusal:?}")
        }
        Event::Panicked { task } => format!("{task} panicked"),
        _ => return None,
    })
}

#[test]
fn reasons_are_listed_with_the_names_that_stand_in_labels() {
    let refused = [Refused::Messages, Refused::Bytes, Refused::Process];
    let dropped = [
        (DropReason::LaneFull(refused[0]), "lane_messages"),
        (DropReason::LaneFull(refused[1]), "lane_bytes"),
        (DropReason::LaneFull(refused[2]), "process_bytes"),
        (DropReason::PostFailed, "post_failed"),
        (DropReason::StreamLost, "stream_lost"),
        (DropReason::Paused, "paused"),
        (DropReason::TooLarge, "too_large"),
        (DropReason::UnknownPeer, "unknown_peer"),
        (DropReason::Stopped, "stopped"),
        (DropReason::Superseded, "superseded"),
        (DropReason::Injected, "injected"),
    ];
    assert!(dropped.iter().all(|(reason, name)| reason.name() == *name && DropReason::ALL.contains(reason)));
    let rejected = [
        (RejectReason::Implausible(Implausible::To), "wrong_to"),
        (RejectReason::Implausible(Implausible::From), "wrong_from"),
        (RejectReason::Implausible(Implausible::Entries), "gap_in_entries"),
        (RejectReason::Implausible(Implausible::Lacking), "lacking"),
        (RejectReason::HostFull, "host_full"),
        (RejectReason::Paused, "paused"),
        (RejectReason::Stopped, "stopped"),
        (RejectReason::Injected, "injected"),
    ];
    assert!(
        rejected.iter().all(|(reason, name)| reason.name() == *name && RejectReason::ALL.contains(reason))
    );
}

/// What an application does with any error: it prints it, or passes it on.
fn said<E: std::error::Error + Send + Sync + 'static>(errors: impl IntoIterator<Item = E>) -> usize {
    let errors = errors.into_iter().map(|error| Box::new(error) as Box<dyn std::error::Error + Send + Sync>);
    errors.filter(|error| !error.to_string().is_empty()).count()
}

#[test]
fn errors_of_calls_are_made_and_said() {
    let text = || "why".to_owned();
    let error = || io::Error::other("why");
    let (config, pin) =
        (ConfigError { setting: "id", advice: text() }, PinError { cpu: 9, available: vec![0] });
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let starts = [
        StartError::from(config),
        StartError::from(pin),
        StartError::RingUnavailable { error: error(), advice: text() },
        StartError::Bind { address, error: error() },
        StartError::BindUnix { path: PathBuf::from("m1"), error: error() },
        StartError::System(error()),
        StartError::CoresStopped,
    ];
    assert!(matches!(&starts[..2], [StartError::Config(_), StartError::Pin(_)]));
    assert_eq!(said(starts), 7);
    let id = PeerError::Id { id: PEER, advice: "why" };
    assert_eq!(
        said([id, PeerError::Url(text()), PeerError::Core { core: 9, cores: 1 }, PeerError::Stopped]),
        4
    );
    let snapshots = [
        SnapshotError::NotASnapshot,
        SnapshotError::UnknownPeer,
        SnapshotError::Paused,
        SnapshotError::Busy(NoSlot::SamePeer),
        SnapshotError::Busy(NoSlot::Total),
        SnapshotError::MessageTooLarge { bytes: 1 },
        SnapshotError::Source(text()),
        SnapshotError::Size(SizeMismatch::Shorter { bytes: 1, declared: 2 }),
        SnapshotError::Size(SizeMismatch::Longer { declared: 1 }),
        SnapshotError::Connection(text()),
        SnapshotError::Stalled,
        SnapshotError::MemberRemoved,
        SnapshotError::Refused(text()),
        SnapshotError::Cancelled,
        SnapshotError::Stopped,
        SnapshotError::Panicked,
    ];
    assert_eq!(said(snapshots), 16);
    let sinks =
        [SinkError::Unsupported, SinkError::Space, SinkError::Failed(text()), SinkError::from(error())];
    assert_eq!(said(sinks), 4);
    let answers = [BadAnswer::Status(1), BadAnswer::HeaderName(text()), BadAnswer::HeaderValue(text())];
    assert_eq!(said(answers) + said([BadAnswer::TooManyHeaders]), 4);
}

#[test]
fn errors_of_connections_are_made_and_said() {
    let text = || "why".to_owned();
    let dials = [
        DialError::Resolve(text()),
        DialError::Connect(text()),
        DialError::Timeout,
        DialError::Malformed(text()),
        DialError::Refused(DialRefusal::PeerDoesNotKnowUs),
    ];
    assert_eq!(said(dials), 5);
    let refusals = [
        DialRefusal::BadHead(HeadError::NotHttp),
        DialRefusal::BadVersionHeader,
        DialRefusal::UnsupportedStreamType,
        DialRefusal::ClusterIdMismatchInReply { theirs: text() },
        DialRefusal::RemovedMember,
        DialRefusal::PeerDoesNotKnowUs,
        DialRefusal::IncompatibleVersion,
        DialRefusal::ClusterIdMismatch,
        DialRefusal::PreconditionFailed(text()),
        DialRefusal::UnexpectedStatus(500),
    ];
    assert_eq!(said(refusals), 10);
    let posts = [
        PostError::Resolve(text()),
        PostError::Connection(text()),
        PostError::Timeout,
        PostError::Malformed(text()),
        PostError::Refused(PostRefusal::MemberRemoved),
        PostError::Refused(PostRefusal::Precondition(Precondition::ClusterIdMismatch)),
        PostError::Refused(PostRefusal::ClusterIdMismatchInReply { theirs: text() }),
        PostError::Refused(PostRefusal::UnexpectedStatus(500)),
        PostError::Panicked,
    ];
    assert_eq!(said(posts), 9);
    let reads = [
        ReadError::Eof,
        ReadError::UnexpectedEof,
        ReadError::Connection(io::ErrorKind::ConnectionReset),
        ReadError::Body(BodyError::Truncated),
        ReadError::Frame(DecodeError::UnknownFrameType(9)),
        ReadError::Silent,
        ReadError::TooSlow,
        ReadError::NoRoom,
    ];
    assert_eq!(said(reads), 8);
    assert_eq!(said([PeerUrlError::Empty, PeerUrlError::TooMany, PeerUrlError::TooLong]), 3);
    let urls = [PeerUrlError::Scheme(text()), PeerUrlError::HostPort(text()), PeerUrlError::Path(text())];
    assert_eq!(said(urls) + said([NotDialable::Tls]), 4);
    assert_eq!(said([Incompatible::TooLow, Incompatible::TooHigh]), 2);
}
