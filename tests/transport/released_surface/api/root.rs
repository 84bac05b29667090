//! The crate's root, without its enums.

use std::cmp::Ordering;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftring::metrics::{Family, Flushes, MemberMetrics, PeerMetrics, Server};
use raftring::raftpb::{Entry, MessageType, Snapshot};
use raftring::{
    ANSWER_HEADERS_MAX, Answer, Appends, BadAnswer, CertifiedMember, ClassCounts, ClusterId, Config,
    ConfigError, CongestionControl, CoreStats, Cores, CoresConfig, Dialect, Driver, Event, Families, Fault,
    FileSink, FileSource, FollowerStats, FrameLimits, GetError, GetOptions, GetReply, Group, GroupError,
    GroupId, Injection, InjectionId, InjectionStats, KERNEL_MIN, Latencies, Latency, LeaderStats, Level,
    LinkReader, LinkRuntime, LinkStats, Listen, LogLine, LogObserver, MemberId, Message, MessageClass,
    Metrics, NoObserver, Observer, Origin, ParseIdError, PeerRequests, PeerStats, PinError, Placement,
    PoolStats, ProbeStats, Raft, RaftState, Reply, Request, RequestError, Responder, Response, RoundTrips,
    RouteServer, Routes, Sent, ServerStats, Side, Signal, SinkError, SnapshotFolder, SnapshotHandle,
    SnapshotProgress, SnapshotSink, SnapshotSource, SnapshotStatus, Spin, Stage, StartError, StopHandle,
    StopOnDrop, StreamKind, Tls, TlsFileError, TlsVersion, Transport, TransportId, UntilUp, VerifyMember,
    Version, Via, WaitError, WallTime, WriterCounters, available_cpus, get, metrics_of, pin_current_thread,
    post, unpin_current_thread,
};

const _: usize = ANSWER_HEADERS_MAX;

implements!(impl for Answer: Clone + Debug + Eq + Send + Sync + Unpin);
function!(fn Answer::new(status: u16, content_type: &str, body: impl Into<Bytes>)
    -> Result<Answer, BadAnswer>);
