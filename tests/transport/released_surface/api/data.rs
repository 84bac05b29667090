//! `buf`, `metrics` and `raftpb`.

use std::fmt::Debug;
use std::hash::Hash;
use std::ops::{Deref, RangeInclusive};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::buf::{BLOCK_BYTES, Block, Chain, Mark, Pool};
use raftring::metrics::{
    AppendMeter, ByReason, Counter, Dropped, FLUSH_MESSAGES, FOREIGN_IDS_MAX, Family, Flushes, Gauge,
    Histogram, Kind, MEMBERS_MAX, MemberMetrics, MemberState, PeerMetrics, ROUND_TRIP_SECONDS, Rejected,
    SNAPSHOT_SECONDS, Sample, Server, TEXT_CONTENT_TYPE, Value,
};
use raftring::raftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType, HardState, MessageType, Snapshot, SnapshotMetadata, fan_out,
};
use raftring::{DropReason, Message, MessageClass, PoolStats, RejectReason};

const _: [usize; 3] = BLOCK_BYTES;

implements!(impl for Block: Debug + Default + Deref + Send + Sync + Unpin);
function!(fn Block::seal(this: Block) -> Bytes);

implements!(impl for Chain: Debug + Default + From<Bytes> + Send + Sync + Unpin);
function!(fn Chain::spare['s](this: &'s mut Chain, pool: &Pool, busy: bool, count: usize) -> &'s mut [u8]);
function!(fn Chain::commit(this: &mut Chain, count: usize));
function!(fn Chain::push_payload(this: &mut Chain, payload: Bytes));
function!(fn Chain::reserve(this: &mut Chain, pool: &Pool, busy: bool, count: usize) -> Mark);
function!(fn Chain::patch(this: &mut Chain, mark: Mark, bytes: &[u8]));
function!(const fn Chain::len(this: &Chain) -> usize);
function!(const fn Chain::is_empty(this: &Chain) -> bool);
function!(fn Chain::slices(this: &Chain) -> impl ExactSizeIterator<Item = &[u8]>);
function!(fn Chain::advance(this: &mut Chain, count: usize));
function!(fn Chain::clear(this: &mut Chain));
function!(fn Chain::begins_with(this: &Chain, busy: bool) -> bool);
function!(fn Chain::to_vec(this: &Chain) -> Vec<u8>);

implements!(impl for Mark: Copy + Debug + Eq + Send + Sync + Unpin);

implements!(impl for Pool: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn Pool::new() -> Pool);
function!(fn Pool::take(this: &Pool, capacity: usize) -> Block);
function!(fn Pool::take_large(this: &Pool, bytes: usize, fits: RangeInclusive<usize>) -> Block);
function!(fn Pool::free_unused(this: &Pool));
function!(fn Pool::stats(this: &Pool) -> PoolStats);

implements!(impl for AppendMeter: Debug + Default + Send + Sync + Unpin);
function!(fn AppendMeter::add(this: &AppendMeter, appends: u64));
function!(fn AppendMeter::rate(this: &AppendMeter, now: Instant, appends: u64, bytes: u64));
function!(fn AppendMeter::add_at(this: &AppendMeter, now: Instant, appends: u64, bytes: u64));
function!(fn AppendMeter::count(this: &AppendMeter) -> u64);
function!(fn AppendMeter::rates(this: &AppendMeter, now: Instant) -> (f64, f64));

implements!(impl[const REASONS: usize] for ByReason<REASONS>: Debug + Default + Send + Sync + Unpin);
function!(const fn ByReason::new[const REASONS: usize]() -> ByReason<REASONS>);
function!(fn ByReason::each[const REASONS: usize](this: &ByReason<REASONS>)
    -> impl Iterator<Item = (usize, MessageClass, u64)>);
function!(fn Dropped::count(this: &Dropped, reason: DropReason,
    class: MessageClass, messages: usize));
function!(fn Rejected::count(this: &Rejected, reason: RejectReason,
    class: MessageClass, messages: usize));

implements!(impl for Counter: Debug + Default + Send + Sync + Unpin);
function!(const fn Counter::new() -> Counter);
function!(fn Counter::add(this: &Counter, count: u64));
function!(fn Counter::get(this: &Counter) -> u64);

const _: fn(Dropped) -> ByReason<{ DropReason::ALL.len() }> = |same| same;
const _: [u64; 12] = FLUSH_MESSAGES;
const _: usize = FOREIGN_IDS_MAX;

fields!(Family { name: &'static str, help: &'static str, kind: Kind, labels: &'static [&'static str],
    samples: Vec<Sample> });
