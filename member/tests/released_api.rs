//! The public items of `raftring-member` in releases 03b039b, 0.3.0, 0.4.0, 0.5.0, 0.6.0 and 0.7.0. They are pinned if this test
//! compiles. Change it only by adding.
#![allow(dead_code, deprecated, reason = "nothing here runs, and released names keep working")]

#[macro_use]
#[path = "../../tests/common/released.rs"]
mod released;

#[path = "released_api/added_in_0_5.rs"]
mod added_in_0_5;
#[path = "released_api/added_in_0_6.rs"]
mod added_in_0_6;
#[path = "released_api/added_in_0_7.rs"]
mod added_in_0_7;
#[path = "released_api/errors_as_data.rs"]
mod errors_as_data;

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::io::{BufRead, Read};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raftring_member::raftring::raft_rs::StepError;
use raftring_member::raftring::{Cores, Observer, StartError, Tls, Transport};
use raftring_member::slog::Logger;
use raftring_member::{
    Backup, CALL_BYTES_MAX, CALLS_MAX, CLIENTS_MAX, ClientId, Config, Entry, Error, Failure, FrozenView,
    INDEX_GAP_MIN, Inspected, InspectedBackup, Layout, LocalCluster, LogEntry, MEMBERS_MAX, Member,
    MoveObstacle, Peer, Pending, Recovered, RecoveredShard, Refusal, Replica, SHARDS_MAX, Shard, ShardHealth,
    Sharded, Shards, StartProgress, StartWatch, Starting, StateMachine, Status, WRITE_BYTES_MAX,
    count_shards, inspect, inspect_backup, inspect_backup_part, normalize_url, read_log, read_token, recover,
    restore, restore_part, verify_backup,
};

const _: usize = CALLS_MAX;
const _: usize = CALL_BYTES_MAX;
const _: usize = CLIENTS_MAX;

fields!(ClientId { 0: u64 });
implements!(impl for ClientId: Copy + Debug + Hash + Ord + Send + Sync + Unpin);

fields!(Config { name: String, url: String, members: Vec<String>, timeout: Duration, log_bytes: u64,
    require_allow: bool, tls: Option<Tls>, cores: Option<Cores>, observer: Arc<dyn Observer>,
    logger: Logger } ..);
implements!(impl for Config: Clone + Debug + Send + Sync + Unpin);
function!(fn Config::new(name: impl Into<String>, url: impl Into<String>,
    members: impl IntoIterator<Item = impl AsRef<str>>) -> Config);