function!(fn Answer::text(body: impl Into<Bytes>) -> Answer);
function!(fn Answer::json(body: impl Into<Bytes>) -> Answer);
function!(fn Answer::not_found() -> Answer);
function!(fn Answer::method_not_allowed(allow: &'static str) -> Answer);
function!(fn Answer::version(request: &Request, server: &str, cluster: &str) -> Answer);
function!(fn Answer::header(this: Answer, name: &str, value: &str) -> Result<Answer, BadAnswer>);
function!(const fn Answer::status(this: &Answer) -> u16);
function!(fn Answer::headers(this: &Answer) -> &[(String, String)]);
function!(const fn Answer::body(this: &Answer) -> &Bytes);

fields!(Appends { count: u64, per_second: f64, bytes_per_second: f64 });

fields!(CertifiedMember<'a>['a] { certificate: Option<&'a [u8]>, id: Option<MemberId>,
    address: SocketAddr } ..);
implements!(impl['a] for CertifiedMember<'a>: Copy + Debug + Send + Sync + Unpin);

function!(fn ClassCounts::of(class: MessageClass, count: usize) -> ClassCounts);
function!(const fn ClassCounts::add(this: &mut ClassCounts, class: MessageClass, count: usize));
function!(const fn ClassCounts::get(this: &ClassCounts, class: MessageClass) -> usize);
function!(fn ClassCounts::total(this: &ClassCounts) -> usize);
function!(fn ClassCounts::iter(this: &ClassCounts) -> impl Iterator<Item = (MessageClass, usize)>);

fields!(ClusterId { 0: u64 });
implements!(impl for ClusterId: Copy + Debug + Default + Display + From<u64> + FromStr + Hash + Ord + Send
    + Sync + Unpin);
function!(fn ClusterId::compute(initial_members: &[MemberId]) -> ClusterId);

fields!(Config { id: MemberId, cluster_id: ClusterId, name: String, peer_urls: Vec<String>, listen: Listen,
    listen_tls: bool, listen_urls: Vec<String>, tls: Option<Tls>, local_address: Option<IpAddr>,
    placement: Placement, dialect: Dialect, server_version: Version, heartbeat_interval: Duration,
    read_timeout: Duration, write_timeout: Duration, dial_timeout: Duration, dial_frequency: f64,
    frames: FrameLimits, lane_messages_max: usize, lane_bytes_max: usize, pipeline_messages_max: usize,
    post_timeout: Duration, handshakes_max: usize, handshakes_per_address_max: usize, snapshot_bytes_max: u64,
    snapshot_stall_timeout: Duration, snapshot_resume_time: Duration, probe_interval: Option<Duration>,
    stream_round_trips: bool, links: bool, requests: Option<Arc<dyn PeerRequests>>,
    link_runtime: Option<Arc<dyn LinkRuntime>>, routes: Option<Arc<dyn Routes>>, route_timeout: Duration,
    route_body_bytes_max: usize, observer: Arc<dyn Observer> } ..);
function!(fn Config::new(id: impl Into<MemberId>, cluster_id: impl Into<ClusterId>) -> Config);
function!(fn Config::validate(this: &Config) -> Result<(), ConfigError>);

fields!(ConfigError { setting: &'static str, advice: String });
implements!(impl for ConfigError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(
    CoreStats {
        driver: Driver,
        tasks: usize,
        operations: usize,
        blocks: PoolStats,
        peers: usize,
        busy: f64,
        turns: u64,
        parks: u64,
        watches: u64,
        spins: u64,
        rung: u64,
        suppressed: u64,
        letter_batches: u64,
        letters: u64,
        process_calls: u64,
        processed: u64,
        host_full_waits: u64,
        late_max: Duration,
        panics: u64
    }..
);

implements!(impl for Cores: Clone + Debug + Send + Sync + Unpin);
function!(fn Cores::driver(this: &Cores) -> Driver);
function!(fn Cores::driver_advice(this: &Cores) -> Option<&str>);
function!(fn Cores::begin_stop(this: &Cores) -> StopHandle);

fields!(CoresConfig { cpus: Vec<usize>, pinned: bool, name: String, spin: Spin, driver: Driver,
    ring_entries: u32, queued_bytes_max: usize, snapshots_max: usize,
    snapshot_bytes_per_second_max: Option<u64>, congestion_control: CongestionControl } ..);
implements!(impl for CoresConfig: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn CoresConfig::here(count: usize) -> CoresConfig);
function!(fn CoresConfig::unpinned(count: usize) -> CoresConfig);

implements!(impl for Families: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
function!(fn Families::iter(this: &Families) -> impl Iterator<Item = &Family>);
function!(fn Families::merge(this: &mut Families, others: Families));
function!(fn Families::to_text(this: &Families) -> String);

implements!(impl for FileSink: Debug + Send + SnapshotSink + Sync + Unpin);
implements!(impl for FileSource: Debug + Send + SnapshotSource + Sync + Unpin);

implements!(impl for FollowerStats: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
function!(const fn FollowerStats::new() -> FollowerStats);
function!(const fn FollowerStats::success(this: &mut FollowerStats, count: u64, took: Duration));
function!(const fn FollowerStats::add(this: &mut FollowerStats, later: &FollowerStats));
function!(const fn FollowerStats::fail(this: &mut FollowerStats));
function!(const fn FollowerStats::success_count(this: &FollowerStats) -> u64);
function!(const fn FollowerStats::fail_count(this: &FollowerStats) -> u64);
function!(const fn FollowerStats::current(this: &FollowerStats) -> f64);
function!(const fn FollowerStats::minimum(this: &FollowerStats) -> f64);
function!(const fn FollowerStats::maximum(this: &FollowerStats) -> f64);
function!(fn FollowerStats::average(this: &FollowerStats) -> f64);
function!(fn FollowerStats::standard_deviation(this: &FollowerStats) -> f64);

fields!(FrameLimits { frame_bytes_max: usize, entries_max: usize });
implements!(impl for FrameLimits: Copy + Debug + Default + Eq + Send + Sync + Unpin);
const _: usize = FrameLimits::EXTRAS_BYTES_MAX;
const _: usize = FrameLimits::ENTRIES_RESERVED_MAX;

fields!(GetOptions { timeout: Duration, body_bytes_max: usize, tls: Option<Tls>,
    local_address: Option<IpAddr> } ..);
implements!(impl for GetOptions: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn GetOptions::within(timeout: Duration) -> GetOptions);

fields!(GetReply { status: u16, cluster_id: Option<ClusterId>, body: Vec<u8> } ..);

implements!(impl for Group: Clone + Debug + Send + Sync + Unpin);
function!(fn Group::id(this: &Group) -> GroupId);
function!(fn Group::replica(this: &Group) -> MemberId);
function!(const fn Group::transport(this: &Group) -> &Transport);
function!(fn Group::add_replica(this: &Group, replica: impl Into<MemberId>, member: impl Into<MemberId>));
function!(fn Group::remove_replica(this: &Group, replica: impl Into<MemberId>));
function!(fn Group::send(this: &Group, batch: impl IntoIterator<Item = Message>) -> Sent);
function!(fn Group::send_snapshot(this: &Group, message: Message, source: impl SnapshotSource)
    -> SnapshotHandle);
function!(fn Group::close(this: &Group));

fields!(GroupId { 0: u64 });
implements!(impl for GroupId: Copy + Debug + Default + Display + From<u64> + Hash + Ord + Send + Sync
    + Unpin);

function!(const fn Injection::new(fault: Fault) -> Injection);
function!(fn Injection::peer(this: Injection, id: impl Into<MemberId>) -> Injection);
function!(const fn Injection::side(this: Injection, side: Side) -> Injection);
function!(fn Injection::classes(this: Injection, classes: impl IntoIterator<Item = MessageClass>)
    -> Injection);
function!(const fn Injection::limit(this: Injection, messages: u64) -> Injection);
function!(const fn Injection::seed(this: Injection, seed: u64) -> Injection);
function!(const fn Injection::fault(this: &Injection) -> Fault);
function!(fn Injection::concerns(this: &Injection, peer: MemberId, side: Side) -> bool);
function!(fn Injection::validate(this: &Injection) -> Result<(), &'static str>);

fields!(InjectionStats { id: InjectionId, injection: Injection, messages: u64 }..);

const _: (u32, u32) = KERNEL_MIN;

implements!(impl for Latencies: Clone + Debug + Send + Sync + Unpin);
function!(const fn Latencies::stage(this: &Latencies, stage: Stage) -> &Latency);

implements!(impl for Latency: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn Latency::count(this: &Latency) -> u64);
function!(fn Latency::quantile(this: &Latency, part: f64) -> Duration);
function!(fn Latency::mean(this: &Latency) -> Duration);
function!(fn Latency::min(this: &Latency) -> Duration);
function!(fn Latency::max(this: &Latency) -> Duration);

fields!(LeaderStats { leader: MemberId, followers: Vec<(MemberId, FollowerStats)> });
function!(fn LeaderStats::to_json(this: &LeaderStats) -> String);

implements!(impl for LinkReader: AsFd + Debug + Send + Unpin);
function!(fn LinkReader::peer(this: &LinkReader) -> MemberId);
function!(fn LinkReader::read(this: &mut LinkReader, serve: impl FnMut(Bytes, Responder))
    -> io::Result<bool>);

fields!(
    LinkStats {
        is_link: bool,
        queued_messages: usize,
        queued_bytes: usize,
        unflushed_bytes: usize,
        direct_writes: u64,
        ring_writes: u64,
        writer: WriterCounters
    }..
);

fields!(LogLine<'a>['a] { level: Level, transport: TransportId, event: &'a Event, left_out: u64,
    lost: u64 } ..);
implements!(impl['a] for LogLine<'a>: Copy + Debug + Send + Sync + Unpin);

implements!(impl[F] for LogObserver<F>: Debug);
function!(fn LogObserver::spawn[F: Fn(&LogLine<'_>) + Send + Sync + 'static](level_max: Level, log: F)
    -> io::Result<LogObserver<F>>);
function!(fn LogObserver::new[F: Fn(&LogLine<'_>) + Send + Sync + 'static](level_max: Level, log: F)
    -> LogObserver<F>);
function!(fn LogObserver::flush[F: Fn(&LogLine<'_>) + Send + Sync + 'static](this: &LogObserver<F>,
    timeout: Duration) -> bool);
function!(fn LogObserver::lost[F: Fn(&LogLine<'_>) + Send + Sync + 'static](this: &LogObserver<F>) -> u64);

fields!(MemberId { 0: u64 });
implements!(impl for MemberId: Copy + Debug + Default + Display + From<u64> + FromStr + Hash + Ord + Send
    + Sync + Unpin);
function!(fn MemberId::compute[S: AsRef<str>](urls: &[S], token: &str, added_at_unix_s: Option<i64>)
    -> MemberId);

fields!(Message { r#type: Option<i32>, to: Option<u64>, from: Option<u64>, term: Option<u64>,
    log_term: Option<u64>, index: Option<u64>, entries: Vec<Entry>, commit: Option<u64>,
    snapshot: Option<Box<Snapshot>>, reject: Option<bool>, reject_hint: Option<u64>, context: Option<Bytes>,
    vote: Option<u64>, responses: Vec<Message> });
implements!(impl for Message: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
function!(fn Message::class(this: &Message) -> MessageClass);
function!(fn Message::kind(this: &Message) -> Option<MessageType>);
function!(const fn Message::type_number(this: &Message) -> i32);
function!(fn Message::is(this: &Message, kind: MessageType) -> bool);
function!(fn Message::is_link_heartbeat(this: &Message) -> bool);
function!(fn Message::link_heartbeat() -> Message);
function!(fn Message::has_contiguous_entries(this: &Message) -> bool);
function!(fn Message::snapshot_index(this: &Message) -> u64);
function!(fn Message::snapshot_term(this: &Message) -> u64);
function!(fn Message::payloads(this: &Message) -> impl Iterator<Item = &Bytes>);
function!(fn Message::payload_bytes(this: &Message) -> usize);
function!(fn Message::r#type(this: &Message) -> MessageType);
function!(fn Message::set_type(this: &mut Message, value: MessageType));
function!(fn Message::to(this: &Message) -> u64);
function!(fn Message::from(this: &Message) -> u64);
function!(fn Message::term(this: &Message) -> u64);
function!(fn Message::log_term(this: &Message) -> u64);
function!(fn Message::index(this: &Message) -> u64);
function!(fn Message::commit(this: &Message) -> u64);
function!(fn Message::reject(this: &Message) -> bool);
function!(fn Message::reject_hint(this: &Message) -> u64);
function!(fn Message::context(this: &Message) -> &[u8]);
function!(fn Message::vote(this: &Message) -> u64);

fields!(Metrics { server: Server, member: MemberMetrics }..);
implements!(impl for Metrics: Debug + Default + Send + Sync + Unpin);
function!(fn Metrics::of(this: &Metrics, id: MemberId) -> Arc<PeerMetrics>);
function!(fn Metrics::of_member(this: &Metrics, id: MemberId) -> Arc<PeerMetrics>);
function!(const fn Metrics::id_zero(this: &Metrics) -> &Arc<PeerMetrics>);
function!(const fn Metrics::other(this: &Metrics) -> &Arc<PeerMetrics>);
function!(const fn Metrics::address(this: &Metrics) -> &Arc<PeerMetrics>);
function!(const fn Metrics::unknown_sender(this: &Metrics) -> &Arc<PeerMetrics>);
function!(const fn Metrics::flushes(this: &Metrics, kind: StreamKind) -> &Flushes);
function!(fn Metrics::families(this: &Metrics, local: MemberId) -> Families);

#[cfg(feature = "prometheus")]
implements!(impl for raftring::MetricsCollector: Debug + Send + Sync + Unpin + prometheus::core::Collector);
#[cfg(feature = "prometheus")]
function!(fn raftring::MetricsCollector::new(transports: impl IntoIterator<Item = Transport>)
    -> Result<raftring::MetricsCollector, prometheus::Error>);

implements!(impl for NoObserver: Copy + Debug + Default + Observer + Send + Sync + Unpin);

fields!(Origin { peer: MemberId, via: Via, proposals: bool });

implements!(impl for ParseIdError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

fields!(PeerStats { core: usize, msgapp: LinkStats, message: LinkStats, round_trips: Option<RoundTrips>,
    answer_times: Option<Latency> } ..);

fields!(PinError { cpu: usize, available: Vec<usize> });
implements!(impl for PinError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(PoolStats { out: [usize; 3], idle: [usize; 3] });
function!(fn PoolStats::out_bytes(this: &PoolStats) -> usize);

fields!(ProbeStats { healthy: Option<bool>, total: u64, lost: u64, round_trip: Duration,
    clock_difference_ns: i64, last_error: Option<String> } ..);

implements!(impl for Reply: Debug + Send + Unpin);
function!(fn Reply::answer(this: Reply, answer: Answer));

fields!(Request { method: String, path: String, query: String, headers: Vec<(String, String)>, body: Bytes,
    from: SocketAddr } ..);
function!(fn Request::header['s](this: &'s Request, name: &str) -> Option<&'s str>);

implements!(impl for Responder: Debug + Send + Unpin);
function!(fn Responder::respond(this: Responder, body: impl Into<Bytes>));

implements!(impl for Response: Debug + Future + Send + Sync + Unpin);
function!(fn Response::wait(this: Response) -> Result<Bytes, RequestError>);

const _: fn(RoundTrips) -> Latency = |same| same;

function!(fn RouteServer::start(config: Config, cores: &Cores) -> Result<RouteServer, StartError>);
function!(fn RouteServer::local_addrs(this: &RouteServer) -> &[SocketAddr]);

fields!(Sent { accepted: usize, dropped: usize });

fields!(ServerStats { name: String, id: MemberId, start: WallTime, state: RaftState, leader: Option<MemberId>,
    leader_start: WallTime, leader_uptime: Duration, received: Appends, sent: Appends });
function!(fn ServerStats::to_json(this: &ServerStats) -> String);

implements!(impl for Signal: Clone + Debug + Default + Send + Sync + Unpin);
function!(async fn Signal::raised(this: &Signal));

function!(const fn SnapshotFolder::with_reserve(this: SnapshotFolder, bytes: u64, percent: u64)
    -> SnapshotFolder);

implements!(impl for SnapshotHandle: Clone + Debug + Future + Send + Sync + Unpin);

fields!(SnapshotProgress { peer: MemberId, index: u64, bytes: u64, size: Option<u64> } ..);

implements!(impl for StopHandle: Clone + Debug + Future + Send + Sync + Unpin);
function!(fn StopHandle::is_complete(this: &StopHandle) -> bool);
function!(fn StopHandle::wait(this: &StopHandle, timeout: Duration) -> bool);

implements!(impl for StopOnDrop: Debug + Deref + Send + Sync + Unpin);

fields!(Tls { cert_file: PathBuf, key_file: PathBuf, client_cert_file: Option<PathBuf>,
    client_key_file: Option<PathBuf>, trusted_ca_file: Option<PathBuf>, client_cert_auth: bool,
    crl_file: Option<PathBuf>, allowed_cn: Vec<String>, allowed_hostname: Vec<String>,
    skip_client_san_verification: bool, server_name: Option<String>, min_version: TlsVersion,
    cipher_suites: Vec<String>, handshake_timeout: Duration, watch_interval: Option<Duration>, insecure: bool,
    verifier: Option<Arc<dyn VerifyMember>> } ..);
#[cfg(feature = "rustls")]
function!(fn Tls::validate(this: &Tls) -> Result<(), TlsFileError>);
#[cfg(feature = "rustls")]
function!(fn Tls::pem_text(contents: &[u8]) -> String);
#[cfg(feature = "rustls")]
function!(fn Tls::self_signed[H: Into<String>](directory: impl AsRef<std::path::Path>,
    hosts: impl IntoIterator<Item = H>) -> Result<Tls, TlsFileError>);
function!(fn Tls::new(cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>,
    trusted_ca_file: impl Into<PathBuf>) -> Tls);
function!(fn Tls::without_authority(cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>) -> Tls);

fields!(TlsFileError { setting: &'static str, file: Option<PathBuf>, advice: String });
implements!(impl for TlsFileError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

#[cfg(feature = "tracing")]
implements!(impl for raftring::TracingObserver: Debug + Default + Observer + Send + Sync + Unpin);
#[cfg(feature = "tracing")]
function!(fn raftring::TracingObserver::new() -> raftring::TracingObserver);
#[cfg(feature = "tracing")]
function!(fn raftring::TracingObserver::spawn(level_max: Level) -> io::Result<raftring::TracingObserver>);
#[cfg(feature = "tracing")]
function!(fn raftring::TracingObserver::flush(this: &raftring::TracingObserver, timeout: Duration) -> bool);

implements!(impl for Transport: Clone + Debug + Send + Sync + Unpin);
function!(fn Transport::until_active(this: &Transport, id: impl Into<MemberId>) -> UntilUp);
function!(fn Transport::until_linked(this: &Transport, id: impl Into<MemberId>, kind: StreamKind) -> UntilUp);
function!(fn Transport::open_group(this: &Transport, id: impl Into<GroupId>, replica: impl Into<MemberId>,
    raft: Arc<dyn Raft>) -> Result<Group, GroupError>);
function!(fn Transport::send_groups['a](this: &Transport,
    batch: impl IntoIterator<Item = (&'a Group, Message)>) -> Sent);
function!(fn Transport::carries_groups(this: &Transport, to: impl Into<MemberId>) -> bool);
function!(fn Transport::announced_members(this: &Transport) -> Vec<(MemberId, Vec<String>)>);
function!(fn Transport::request(this: &Transport, to: impl Into<MemberId>, kind: StreamKind,
    body: impl Into<Bytes>, timeout: Duration) -> Result<Response, RequestError>);
function!(fn Transport::request_bytes_max(this: &Transport) -> usize);
function!(fn Transport::has_link(this: &Transport, to: impl Into<MemberId>, kind: StreamKind) -> bool);
function!(fn Transport::local_addrs(this: &Transport) -> &[SocketAddr]);
function!(fn Transport::reload_tls(this: &Transport) -> Result<(), TlsFileError>);
function!(const fn Transport::stop_on_drop(this: Transport) -> StopOnDrop);

fields!(TransportId { member: MemberId, cluster: ClusterId });

implements!(impl for UntilUp: Clone + Debug + Future + Send + Sync + Unpin);
function!(fn UntilUp::wait(this: &UntilUp, timeout: Duration) -> Result<(), WaitError>);

implements!(impl for Version: Clone + Debug + Display + Eq + Send + Sync + Unpin);
const _: Version = Version::SERVER;
const _: Version = Version::MIN_CLUSTER;
const _: Version = Version::MISSING;
function!(const fn Version::new(major: u64, minor: u64, patch: u64) -> Version);
function!(fn Version::parse(text: &str) -> Option<Version>);
function!(fn Version::parse_header(value: Option<&str>) -> Option<Version>);
function!(fn Version::cmp_minor(this: &Version, other: &Version) -> Ordering);
function!(const fn Version::supports_streams(this: &Version) -> bool);

fields!(WallTime { unix_ns: i128 });
implements!(impl for WallTime: Copy + Debug + Display + Ord + Send + Sync + Unpin);

fields!(WriterCounters { messages: u64, heartbeats: u64, flushed_bytes: u64, flushes: [u64; 4] });

function!(fn available_cpus() -> Vec<usize>);
function!(fn get(cores: &Cores, options: &GetOptions, url: &str, path: &str) -> Result<GetReply, GetError>);
function!(fn metrics_of['a](transports: impl IntoIterator<Item = &'a Transport>) -> Families);
function!(fn pin_current_thread(cpu: usize) -> Result<(), PinError>);

function!(fn post(cores: &Cores, options: &GetOptions, url: &str, path: &str, body: &[u8])
    -> Result<GetReply, GetError>);

function!(fn unpin_current_thread(cpus: &[usize]));

/// Implements only the required items of each trait.
#[derive(Debug)]
struct Required;

/// Implements all items of each trait.
struct Complete;

impl LinkRuntime for Required {
    fn spawn(&self, _: LinkReader) {
        unreachable!()
    }
}

impl Observer for Required {
    fn event(&self, _: &Event) {
        unreachable!()
    }
}

impl Observer for Complete {
    fn event(&self, _: &Event) {
        unreachable!()
    }
    fn event_of(&self, _: &TransportId, _: &Event) {
        unreachable!()
    }
}

impl PeerRequests for Required {
    fn serve(&self, _: MemberId, _: Bytes, _: Responder) {
        unreachable!()
    }
}

impl Raft for Required {
    fn process(&self, _: Origin, _: &mut Vec<Message>) {
        unreachable!()
    }
    fn is_id_removed(&self, _: MemberId) -> bool {
        unreachable!()
    }
    fn report_unreachable(&self, _: MemberId) {
        unreachable!()
    }
    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {
        unreachable!()
    }
}

impl Raft for Complete {
    fn process(&self, _: Origin, _: &mut Vec<Message>) {
        unreachable!()
    }
    fn process_ref(&self, _: Origin, _: &[Message]) -> usize {
        unreachable!()
    }
    fn is_id_removed(&self, _: MemberId) -> bool {
        unreachable!()
    }
    fn report_unreachable(&self, _: MemberId) {
        unreachable!()
    }
    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {
        unreachable!()
    }
    fn report_refused(&self, _: MemberId) {
        unreachable!()
    }
    fn unknown_group(&self, _: GroupId, _: &Message) {
        unreachable!()
    }
    fn snapshot_sink(&self, _: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        unreachable!()
    }
}

impl Routes for Required {
    fn serve(&self, _: Request, _: Reply) {
        unreachable!()
    }
}

impl SnapshotSink for Required {
    fn write(&mut self, _: &[u8]) -> Result<(), SinkError> {
        unreachable!()
    }
    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        unreachable!()
    }
}

impl SnapshotSource for Required {
    fn size(&self) -> u64 {
        unreachable!()
    }
    fn read_at(&mut self, _: u64, _: &mut [u8]) -> io::Result<usize> {
        unreachable!()
    }
}

impl SnapshotSource for Complete {
    fn size(&self) -> u64 {
        unreachable!()
    }
    fn read_at(&mut self, _: u64, _: &mut [u8]) -> io::Result<usize> {
        unreachable!()
    }
    fn tag(&self) -> Option<Vec<u8>> {
        unreachable!()
    }
}

impl VerifyMember for Required {
    fn verify(&self, _: &CertifiedMember<'_>) -> Result<(), String> {
        unreachable!()
    }
}

/// Other paths of these items.
#[expect(unused_imports)]
mod paths {
    use raftring::buf::PoolStats as _;
    use raftring::metrics::{Families as _, Latencies as _, Latency as _, Metrics as _, RoundTrips as _};
    use raftring::proto::codec::FrameLimits as _;
    use raftring::proto::stream::WriterCounters as _;
    use raftring::proto::version::Version as _;
    use raftring::raftpb::{ClassCounts as _, Message as _};
}
