//! What 0.6.0 (4b5b3497) has added.

use std::fmt::Debug;
use std::hash::Hash;

use raftring::metrics::Dropped;
use raftring::{
    Bytes, Config, Cores, DropReason, Engine, MemberId, MessageClass, Priority, Request, SendError,
    StartError, StreamKind, Transport,
};

const _: fn(bytes::Bytes) -> Bytes = |bytes| bytes;

fields!(Config { post_fallback: bool }..);

variants!(DropReason { NoStream, Unsupported, ReservedType, WrongFrom, GapInEntries, LacksEntry }..);
const _: &[DropReason] = DropReason::EVERY;

function!(fn Dropped::counts(this: &Dropped) -> impl Iterator<Item = (DropReason, MessageClass, u64)>);

function!(fn Engine::receive(this: &dyn Engine, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize);
function!(fn Engine::report_loss(this: &dyn Engine, peer: MemberId, priority: Priority));

variants!(Priority { Urgent, Bulk });
implements!(impl for Priority: Copy + Debug + Eq + Hash + Into<MessageClass> + Into<StreamKind> + Send + Sync + Unpin);

fields!(Request { common_name: Option<String>, is_read_only: bool } ..);

variants!(SendError { UnknownPeer, NotConnected, NoLink, Unsupported, Full, TooLarge }..);
implements!(impl for SendError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

function!(fn Transport::start_engine(config: Config, cores: &Cores, engine: impl Engine) -> Result<Transport, StartError>);
function!(fn Transport::send_bytes(this: &Transport, to: impl Into<MemberId>, priority: Priority, bytes: impl Into<Bytes>)
    -> Result<(), SendError>);

/// Implements only the required method of [`Engine`].
struct RequiredEngine;

impl Engine for RequiredEngine {
    fn receive(&self, _: MemberId, _: Priority, _: &[Bytes]) -> usize {
        unreachable!()
    }
}

const fn closure_is_engine(
    receive: impl Fn(MemberId, Priority, &[Bytes]) -> usize + Send + Sync + 'static,
) -> impl Engine {
    receive
}

/// Each of these names works in its module and at the root.
macro_rules! grouped {
    ($module:ident: $($name:ident),*) => {
        #[allow(unused_imports, reason = "the imports are the test")]
        const _: () = {
            { use raftring::$module::{$($name),*}; }
            { use raftring::{$($name),*}; }
        };
    };
}

grouped!(endpoints: ANSWER_HEADERS_MAX, Answer, GetOptions, GetReply, Reply, Request, RouteServer, Routes, get, post);
grouped!(errors: BadAnswer, BodyError, ConfigError, DecodeError, DialError, DialRefusal, GetError, GroupError, HeadError,
    Implausible, Incompatible, NoSlot, NotDialable, ParseIdError, PeerError, PeerUrlError, PinError, PostError, PostRefusal,
    Precondition, ReadError, Refusal, Refused, RequestError, SendError, SinkError, SinkFailure, SizeMismatch, SnapshotError,
    StartError, TlsError, TlsFileError, WaitError);
grouped!(events: Direction, DropReason, Event, Level, LogLine, LogObserver, NoLinkReason, NoObserver, Observer, RejectReason,
    TransportId, Warning);
#[cfg(feature = "tracing")]
grouped!(events: TracingObserver);
grouped!(faults: Fault, Injection, InjectionId, InjectionStats, Side);
grouped!(peer_requests: LinkReader, LinkRuntime, PeerRequests, Responder, Response);
grouped!(snapshots: FileSink, FileSource, SnapshotFolder, SnapshotHandle, SnapshotProgress, SnapshotSink, SnapshotSource);
grouped!(stats: Appends, ClassCounts, CoreStats, FollowerStats, LeaderStats, LinkStats, PeerStats, PoolStats, ProbeStats,
    RaftState, RoundTripper, ServerStats, WallTime, WriterCounters, metrics_of);
#[cfg(feature = "prometheus")]
grouped!(stats: MetricsCollector);
grouped!(threads: Driver, KERNEL_MIN, Signal, Spin, available_cpus, pin_current_thread, unpin_current_thread);

#[test]
fn posts_are_the_fallback_by_default() {
    assert!(Config::new(1, 1).post_fallback);
}

#[test]
fn each_priority_has_its_link_and_its_class() {
    let priorities = [Priority::Urgent, Priority::Bulk];
    assert_eq!(priorities.map(StreamKind::from), [StreamKind::Message, StreamKind::Msgapp]);
    assert_eq!(priorities.map(MessageClass::from), [MessageClass::Other, MessageClass::Append]);
}