implements!(impl for Family: Clone + Debug + PartialEq + Send + Sync + Unpin);

implements!(impl for Flushes: Debug + Default + Send + Sync + Unpin);
function!(fn Flushes::add(this: &Flushes, reason: usize, messages: usize));
function!(fn Flushes::of_reason(this: &Flushes, reason: usize) -> u64);
function!(fn Flushes::cumulative(this: &Flushes) -> impl Iterator<Item = (u64, u64)>);
function!(fn Flushes::count(this: &Flushes) -> u64);
function!(fn Flushes::messages(this: &Flushes) -> u64);

implements!(impl for Gauge: Debug + Default + Send + Sync + Unpin);
function!(const fn Gauge::new() -> Gauge);
function!(fn Gauge::add(this: &Gauge, count: i64));
function!(fn Gauge::get(this: &Gauge) -> Option<i64>);

implements!(impl[const N: usize] for Histogram<N>: Debug + Send + Sync + Unpin);
function!(const fn Histogram::new[const N: usize](bounds: &'static [f64; N]) -> Histogram<N>);
function!(fn Histogram::observe[const N: usize](this: &Histogram<N>, took: Duration));
function!(fn Histogram::cumulative[const N: usize](this: &Histogram<N>) -> impl Iterator<Item = (f64, u64)>);
function!(fn Histogram::count[const N: usize](this: &Histogram<N>) -> u64);
function!(fn Histogram::sum_seconds[const N: usize](this: &Histogram<N>) -> f64);

variants!(Kind { Counter, Gauge, Histogram });
implements!(impl for Kind: Copy + Debug + Eq + Send + Sync + Unpin);
function!(const fn Kind::name(this: Kind) -> &'static str);

const _: usize = MEMBERS_MAX;

implements!(impl for MemberMetrics: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn MemberMetrics::report(this: &MemberMetrics, state: MemberState));
function!(fn MemberMetrics::clear(this: &MemberMetrics));
function!(fn MemberMetrics::observe_sync(this: &MemberMetrics, took: Duration));
function!(fn MemberMetrics::observe_round(this: &MemberMetrics, took: Duration));
function!(fn MemberMetrics::for_group(this: &MemberMetrics) -> MemberMetrics);

fields!(MemberState { term: u64, has_leader: bool, is_leader: bool, commit_index: u64, applied_index: u64 });
implements!(impl for MemberState: Copy + Debug + Default + Eq + Send + Sync + Unpin);

fields!(PeerMetrics { active: Gauge, disconnected: Counter, sent_bytes: Counter, received_bytes: Counter,
    sent_failures: Counter, received_failures: Counter, snapshot_send_success: Counter,
    snapshot_send_failures: Counter, snapshot_send_inflights: Gauge, snapshot_send_seconds: Histogram<10>,
    snapshot_receive_success: Counter, snapshot_receive_failures: Counter, snapshot_receive_inflights: Gauge,
    snapshot_receive_seconds: Histogram<10>, round_trip_seconds: Histogram<16>,
    append_answer_seconds: Histogram<16>, dropped: Dropped, rejected: Rejected });
implements!(impl for PeerMetrics: Debug + Default + Send + Sync + Unpin);
function!(const fn PeerMetrics::new() -> PeerMetrics);

const _: [f64; 16] = ROUND_TRIP_SECONDS;
const _: fn(Rejected) -> ByReason<{ RejectReason::ALL.len() }> = |same| same;
const _: [f64; 10] = SNAPSHOT_SECONDS;

fields!(Sample { labels: Vec<String>, value: Value });
implements!(impl for Sample: Clone + Debug + PartialEq + Send + Sync + Unpin);

implements!(impl for Server: Debug + Default + Send + Sync + Unpin);
function!(const fn Server::sent(this: &Server) -> &AppendMeter);
function!(const fn Server::received(this: &Server) -> &AppendMeter);

const _: &str = TEXT_CONTENT_TYPE;

variants!(Value { Count { 0: u64 }, Level { 0: f64 },
    Histogram { buckets: Vec<(f64, u64)>, sum: f64, count: u64 } });
implements!(impl for Value: Clone + Debug + PartialEq + Send + Sync + Unpin);

fields!(ConfChange { id: Option<u64>, r#type: Option<i32>, node_id: Option<u64>, context: Option<Bytes> });
implements!(impl for ConfChange: Clone + Debug + Default + Eq + Hash + Send + Sync + Unpin);
function!(fn ConfChange::id(this: &ConfChange) -> u64);
function!(fn ConfChange::r#type(this: &ConfChange) -> ConfChangeType);
function!(fn ConfChange::set_type(this: &mut ConfChange, value: ConfChangeType));
function!(fn ConfChange::node_id(this: &ConfChange) -> u64);
function!(fn ConfChange::context(this: &ConfChange) -> &[u8]);

fields!(ConfChangeSingle { r#type: Option<i32>, node_id: Option<u64> });
implements!(impl for ConfChangeSingle: Copy + Debug + Default + Eq + Hash + Send + Sync + Unpin);
function!(fn ConfChangeSingle::r#type(this: &ConfChangeSingle) -> ConfChangeType);
function!(fn ConfChangeSingle::set_type(this: &mut ConfChangeSingle, value: ConfChangeType));
function!(fn ConfChangeSingle::node_id(this: &ConfChangeSingle) -> u64);

variants!(ConfChangeTransition { Auto, JointImplicit, JointExplicit });
implements!(impl for ConfChangeTransition: Copy + Debug + Default + Hash + Ord + Send + Sync + TryFrom<i32>
    + Unpin);
function!(const fn ConfChangeTransition::is_valid(value: i32) -> bool);
function!(fn ConfChangeTransition::from_i32(value: i32) -> Option<ConfChangeTransition>);
function!(const fn ConfChangeTransition::as_str_name(this: &ConfChangeTransition) -> &'static str);
function!(fn ConfChangeTransition::from_str_name(name: &str) -> Option<ConfChangeTransition>);

variants!(ConfChangeType {
    ConfChangeAddNode,
    ConfChangeRemoveNode,
    ConfChangeUpdateNode,
    ConfChangeAddLearnerNode
});
implements!(impl for ConfChangeType: Copy + Debug + Default + Hash + Ord + Send + Sync + TryFrom<i32>
    + Unpin);
function!(const fn ConfChangeType::is_valid(value: i32) -> bool);
function!(fn ConfChangeType::from_i32(value: i32) -> Option<ConfChangeType>);
function!(const fn ConfChangeType::as_str_name(this: &ConfChangeType) -> &'static str);
function!(fn ConfChangeType::from_str_name(name: &str) -> Option<ConfChangeType>);

fields!(ConfChangeV2 { transition: Option<i32>, changes: Vec<ConfChangeSingle>, context: Option<Bytes> });
implements!(impl for ConfChangeV2: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
function!(fn ConfChangeV2::transition(this: &ConfChangeV2) -> ConfChangeTransition);
function!(fn ConfChangeV2::set_transition(this: &mut ConfChangeV2, value: ConfChangeTransition));
function!(fn ConfChangeV2::context(this: &ConfChangeV2) -> &[u8]);

fields!(ConfState { voters: Vec<u64>, learners: Vec<u64>, voters_outgoing: Vec<u64>, learners_next: Vec<u64>,
    auto_leave: Option<bool> });
implements!(impl for ConfState: Clone + Debug + Default + Eq + Hash + Send
    + Sync + Unpin);
function!(fn ConfState::auto_leave(this: &ConfState) -> bool);

fields!(Entry { r#type: Option<i32>, term: Option<u64>, index: Option<u64>, data: Option<Bytes> });
implements!(impl for Entry: Clone + Debug + Default + Eq + Hash + Send + Sync + Unpin);
function!(fn Entry::payload_bytes(this: &Entry) -> usize);
function!(fn Entry::r#type(this: &Entry) -> EntryType);
function!(fn Entry::set_type(this: &mut Entry, value: EntryType));
function!(fn Entry::term(this: &Entry) -> u64);
function!(fn Entry::index(this: &Entry) -> u64);
function!(fn Entry::data(this: &Entry) -> &[u8]);

variants!(EntryType { EntryNormal, EntryConfChange, EntryConfChangeV2 });
implements!(impl for EntryType: Copy + Debug + Default + Hash + Ord + Send + Sync + TryFrom<i32> + Unpin);
function!(const fn EntryType::is_valid(value: i32) -> bool);
function!(fn EntryType::from_i32(value: i32) -> Option<EntryType>);
function!(const fn EntryType::as_str_name(this: &EntryType) -> &'static str);
function!(fn EntryType::from_str_name(name: &str) -> Option<EntryType>);

fields!(HardState { term: Option<u64>, vote: Option<u64>, commit: Option<u64> });
implements!(impl for HardState: Copy + Debug + Default + Eq + Hash + Send + Sync + Unpin);
function!(fn HardState::term(this: &HardState) -> u64);
function!(fn HardState::vote(this: &HardState) -> u64);
function!(fn HardState::commit(this: &HardState) -> u64);

variants!(MessageType {
    MsgHup,
    MsgBeat,
    MsgProp,
    MsgApp,
    MsgAppResp,
    MsgVote,
    MsgVoteResp,
    MsgSnap,
    MsgHeartbeat,
    MsgHeartbeatResp,
    MsgUnreachable,
    MsgSnapStatus,
    MsgCheckQuorum,
    MsgTransferLeader,
    MsgTimeoutNow,
    MsgReadIndex,
    MsgReadIndexResp,
    MsgPreVote,
    MsgPreVoteResp,
    MsgStorageAppend,
    MsgStorageAppendResp,
    MsgStorageApply,
    MsgStorageApplyResp,
    MsgForgetLeader
});
implements!(impl for MessageType: Copy + Debug + Default + Hash + Ord + Send + Sync + TryFrom<i32> + Unpin);
function!(const fn MessageType::is_valid(value: i32) -> bool);
function!(fn MessageType::from_i32(value: i32) -> Option<MessageType>);
function!(const fn MessageType::as_str_name(this: &MessageType) -> &'static str);
function!(fn MessageType::from_str_name(name: &str) -> Option<MessageType>);

fields!(Snapshot { data: Option<Bytes>, metadata: Option<SnapshotMetadata> });
implements!(impl for Snapshot: Clone + Debug + Default + Eq + Hash + Send
    + Sync + Unpin);
function!(fn Snapshot::is_blank(this: &Snapshot) -> bool);
function!(fn Snapshot::data(this: &Snapshot) -> &[u8]);

fields!(SnapshotMetadata { conf_state: Option<ConfState>, index: Option<u64>, term: Option<u64> });
implements!(impl for SnapshotMetadata: Clone + Debug + Default + Eq + Hash + Send + Sync + Unpin);
function!(fn SnapshotMetadata::index(this: &SnapshotMetadata) -> u64);
function!(fn SnapshotMetadata::term(this: &SnapshotMetadata) -> u64);

function!(fn fan_out(entries: &[Entry], heads: impl IntoIterator<Item = Message>)
    -> impl Iterator<Item = Message>);
