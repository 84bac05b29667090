//! The enums of the crate's root: events, errors and settings.

use std::borrow::Cow;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use raftring::raftpb::MessageType;
use raftring::{
    BadAnswer, BodyError, ConfigError, CongestionControl, DecodeError, DialError, DialRefusal, Dialect,
    Direction, Driver, DropReason, Event, Fault, GetError, GroupError, HeadError, Implausible, Incompatible,
    Level, Listen, MemberId, MessageClass, NoSlot, NotDialable, PeerError, PeerUrlError, PinError, Placement,
    PostError, PostRefusal, Precondition, RaftState, ReadError, Refusal, Refused, RejectReason, RequestError,
    RoundTripper, Side, SinkError, SizeMismatch, SnapshotError, SnapshotStatus, Spin, Stage, StartError,
    StreamKind, TlsError, TlsFileError, TlsVersion, Via, WaitError, Warning,
};

variants!(BadAnswer { Status { 0: u16 }, HeaderName { 0: String }, HeaderValue { 0: String },
    TooManyHeaders } ..);
implements!(impl for BadAnswer: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(BodyError { ChunkLine, ChunkExtension, ChunkTooLong, ChunkEnd, Trailers, Overhead, Truncated }..);
implements!(impl for BodyError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(CongestionControl { Auto, System, Named { 0: String } } ..);

variants!(DecodeError { FrameOverLimit { len: u64, max: usize }, EntriesOverLimit { count: u64, max: usize },
    ExtrasOverLimit, UnknownFrameType { 0: u8 }, InvalidLinkFrame { 0: u8 },
    Protobuf { 0: prost::DecodeError } } ..);
implements!(impl for DecodeError: Clone + From<prost::DecodeError> + PartialEq + Send + Sync + Unpin
    + std::error::Error);

variants!(DialError { Resolve { 0: String }, Connect { 0: String }, Timeout, Malformed { 0: String },
    Refused { 0: DialRefusal }, Tls { 0: TlsError } } ..);
implements!(impl for DialError: Clone + Send + Sync + Unpin + std::error::Error);

variants!(DialRefusal { BadHead { 0: HeadError }, BadVersionHeader, UnsupportedStreamType,
    ClusterIdMismatchInReply { theirs: String }, RemovedMember, PeerDoesNotKnowUs, IncompatibleVersion,
    ClusterIdMismatch, PreconditionFailed { 0: String }, UnexpectedStatus { 0: u16 },
    NotAMember { status: u16, text: String } } ..);
implements!(impl for DialRefusal: Clone + Eq + From<HeadError> + Send + Sync + Unpin + std::error::Error);
function!(const fn DialRefusal::deactivates(this: &DialRefusal) -> bool);
function!(const fn DialRefusal::reports_removed(this: &DialRefusal) -> bool);
function!(const fn DialRefusal::is_other_member(this: &DialRefusal) -> bool);
function!(const fn DialRefusal::is_lasting(this: &DialRefusal) -> bool);
function!(const fn DialRefusal::back_off(this: &DialRefusal) -> Option<Duration>);

variants!(Dialect { V3_4, V3_6, V3_7, Full });
const _: [Dialect; 4] = Dialect::ALL;

variants!(Direction { Reader, Writer });

variants!(Driver { Auto, IoUring, Epoll }..);

variants!(DropReason { LaneFull { 0: Refused }, PostFailed, StreamLost, Paused, TooLarge, UnknownPeer,
    Stopped, Superseded, Injected, NoGroups } ..);
const _: [DropReason; 12] = DropReason::ALL;
function!(const fn DropReason::name(this: DropReason) -> &'static str);

variants!(Event { PeerActive { peer: MemberId }, PeerInactive { peer: MemberId, reason: String },
    PeerUnreachable { peer: MemberId, url: String, was_active: bool, error: DialError },
    StreamUp { peer: MemberId, kind: StreamKind, direction: Direction },
    WriterDown { peer: MemberId, kind: StreamKind, reason: String },
    ReaderDown { peer: MemberId, kind: StreamKind, reason: ReadError },
    DialFailed { peer: MemberId, kind: StreamKind, error: DialError },
    ProbeHealth { peer: MemberId, prober: RoundTripper, healthy: bool },
    ProbeWarning { peer: MemberId, prober: RoundTripper, warning: Warning },
    PostFailed { peer: MemberId, error: PostError },
    PostAnswered { peer: MemberId, status: u16, text: String }, RemoteLearned { remote: MemberId },
    RemoteForgotten { remote: MemberId }, MemberRemoved { by: MemberId }, EpollInUse { advice: String },
    ListenerFailed { error: String }, RequestRefused { from: SocketAddr, refusal: Refusal },
    ConnectionDropped { from: SocketAddr, reason: &'static str },
    TlsFailed { from: SocketAddr, error: TlsError }, TlsReloaded { error: Option<TlsFileError> },
    Dropped { peer: MemberId, class: MessageClass, messages: usize, reason: DropReason },
    Rejected { peer: MemberId, class: MessageClass, messages: usize, reason: RejectReason },
    SnapshotSendBegan { peer: MemberId, index: u64, bytes: u64, offset: u64 },
    SnapshotSendEnded { peer: MemberId, index: u64, bytes: u64, error: Option<SnapshotError> },
    SnapshotReceiveBegan { peer: MemberId, index: u64, offset: u64 },
    SnapshotReceiveEnded { peer: MemberId, index: u64, bytes: u64, refusal: Option<Refusal> },
    Panicked { task: &'static str }, FollowerSlow { peer: MemberId, mean: Duration, median: Duration },
    FollowerRecovered { peer: MemberId } } ..);
implements!(impl for Event: Clone + Debug + Display + Send + Sync + Unpin);
function!(const fn Event::level(this: &Event) -> Level);
function!(const fn Event::peer(this: &Event) -> Option<MemberId>);

variants!(Fault { Cut, Drop { probability: f64 }, Delay { min: Duration, max: Duration },
    Duplicate { probability: f64 }, Reorder { window: usize }, Pause, Disconnect });

variants!(GetError { Url { 0: String }, Path { 0: String }, Options { 0: ConfigError }, OnCore, CoresStopped,
    Connect { 0: String }, Tls { 0: TlsError }, Timeout { 0: Duration }, Closed { 0: String },
    Malformed { 0: String }, TooLarge { 0: usize }, Panicked } ..);
implements!(impl for GetError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(GroupError { Zero, Open, TooMany { max: usize }, Stopped } ..);
implements!(impl for GroupError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(
    HeadError {
        TlsRecord,
        NotHttp,
        TooLong,
        TooManyHeaders,
        ControlByte,
        FoldedLine,
        Malformed,
        HttpVersion,
        Target,
        NoHost,
        DuplicateHeader,
        NotAscii,
        ContentLength,
        TransferEncoding,
        LengthAndChunked,
        BodyOnHttp10,
        BodyNotAllowed,
        Trailers,
        Upgrade,
        Expect,
        InterimStatus,
        ContentEncoding
    }..
);
implements!(impl for HeadError: Copy + Eq + From<httparse::Error> + Send + Sync + Unpin + std::error::Error);
function!(const fn HeadError::is_silent(this: HeadError) -> bool);

variants!(Implausible { To, From, Entries, Lacking }..);
implements!(impl for Implausible: Copy + Eq + Hash + Send + Sync + Unpin + std::error::Error);

variants!(Incompatible { TooLow, TooHigh });
implements!(impl for Incompatible: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(Level { Error, Warn, Info, Debug });
implements!(impl for Level: Copy + Debug + Display + Hash + Ord + Send + Sync + Unpin);

variants!(Listen { Nowhere, Address { 0: SocketAddr }, Unix { 0: PathBuf }, Listener { 0: TcpListener } });
function!(fn Listen::url(url: &str) -> Result<Listen, ConfigError>);

variants!(MessageClass { Append, Proposal, Ack, Heartbeat, Vote, Snapshot, Other });
const _: [MessageClass; 7] = MessageClass::ALL;
function!(const fn MessageClass::index(this: MessageClass) -> usize);
function!(const fn MessageClass::name(this: MessageClass) -> &'static str);
function!(const fn MessageClass::of(kind: MessageType) -> MessageClass);

variants!(NoSlot { SamePeer, Total });
implements!(impl for NoSlot: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(NotDialable { Tls }..);
implements!(impl for NotDialable: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(PeerError { Id { id: MemberId, advice: &'static str }, Url { 0: String },
    Core { core: usize, cores: usize }, Stopped } ..);
implements!(impl for PeerError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(PeerUrlError { Empty, TooMany, TooLong, Scheme { 0: String }, HostPort { 0: String },
    Path { 0: String } } ..);
implements!(impl for PeerUrlError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(Placement { Spread, Core { 0: usize } });

variants!(PostError { Resolve { 0: String }, Connection { 0: String }, Timeout, Malformed { 0: String },
    Refused { 0: PostRefusal }, Tls { 0: TlsError }, Panicked } ..);
implements!(impl for PostError: Clone + Eq + From<DialError> + Send + Sync + Unpin + std::error::Error);

variants!(PostRefusal { MemberRemoved, Precondition { 0: Precondition },
    ClusterIdMismatchInReply { theirs: String }, UnexpectedStatus { 0: u16 } } ..);
implements!(impl for PostRefusal: Clone + Eq + Send + Sync + Unpin + std::error::Error);
function!(fn PostRefusal::sentence(this: &PostRefusal, body: &[u8]) -> Option<(u16, String)>);
function!(const fn PostRefusal::reports_removed(this: &PostRefusal) -> bool);

variants!(Precondition { IncompatibleVersion, ClusterIdMismatch, Other { 0: String } } ..);
implements!(impl for Precondition: Clone + Eq + Send + Sync + Unpin + std::error::Error);
function!(fn Precondition::of_text(body: &[u8]) -> Precondition);

variants!(RaftState { Follower, Candidate, Leader, PreCandidate });
function!(const fn RaftState::name(this: RaftState) -> &'static str);

variants!(ReadError { Eof, UnexpectedEof, Connection { 0: ErrorKind }, Body { 0: BodyError },
    Frame { 0: DecodeError }, Silent, TooSlow, NoRoom, Ended { 0: String } } ..);
implements!(impl for ReadError: Clone + PartialEq + Send + Sync + Unpin + std::error::Error);

variants!(Refusal { BadHead { 0: HeadError }, NotFound, MethodNotAllowed { 0: &'static str },
    BadVersionHeader, IncompatibleVersion { 0: Incompatible }, ClusterIdMismatch, InvalidPath, InvalidFrom,
    RemovedMember, SenderNotFound, ToFieldMismatch, ReadMessage, UnmarshalMessage, ProcessMessage,
    ImplausibleMessage, MessageTooLarge, Busy, SnapshotMessage { 0: String }, SnapshotType,
    SnapshotSave { 0: String }, SnapshotSpace, SnapshotTooLarge, SnapshotOffset,
    SnapshotProcess { 0: String }, ReadBody, BodyTooLarge, HostTimeout, HostSilent } ..);
function!(const fn Refusal::status(this: &Refusal) -> u16);
function!(fn Refusal::text(this: &Refusal) -> Cow<'static, str>);
function!(const fn Refusal::is_clients_fault(this: &Refusal) -> bool);
function!(const fn Refusal::is_silent(this: &Refusal) -> bool);

variants!(Refused { Messages, Bytes, Process }..);
implements!(impl for Refused: Copy + Debug + Eq + Hash + Send + Sync + Unpin);

variants!(RejectReason { Implausible { 0: Implausible }, HostFull, Paused, Stopped, Injected,
    UnknownGroup } ..);
const _: [RejectReason; 9] = RejectReason::ALL;
function!(const fn RejectReason::name(this: RejectReason) -> &'static str);

variants!(RequestError { NoLink, TooLarge, TooMany, Refused, LinkLost, Timeout }..);
implements!(impl for RequestError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(RoundTripper { Snapshot, RaftMessage });
implements!(impl for RoundTripper: Copy + Debug + Display + Eq + Hash + Send + Sync + Unpin);
const _: [RoundTripper; 2] = RoundTripper::ALL;
function!(const fn RoundTripper::index(this: RoundTripper) -> usize);

variants!(Side { Sending, Receiving });

variants!(SinkError { Unsupported, Space, Failed { 0: String } } ..);
implements!(impl for SinkError: Clone + Eq + From<io::Error> + Send + Sync + Unpin + std::error::Error);

variants!(SizeMismatch { Shorter { bytes: u64, declared: u64 }, Longer { declared: u64 } });
implements!(impl for SizeMismatch: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(SnapshotError { NotASnapshot, UnknownPeer, Paused, Busy { 0: NoSlot },
    MessageTooLarge { bytes: usize }, Source { 0: String }, Size { 0: SizeMismatch },
    Connection { 0: String }, Stalled, MemberRemoved, Refused { 0: String }, Cancelled, Stopped,
    Panicked } ..);
implements!(impl for SnapshotError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(SnapshotStatus { Finish, Failure });

variants!(Spin { Never, Adaptive { 0: Duration }, Always { 0: Duration } });
function!(const fn Spin::limit(this: Spin) -> Duration);

variants!(Stage { Queued, Encoded, Written, Received, HandedOver });
implements!(impl for Stage: Copy + Debug + Eq + Hash + Send + Sync + Unpin);
const _: [Stage; 5] = Stage::ALL;
function!(const fn Stage::name(this: Stage) -> &'static str);

variants!(StartError { Config { 0: ConfigError }, Pin { 0: PinError },
    RingUnavailable { error: io::Error, advice: String }, Bind { address: SocketAddr, error: io::Error },
    BindUnix { path: PathBuf, error: io::Error }, Tls { 0: TlsFileError }, System { 0: io::Error },
    CoresStopped } ..);
implements!(impl for StartError: From<ConfigError> + From<PinError> + From<TlsFileError> + Send + Sync
    + Unpin + std::error::Error);

variants!(StreamKind { Msgapp, Message });
implements!(impl for StreamKind: Copy + Debug + Display + Hash + Ord + Send + Sync + Unpin);
const _: [StreamKind; 2] = StreamKind::ALL;
function!(const fn StreamKind::path_element(this: StreamKind) -> &'static str);
function!(fn StreamKind::from_path_element(element: &str) -> Option<StreamKind>);

variants!(TlsError { File { 0: TlsFileError }, NotConfigured, PlainText, Required, Certificate { 0: String },
    Refused { 0: String }, Timeout, Protocol { 0: String }, Closed { 0: String } } ..);
implements!(impl for TlsError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

variants!(TlsVersion { V1_2, V1_3 }..);

variants!(Via { Msgapp, Message, Pipeline, Snapshot });

variants!(WaitError { UnknownPeer, Removed, Stopped, Timeout }..);
implements!(impl for WaitError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(Warning { Unhealthy { error: String }, ClockDifference { clock_difference_ns: i64 } } ..);

/// Other paths of these items.
#[expect(unused_imports)]
mod paths {
    use raftring::metrics::Stage as _;
    use raftring::proto::codec::{DecodeError as _, Dialect as _, Implausible as _, StreamKind as _};
    use raftring::proto::handshake::{DialRefusal as _, Precondition as _, Refusal as _};
    use raftring::proto::http::body::BodyError as _;
    use raftring::proto::http::head::HeadError as _;
    use raftring::proto::peer_url::{NotDialable as _, PeerUrlError as _};
    use raftring::proto::stream::ReadError as _;
    use raftring::proto::version::Incompatible as _;
    use raftring::raftpb::MessageClass as _;
}
