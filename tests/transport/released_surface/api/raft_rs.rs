//! `raft_rs`.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft::eraftpb::{ConfChangeV2, ConfState, HardState};
use raft::storage::MemStorage;
use raft::{RawNode, ReadState, SoftState, Storage};
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::power_cuts::{Broken, Disk, FIRST_MEMBERS, Failure, Subject, Summary, check};
use raftring::raft_rs::{
    INBOX_MESSAGE_BYTES_MAX, INBOX_MESSAGES_MAX, INBOX_TASK_BYTES_MAX, INBOX_TASKS_MAX, Inbox, Mail, Member,
    Members, Outbox, PROPOSAL_BYTES_MAX, PROPOSALS_MAX, Proposals, RETRY_BYTES_MAX, Refused, SaveThread,
    Saves, SendError, SnapshotOutcome, StepError, UNSAVED_BYTES_MAX, UNSAVED_ENTRIES_MAX, apply_conf_change,
    conf_change, entry_from_raft_rs, entry_to_raft_rs, from_raft_rs, propose, propose_all,
    propose_conf_change, propose_conf_change_v2, receive, round, run, send, snapshot_outcome, step,
    tell_leadership, tick, to_raft_rs, try_run,
};
use raftring::raftpb::{ConfChange, Entry};
use raftring::{
    Group, GroupId, MemberId, Message, RequestError, Response, Sent, SinkError, SnapshotFolder, SnapshotSink,
    SnapshotStatus, Transport,
};

implements!(impl for raftring::RaftState: From<raft::StateRole>);
implements!(impl for raftring::raftpb::ConfState: From<ConfState>);
implements!(impl for raftring::raftpb::Snapshot: From<raft::eraftpb::Snapshot>);

const _: usize = INBOX_MESSAGES_MAX;
const _: usize = INBOX_MESSAGE_BYTES_MAX;
const _: usize = INBOX_TASKS_MAX;
const _: usize = INBOX_TASK_BYTES_MAX;