fields!(Entry<'a>['a] { data: &'a [u8], index: u64, time: SystemTime } ..);
implements!(impl['a] for Entry<'a>: Copy + Debug + Send + Sync + Unpin);
function!(const fn Entry::new['a](data: &'a [u8], index: u64, time: SystemTime) -> Entry<'a>);

variants!(Error { Refused { 0: Refusal }, Unknown, AppliedBefore } ..);
implements!(impl for Error: Clone + Eq + From<Refusal> + Send + Sync + Unpin + std::error::Error);

variants!(Failure { Config { setting: &'static str, advice: String },
    OtherCluster { own: String, other: String, place: String }, OtherUrl { 0: String }, Locked, NoData,
    NotJoined { 0: String }, Removed, Disk { 0: Arc<io::Error> }, Damaged { 0: String }, Format { 0: String },
    StateAhead { 0: u64 }, Restore { 0: Arc<io::Error> }, Panicked { 0: String }, Start { 0: String } } ..);
implements!(impl for Failure: Clone + From<StartError> + From<StepError> + From<io::Error> + Send + Sync
    + Unpin + std::error::Error);

const _: usize = MEMBERS_MAX;

implements!(impl[S: StateMachine] for Member<S>: Clone + Debug + Send + Sync);
function!(fn Member::open[S: StateMachine](folder: impl AsRef<Path>, config: Config, state: S)
    -> Result<Member<S>, Failure>);
function!(fn Member::write[S: StateMachine](this: &Member<S>, data: impl Into<Vec<u8>>)
    -> Pending<S::Answer>);
function!(fn Member::read[S: StateMachine, R: Send + 'static](this: &Member<S>,
    read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R>);
function!(fn Member::new_client[S: StateMachine](this: &Member<S>) -> Pending<ClientId>);
function!(fn Member::write_once[S: StateMachine](this: &Member<S>, client: ClientId, number: u64,
    data: impl Into<Vec<u8>>) -> Pending<S::Answer>);
function!(fn Member::allow[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::remove[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::status[S: StateMachine](this: &Member<S>) -> Status);
function!(fn Member::transport[S: StateMachine](this: &Member<S>) -> &Transport);
function!(fn Member::stop[S: StateMachine](this: &Member<S>) -> Pending<(), Failure>);
function!(fn Member::ended[S: StateMachine](this: &Member<S>) -> Pending<(), Failure>);

implements!(impl for Pending<u64>: Future<Output = Result<u64, Error>> + Send + Unpin);
function!(fn Pending::wait[T, E: Clone + Unpin](this: Pending<T, E>) -> Result<T, E>);

fields!(Recovered { name: String, url: String, last_index: u64, uncommitted: u64 }..);
implements!(impl for Recovered: Clone + Debug + Display + Eq + Send + Sync + Unpin);

variants!(Refusal { NoLeader, Busy, Behind, TooLarge, Ended, Panicked, UnknownClient, OldNumber,
    Url { 0: String }, NotAMember, LastVoter, TooManyAllowed } ..);
implements!(impl for Refusal: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(Status { url: String, leader: Option<String>, voters: Vec<String>, learners: Vec<String>, term: u64,
    committed: u64 } ..);

const _: usize = WRITE_BYTES_MAX;
function!(fn recover(folder: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure>);

// Added in 0.3.0 (bc0ce962).

implements!(impl for Backup: Debug + Read + Send + Unpin);
function!(const fn Backup::index(this: &Backup) -> u64);
function!(const fn Backup::size(this: &Backup) -> u64);

fields!(Config { listen: Option<SocketAddr>, election_timeout: Duration, votes: bool } ..);
#[cfg(feature = "tracing")]
function!(fn Config::log_to_tracing(this: Config) -> Config);

fields!(Entry<'a>['a] { term: u64 } ..);

variants!(Failure { NotEmpty, Backup { 0: String } } ..);

type Save = dyn FnOnce(&mut dyn io::Write) -> io::Result<()> + Send;
const _: fn(Box<Save>) -> FrozenView = std::convert::identity;

fields!(Inspected { name: String, cluster: u64, url: String, last_term: u64, last_index: u64 }..);

implements!(impl[S: StateMachine] for LocalCluster<S>: Debug + Send + Sync);
function!(fn LocalCluster::start[S: StateMachine](count: usize, state: impl FnMut(&Path) -> S + Send + 'static)
    -> Result<LocalCluster<S>, Failure>);
function!(fn LocalCluster::start_with[S: StateMachine](count: usize, configure: impl FnMut(usize, &mut Config),
    state: impl FnMut(&Path) -> S + Send + 'static) -> Result<LocalCluster<S>, Failure>);
function!(fn LocalCluster::member[S: StateMachine](this: &LocalCluster<S>, at: usize) -> &Member<S>);
function!(fn LocalCluster::leader[S: StateMachine](this: &LocalCluster<S>) -> usize);
function!(fn LocalCluster::stop[S: StateMachine](this: &mut LocalCluster<S>, at: usize) -> Result<(), Failure>);
function!(fn LocalCluster::restart[S: StateMachine](this: &mut LocalCluster<S>, at: usize)
    -> Result<(), Failure>);
function!(fn LocalCluster::partition[S: StateMachine](this: &mut LocalCluster<S>, members: &[usize]));
function!(fn LocalCluster::heal[S: StateMachine](this: &mut LocalCluster<S>));

function!(fn Member::start[S: StateMachine](dir: impl AsRef<Path>, config: Config, state: S) -> Starting<S>);
function!(fn Member::read_stale[S: StateMachine, R: Send + 'static](this: &Member<S>,
    read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R>);
function!(fn Member::leading[S: StateMachine](this: &Member<S>) -> Pending<u64>);
function!(fn Member::deposed[S: StateMachine](this: &Member<S>, term: u64) -> Pending<()>);
function!(fn Member::write_in[S: StateMachine](this: &Member<S>, term: u64, data: impl Into<Vec<u8>>)
    -> Pending<S::Answer>);
function!(fn Member::transfer_leadership[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::backup[S: StateMachine](this: &Member<S>) -> Pending<Backup>);

fields!(Peer { url: String, lag: u64, silence: Duration }..);
implements!(impl for Peer: Clone + Debug + Eq + Send + Sync + Unpin);

implements!(impl for Pending<u64>: Debug + Sync);
function!(fn Pending::wait_timeout[T, E: Clone + Unpin](this: Pending<T, E>, timeout: Duration)
    -> Result<Result<T, E>, Pending<T, E>>);

fields!(Recovered { last_term: u64 }..);

variants!(Refusal { NoCommit, CatchingUp, LeaderBehind, NoLink, SlowLink, Deposed, NotAVoter,
    Snapshot { 0: String } } ..);

variants!(StartProgress { ReadingLog { bytes: u64 }, Replaying { bytes: u64 }, FindingCluster { 0: String },
    Joining { 0: String }, ReceivingSnapshot { bytes: u64, size: u64 }, Restoring { bytes_left: u64 },
    CatchingUp { applied: u64, committed: u64 }, Started, Failed { 0: String }, Cancelled } ..);
implements!(impl for StartProgress: Clone + Debug + Default + Display + Eq + Send + Sync + Unpin);

implements!(impl for StartWatch: Clone + Debug + Send + Sync + Unpin);
function!(fn StartWatch::progress(this: &StartWatch) -> StartProgress);
function!(fn StartWatch::metrics_text(this: &StartWatch) -> String);

implements!(impl[S: StateMachine] for Starting<S>: Debug + Send + Sync + Unpin);
implements!(impl for Starting<Required>: Future<Output = Result<Member<Required>, Failure>>);
function!(fn Starting::wait[S: StateMachine](this: Starting<S>) -> Result<Member<S>, Failure>);
function!(fn Starting::watch[S: StateMachine](this: &Starting<S>) -> StartWatch);
function!(fn Starting::cancel[S: StateMachine](this: Starting<S>) -> Pending<(), Failure>);

fields!(Status { is_running: bool, replicas: Vec<String>, applied: u64, can_lose_voter: bool,
    peers: Vec<Peer> } ..);

function!(fn inspect(dir: impl AsRef<Path>) -> Result<Inspected, Failure>);
function!(fn restore(dir: impl AsRef<Path>, config: &Config, backup: impl Read) -> Result<u64, Failure>);

// Added in 0.4.0 (a152860e).

const _: u64 = INDEX_GAP_MIN;

fields!(Config { admin_token: Option<String> } ..);
function!(fn Config::with_env(this: Config) -> Result<Config, Failure>);

variants!(Error { WouldDeadlock }..);

variants!(Failure { Unrestored, Clock, Diverged { 0: u64 }, Open { 0: Arc<io::Error> }, WouldDeadlock,
    Elsewhere { 0: String } } ..);

fields!(InspectedBackup { name: String, index: u64, last_write: Option<SystemTime>, shards: u16,
    replicas: u8 } ..);

function!(fn LocalCluster::crash[S: StateMachine](this: &mut LocalCluster<S>, at: usize)
    -> Result<bool, Failure>);
function!(fn LocalCluster::wipe[S: StateMachine](this: &mut LocalCluster<S>, at: usize) -> Result<(), Failure>);
function!(fn LocalCluster::add[S: StateMachine](this: &mut LocalCluster<S>, configure: impl FnOnce(&mut Config))
    -> Result<usize, Failure>);

fields!(LogEntry<'a>['a] { index: u64, raft_index: u64, term: u64, is_committed: bool, kind: &'static str,
    time: Option<SystemTime>, once: Option<(u64, u64)>, data: &'a [u8] } ..);
implements!(impl['a] for LogEntry<'a>: Copy + Debug + Send + Sync + Unpin);

function!(fn Member::open_with[S: StateMachine](dir: impl AsRef<Path>, config: Config,
    open: impl FnOnce(&Path) -> io::Result<S>) -> Result<Member<S>, Failure>);
function!(fn Member::start_with[S: StateMachine](dir: impl AsRef<Path>, config: Config,
    open: impl FnOnce(&Path) -> io::Result<S> + Send + 'static) -> Starting<S>);
function!(fn Member::cancel_removal[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::move_member[S: StateMachine](this: &Member<S>, old: &str, new: &str) -> Pending<()>);
function!(fn Member::changed[S: StateMachine](this: &Member<S>, seen: &Status) -> Pending<Status>);
function!(fn Member::announce_stop[S: StateMachine](this: &Member<S>));

fields!(Peer { is_lag_known: bool }..);

variants!(Refusal { NoMajorityWithout, RemovalPending { 0: String }, Changing, CannotLead { 0: String },
    Outdated { 0: String }, UrlInUse, NoCertificate { 0: String } } ..);

variants!(StartProgress { OpeningState }..);

fields!(Status { moving: Vec<(String, String)> } ..);

function!(fn inspect_backup(backup: impl Read) -> Result<InspectedBackup, Failure>);
function!(fn normalize_url(text: &str) -> Result<String, Refusal>);
function!(fn read_log(dir: impl AsRef<Path>, visit: impl FnMut(LogEntry<'_>) -> ControlFlow<()>)
    -> Result<(), Failure>);
function!(fn read_token(path: impl AsRef<Path>) -> Result<String, Failure>);
function!(fn verify_backup(name: &str, backup: impl Read) -> Result<(), Failure>);

#[cfg(feature = "serde")]
const _: () = {
    implements!(impl for MoveObstacle: serde::Serialize);
    implements!(impl for Peer: serde::Serialize);
    implements!(impl for ShardHealth: serde::Serialize);
    implements!(impl for Status: serde::Serialize);
};

// Shards, also added in 0.4.0.

const _: u16 = SHARDS_MAX;

fields!(Config { zone: Option<String>, replace_after: Duration, move_bytes_per_second: u64 } ..);
fields!(Status { leaving: Vec<String>, shards: Option<ShardHealth> } ..);
variants!(Failure { Layout { 0: String } } ..);
variants!(Refusal { NoMajorityInShard { 0: u16 }, NoReplica, NoRoom, NotSpread, RemovalIsFinal, Cancelled,
    NotLost, NoSurvivor } ..);
variants!(Refusal { ShardFailed { 0: String }, SlowDisk, FullDisk, Leaving } ..);

function!(const fn Layout::everywhere(shards: u16) -> Layout);
function!(const fn Layout::spread(shards: u16, replicas: u8) -> Layout);

type ShardedCluster<S> = LocalCluster<S, Shards<S>>;
implements!(impl[S: Sharded] for ShardedCluster<S>: Debug + Send + Sync);
function!(fn LocalCluster::start_sharded[S: Sharded](count: usize, layout: Layout,
    configure: impl FnMut(usize, &mut Config), new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static)
    -> Result<ShardedCluster<S>, Failure>);
function!(fn LocalCluster::leader_of[S: Sharded](this: &ShardedCluster<S>, shard: u16) -> usize);
function!(fn LocalCluster::member[S: Sharded](this: &ShardedCluster<S>, at: usize) -> &Shards<S>);
function!(fn LocalCluster::leader[S: Sharded](this: &ShardedCluster<S>) -> usize);
function!(fn LocalCluster::stop[S: Sharded](this: &mut ShardedCluster<S>, at: usize) -> Result<(), Failure>);
function!(fn LocalCluster::restart[S: Sharded](this: &mut ShardedCluster<S>, at: usize) -> Result<(), Failure>);
function!(fn LocalCluster::crash[S: Sharded](this: &mut ShardedCluster<S>, at: usize) -> Result<bool, Failure>);
function!(fn LocalCluster::wipe[S: Sharded](this: &mut ShardedCluster<S>, at: usize) -> Result<(), Failure>);
function!(fn LocalCluster::add[S: Sharded](this: &mut ShardedCluster<S>, configure: impl FnOnce(&mut Config))
    -> Result<usize, Failure>);
function!(fn LocalCluster::partition[S: Sharded](this: &mut ShardedCluster<S>, members: &[usize]));
function!(fn LocalCluster::heal[S: Sharded](this: &mut ShardedCluster<S>));

variants!(MoveObstacle { Suspended, ManySilent, Silent, NoRoom, NoSnapshot, NoLeader }..);
implements!(impl for MoveObstacle: Copy + Debug + Display + Eq + Send + Sync + Unpin);

fields!(RecoveredShard { url: String, last_term: u64, last_index: u64 }..);

implements!(impl[S: Sharded] for Replica<S>: Clone + Debug + Send + Sync + Unpin);
function!(fn Replica::read[S: Sharded, R: Send + 'static](this: &Replica<S>,
    read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R>);
function!(fn Replica::read_stale[S: Sharded, R: Send + 'static](this: &Replica<S>,
    read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R>);
function!(fn Replica::backup[S: Sharded](this: &Replica<S>) -> Pending<Backup>);

implements!(impl[S: Sharded] for Shard<S>: Clone + Debug + Send + Sync + Unpin);
function!(const fn Shard::number[S: Sharded](this: &Shard<S>) -> u16);
function!(fn Shard::write[S: Sharded](this: &Shard<S>, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>>);
function!(fn Shard::query[S: Sharded](this: &Shard<S>, query: impl Into<Vec<u8>>) -> Pending<Vec<u8>>);
function!(fn Shard::write_once[S: Sharded](this: &Shard<S>, client: ClientId, number: u64,
    data: impl Into<Vec<u8>>) -> Pending<Vec<u8>>);
function!(fn Shard::write_in[S: Sharded](this: &Shard<S>, term: u64,
    data: impl Into<Vec<u8>>) -> Pending<Vec<u8>>);
function!(fn Shard::leading[S: Sharded](this: &Shard<S>) -> Pending<u64>);
function!(fn Shard::deposed[S: Sharded](this: &Shard<S>, term: u64) -> Pending<()>);
function!(fn Shard::status[S: Sharded](this: &Shard<S>) -> Status);
function!(fn Shard::local[S: Sharded](this: &Shard<S>) -> Option<Replica<S>>);
function!(fn Shard::recover[S: Sharded](this: &Shard<S>) -> Pending<RecoveredShard>);

fields!(ShardHealth { count: u16, led: u16, leaderless: Vec<u16>, under_replicated: Vec<u16>, failed: Vec<u16>, is_disk_full: bool,
    replicas: u8, local: Vec<u16>, zone: Option<String>, moving: Vec<u16>, moves_left: usize,
    obstacle: Option<MoveObstacle>, absent: Vec<String>, suspended_until: Option<SystemTime> } ..);

implements!(impl[S: Sharded] for Shards<S>: Clone + Debug + Send + Sync + Unpin);
function!(fn Shards::open[S: Sharded](dir: impl AsRef<Path>, config: Config, layout: Layout,
    new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static) -> Result<Shards<S>, Failure>);
function!(fn Shards::start[S: Sharded](dir: impl AsRef<Path>, config: Config, layout: Layout,
    new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static) -> Starting<S, Shards<S>>);
function!(fn Shards::of[S: Sharded](this: &Shards<S>, key: impl AsRef<[u8]>) -> Shard<S>);
function!(fn Shards::new_client[S: Sharded](this: &Shards<S>) -> Pending<ClientId>);
function!(fn Shards::remove[S: Sharded](this: &Shards<S>, url: &str) -> Pending<()>);
function!(fn Shards::cancel_removal[S: Sharded](this: &Shards<S>, url: &str) -> Pending<()>);
function!(fn Shards::suspend_moves[S: Sharded](this: &Shards<S>, time: Duration) -> Pending<()>);
function!(fn Shards::status[S: Sharded](this: &Shards<S>) -> Status);
function!(fn Shards::all[S: Sharded](this: &Shards<S>) -> impl ExactSizeIterator<Item = Shard<S>> + use<S>);
function!(fn Shards::allow[S: Sharded](this: &Shards<S>, url: &str) -> Pending<()>);
function!(fn Shards::move_member[S: Sharded](this: &Shards<S>, old: &str, new: &str) -> Pending<()>);
function!(fn Shards::transport[S: Sharded](this: &Shards<S>) -> &Transport);
function!(fn Shards::announce_stop[S: Sharded](this: &Shards<S>));
function!(fn Shards::stop[S: Sharded](this: &Shards<S>) -> Pending<(), Failure>);
function!(fn Shards::ended[S: Sharded](this: &Shards<S>) -> Pending<(), Failure>);

type StartingShards<S> = Starting<S, Shards<S>>;
implements!(impl[S: Sharded] for StartingShards<S>: Debug + Send + Sync + Unpin);
implements!(impl for StartingShards<RequiredShard>: Future<Output = Result<Shards<RequiredShard>, Failure>>);
function!(fn Starting::wait[S: Sharded](this: StartingShards<S>) -> Result<Shards<S>, Failure>);
function!(fn Starting::watch[S: Sharded](this: &StartingShards<S>) -> StartWatch);
function!(fn Starting::cancel[S: Sharded](this: StartingShards<S>) -> Pending<(), Failure>);

function!(fn count_shards(dir: impl AsRef<Path>) -> Result<u16, Failure>);
function!(fn inspect_backup_part(backup: impl Read, place: usize, members: usize)
    -> Result<InspectedBackup, Failure>);
function!(fn restore_part(dir: impl AsRef<Path>, config: &Config,
    backup: impl Read) -> Result<Vec<u16>, Failure>);

/// Implements only the required items of each trait.
struct Required;

/// Implements all items of each trait.
struct Complete;

impl StateMachine for Required {
    type Answer = ();
    fn apply(&mut self, _: Entry<'_>) -> Self::Answer {
        unreachable!()
    }
    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        unreachable!()
    }
    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        unreachable!()
    }
}

/// Implements only the required items of [`Sharded`].
struct RequiredShard;

impl StateMachine for RequiredShard {
    type Answer = Vec<u8>;
    fn apply(&mut self, _: Entry<'_>) -> Self::Answer {
        unreachable!()
    }
    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        unreachable!()
    }
    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        unreachable!()
    }
}

impl Sharded for RequiredShard {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        unreachable!()
    }
}

impl StateMachine for Complete {
    type Answer = ();
    fn apply(&mut self, _: Entry<'_>) -> Self::Answer {
        unreachable!()
    }
    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        unreachable!()
    }
    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        unreachable!()
    }
    fn copy(&self) -> Option<Self> {
        unreachable!()
    }
    fn apply_all(&mut self, _: &[Entry<'_>]) -> impl Iterator<Item = Self::Answer> {
        std::iter::empty()
    }
    fn frozen_view(&self) -> Option<FrozenView> {
        unreachable!()
    }
    fn sync_applied(&mut self) -> io::Result<bool> {
        unreachable!()
    }
    fn applied(&self) -> u64 {
        unreachable!()
    }
    fn digest(&self) -> Option<u64> {
        unreachable!()
    }
}