implements!(impl[T] for Inbox<T>: Default);
function!(fn Inbox::new[T]() -> Inbox<T>);
function!(fn Inbox::with_snapshots[T](folder: SnapshotFolder) -> Inbox<T>);
function!(fn Inbox::set_snapshot_sinks[T, S: SnapshotSink](this: &Inbox<T>,
    open: impl Fn(u64) -> Result<S, SinkError> + Send + Sync + 'static));
function!(fn Inbox::push[T](this: &Inbox<T>, task: T, bytes: usize) -> Result<(), T>);
function!(fn Inbox::push_report[T](this: &Inbox<T>, task: T));
function!(fn Inbox::close[T](this: &Inbox<T>));
function!(fn Inbox::saved[T](this: &Inbox<T>));
function!(fn Inbox::wait[T](this: &Inbox<T>, deadline: Instant) -> Mail<T>);
function!(fn Inbox::add_removed[T](this: &Inbox<T>, ids: impl IntoIterator<Item = MemberId>));
function!(fn Inbox::push_response[T: Send + 'static](this: &Arc<Inbox<T>>, response: Response,
    task: impl FnOnce(Result<Bytes, RequestError>) -> T + Send + 'static));

fields!(Mail<T>[T] { messages: Vec<Message>, unreachable: BTreeSet<MemberId>,
    snapshots: Vec<(MemberId, SnapshotStatus)>, tasks: Vec<T>, closed: bool } ..);
implements!(impl[T] for Mail<T>: Default);

function!(fn Members::new[M: Member, T](tick: Duration) -> Members<M, T>);
function!(fn Members::inbox[M: Member, T](this: &Members<M, T>, id: GroupId) -> Arc<Inbox<T>>);
function!(fn Members::insert[M: Member, T](this: &mut Members<M, T>, id: GroupId, member: M,
    inbox: Arc<Inbox<T>>) -> Option<M>);
function!(fn Members::remove[M: Member, T](this: &mut Members<M, T>, id: GroupId) -> Option<M>);
function!(fn Members::get_mut[M: Member, T](this: &mut Members<M, T>, id: GroupId) -> Option<&mut M>);
function!(fn Members::iter_mut[M: Member, T](this: &mut Members<M, T>)
    -> impl Iterator<Item = (GroupId, &mut M)>);
function!(fn Members::asleep[M: Member, T](this: &Members<M, T>) -> usize);
function!(fn Members::turn[M: Member, T](this: &mut Members<M, T>, sync: impl FnMut(),
    handle: impl FnMut(&mut M, T)) -> Vec<(GroupId, M, M::Error)>);
function!(fn Members::turn_with[M: Member, T](this: &mut Members<M, T>, disk: &SaveThread<()>,
    handle: impl FnMut(&mut M, T)) -> io::Result<Vec<(GroupId, M, M::Error)>>);
function!(fn Members::waker[M: Member, T](this: &Members<M, T>) -> impl Fn() + Send);
function!(fn Members::turn_at[M: Member, T](this: &mut Members<M, T>, now: Instant, sync: impl FnMut(),
    handle: impl FnMut(&mut M, T)) -> Vec<(GroupId, M, M::Error)>);
function!(fn Members::turn_with_at[M: Member, T](this: &mut Members<M, T>, now: Instant, synced: u64,
    begin_sync: impl FnOnce() -> io::Result<u64>, handle: impl FnMut(&mut M, T))
    -> io::Result<Vec<(GroupId, M, M::Error)>>);

function!(fn Outbox::add[T: Storage](this: &mut Outbox, node: &mut RawNode<T>, group: &Group,
    messages: Vec<raft::eraftpb::Message>) -> Result<(), SendError>);
function!(fn Outbox::send(this: &mut Outbox, transport: &Transport) -> Sent);

const _: usize = PROPOSALS_MAX;
const _: usize = PROPOSAL_BYTES_MAX;

function!(fn Proposals::new[W](timeout: Duration) -> Proposals<W>);
function!(fn Proposals::propose[W, T: Storage](this: &mut Proposals<W>, node: &mut RawNode<T>, data: Vec<u8>,
    waiter: W) -> Result<(), StepError>);
function!(fn Proposals::propose_retrying[W, T: Storage](this: &mut Proposals<W>, node: &mut RawNode<T>,
    data: Vec<u8>, waiter: W) -> Result<(), StepError>);
function!(fn Proposals::retry[W, T: Storage](this: &mut Proposals<W>, node: &mut RawNode<T>));
function!(fn Proposals::applied[W](this: &mut Proposals<W>, entry: &raft::eraftpb::Entry) -> Option<W>);
function!(fn Proposals::expire[W](this: &mut Proposals<W>));

const _: usize = RETRY_BYTES_MAX;

variants!(Refused { Type { 0: i32 }, Local { 0: i32 }, From, NoTerm, Term { 0: u64 }, Number { 0: u64 }, Vote,
    Responses, EntryCount { 0: usize }, EntryType { 0: i32 }, EntryIndex { 0: u64 }, EntryTerm { 0: u64 },
    LogTerm, Snapshot, ConfState { 0: &'static str }, ConfChange, ConfChangeType { 0: i32 },
    FirstMembers { 0: u64 }, Receiver { 0: u64 }, CommitBeyondLog { commit: u64, last: u64 }, RequestSnapshot,
    Priority, EntryContext, Context, TooLarge { bytes: usize, max: usize }, EntryContexts } ..);
implements!(impl for Refused: Copy + Eq + Hash + Send + Sync + Unpin + std::error::Error);

implements!(impl[B] for SaveThread<B>: Debug + Unpin);
function!(fn SaveThread::start[B: Default + Send + 'static](
    write: impl FnMut(B) -> io::Result<()> + Send + 'static, wake: impl Fn() + Send + 'static)
    -> io::Result<SaveThread<B>>);
function!(fn SaveThread::begin[B: Default + Send + 'static](this: &SaveThread<B>, entries: usize,
    bytes: usize, add: impl FnOnce(&mut B) -> io::Result<()>) -> io::Result<u64>);
function!(fn SaveThread::saved[B: Default + Send + 'static](this: &SaveThread<B>, all: bool)
    -> io::Result<u64>);

function!(fn Saves::new() -> Saves);
function!(fn Saves::tell_when_committed(this: &mut Saves, member: u64, index: u64));

fields!(SendError { refused: usize, first: Refused, sent: Sent }..);
implements!(impl for SendError: Copy + Eq + Send + Sync + Unpin + std::error::Error);

variants!(SnapshotOutcome { Accepted, Ignored, Applied });

variants!(StepError { Refused { 0: Refused }, Raft { 0: raft::Error }, Busy } ..);
implements!(impl for StepError: From<Refused> + Send + Sync + Unpin + std::error::Error);
function!(const fn StepError::is_fatal(this: &StepError) -> bool);

const _: usize = UNSAVED_BYTES_MAX;
const _: usize = UNSAVED_ENTRIES_MAX;

function!(fn apply_conf_change[T: Storage](node: &mut RawNode<T>, entry: &raft::eraftpb::Entry)
    -> Result<ConfState, Refused>);

function!(fn conf_change(entry: &raft::eraftpb::Entry) -> Result<Option<ConfChangeV2>, Refused>);
function!(fn entry_from_raft_rs(entry: raft::eraftpb::Entry) -> Result<Entry, Refused>);
function!(fn entry_to_raft_rs(entry: Entry) -> Result<raft::eraftpb::Entry, Refused>);
function!(fn from_raft_rs(message: raft::eraftpb::Message) -> Result<Message, Refused>);

variants!(Broken { Promise { 0: String }, Entry { 0: u64 }, State { 0: u64 }, Leaders { 0: u64 },
    Stuck { 0: String }, Member { 0: String } } ..);
implements!(impl for Broken: Clone + Eq + Send + Sync + Unpin + std::error::Error);

function!(fn Disk::read(this: &Disk, name: &str) -> Option<Vec<u8>>);
function!(fn Disk::names(this: &Disk) -> Vec<String>);
function!(fn Disk::write_at(this: &Disk, name: &str, offset: usize, bytes: &[u8]));
function!(fn Disk::append(this: &Disk, name: &str, bytes: &[u8]));
function!(fn Disk::set_len(this: &Disk, name: &str, length: usize));
function!(fn Disk::rename(this: &Disk, from: &str, to: &str));
function!(fn Disk::remove(this: &Disk, name: &str));
function!(fn Disk::sync(this: &Disk, name: &str));
function!(fn Disk::sync_folder(this: &Disk));
function!(fn Disk::begin_sync(this: &Disk, name: &str));
function!(fn Disk::synced(this: &Disk, all: bool) -> u64);
function!(fn Disk::fail_after(this: &Disk, changes: Option<u64>));
function!(fn Disk::has_failed(this: &Disk) -> bool);
function!(fn Disk::after_power_cut(this: &Disk, seed: u64) -> Disk);

const _: [u64; 3] = FIRST_MEMBERS;

fields!(Failure { seed: u64, broken: Broken }..);
implements!(impl for Failure: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(Summary { entries: u64, power_cuts: u64, snapshots: u64, changes: u64 }..);

const _: fn(Range<u64>) -> Result<Summary, Failure> = check::<Required>;

function!(fn propose[T: Storage](node: &mut RawNode<T>, context: Vec<u8>, data: Vec<u8>)
    -> Result<(), StepError>);

function!(fn propose_all[T: Storage](node: &mut RawNode<T>, entries: impl IntoIterator<Item = Vec<u8>>)
    -> Result<(), StepError>);

function!(fn propose_conf_change[T: Storage](node: &mut RawNode<T>, change: ConfChange) -> raft::Result<()>);

function!(fn propose_conf_change_v2[T: Storage](node: &mut RawNode<T>,
    change: &raftring::raftpb::ConfChangeV2) -> raft::Result<()>);

function!(fn receive[M: Member + ?Sized, T](member: &mut M, mail: &mut Mail<T>) -> Result<(), M::Error>);
function!(fn round[M: Member + ?Sized](member: &mut M) -> Result<(), M::Error>);

function!(fn run[M: Member, T](member: &mut M, inbox: &Inbox<T>, tick: Duration,
    handle: impl FnMut(&mut M, T)) -> Result<(), M::Error>);

function!(fn send[T: Storage](node: &mut RawNode<T>, transport: &Transport,
    messages: Vec<raft::eraftpb::Message>) -> Result<Sent, SendError>);

function!(fn snapshot_outcome[T: Storage](node: &RawNode<T>, index: u64) -> SnapshotOutcome);
function!(fn step[T: Storage](node: &mut RawNode<T>, message: Message) -> Result<(), StepError>);
function!(fn tell_leadership(transport: &Transport, state: &SoftState));
function!(fn tick[M: Member + ?Sized](member: &mut M) -> Result<(), M::Error>);
function!(fn to_raft_rs(message: Message) -> Result<raft::eraftpb::Message, Refused>);

function!(fn try_run[M: Member, T](member: &mut M, inbox: &Inbox<T>, tick: Duration,
    handle: impl FnMut(&mut M, T) -> Result<(), M::Error>) -> Result<(), M::Error>);

/// Implements only the required items of each trait.
struct Required;

/// Implements all items of each trait.
struct Complete;

impl Member for Required {
    type Storage = MemStorage;
    type Error = StepError;
    fn node(&mut self) -> &mut RawNode<Self::Storage> {
        unreachable!()
    }
    fn send(&mut self, _: Vec<raft::eraftpb::Message>) {
        unreachable!()
    }
    fn install(&mut self, _: &raft::eraftpb::Snapshot, _: Option<&HardState>) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn save(
        &mut self,
        _: &[raft::eraftpb::Entry],
        _: Option<&HardState>,
        _: bool,
    ) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn apply(&mut self, _: Vec<raft::eraftpb::Entry>) -> Result<(), Self::Error> {
        unreachable!()
    }
}

impl Member for Complete {
    type Storage = MemStorage;
    type Error = StepError;
    fn node(&mut self) -> &mut RawNode<Self::Storage> {
        unreachable!()
    }
    fn send(&mut self, _: Vec<raft::eraftpb::Message>) {
        unreachable!()
    }
    fn install(&mut self, _: &raft::eraftpb::Snapshot, _: Option<&HardState>) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn save(
        &mut self,
        _: &[raft::eraftpb::Entry],
        _: Option<&HardState>,
        _: bool,
    ) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn saves(&mut self) -> Option<&mut Saves> {
        unreachable!()
    }
    fn begin_save(&mut self, _: &[raft::eraftpb::Entry], _: Option<&HardState>) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn saved(&mut self, _: bool) -> Result<u64, Self::Error> {
        unreachable!()
    }
    fn apply(&mut self, _: Vec<raft::eraftpb::Entry>) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn step(&mut self, _: Message) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn leadership_changed(&mut self, _: &SoftState) {
        unreachable!()
    }
    fn committed(&mut self, _: u64) {
        unreachable!()
    }
    fn read_confirmed(&mut self, _: ReadState) {
        unreachable!()
    }
    fn try_read_confirmed(&mut self, _: ReadState) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn ticked(&mut self) {
        unreachable!()
    }
    fn try_ticked(&mut self) -> Result<(), Self::Error> {
        unreachable!()
    }
    fn applied_index(&self) -> Option<u64> {
        unreachable!()
    }
    fn peer_refused(&mut self, _: u64) {
        unreachable!()
    }
    fn metrics(&self) -> Option<&MemberMetrics> {
        unreachable!()
    }
}

impl Subject for Required {
    fn open(_: raft::Config, _: Disk) -> Result<Self, Self::Error> {
        unreachable!()
    }
    fn write(_: u64) -> Vec<u8> {
        unreachable!()
    }
    fn state(&self) -> Vec<u8> {
        unreachable!()
    }
}
