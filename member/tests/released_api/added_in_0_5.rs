//! What 0.5.0 (23462f7c) has added. The new method of `StateMachine` is at `Complete` in `released_api.rs`.

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io::{self, BufRead, Read, Seek};
use std::path::Path;
use std::time::SystemTime;

use raftring_member::{
    Config, Cure, Entry, Error, Failure, InspectedBackup, KEPT_ANSWER_BYTES_MAX, Layout, LocalCluster,
    Member, MoveObstacle, Pending, Problem, Refusal, ReplicaKey, Shard, ShardHealth, Sharded, Shards,
    SharedDatabase, Starting, StateMachine, Status, fill_backup, find_backup_part, inspect_backup_shards,
    read_set_aside, split_backup,
};

use super::{RequiredShard, ShardedCluster};

const _: usize = KEPT_ANSWER_BYTES_MAX;

fields!(Config { leader_priority: u8, app_version: u16 }..);
function!(fn Config::with_vocabulary(this: Config, translate: fn(&str) -> Option<&'static str>) -> Config);

variants!(Cure { Retry, TryAnotherMember, TryReplica, Wait, GoOn, SlowDown, CheckOutcome, CorrectArguments, ChooseMember,
    ChooseVoter, NewClient, AwaitLeadership, ReadLogs, FindFailure, FixProgram, FixRestore,
    CorrectSetting { setting: String }, RaiseSetting { setting: String }, AddCertificate { url: String },
    Upgrade { url: Option<String> }, UpgradeMembers, UpgradeProgram, UseSpreadShards, RepairNetwork,
    MakeRoom { url: Option<String> }, RepairDisk, RepairDirectory, RaiseFileLimit, ProvideResource, SetClock,
    StartMembers, StopMembers { urls: Vec<String> }, RestartMember { url: String }, RestartFailedShards,
    RebuildReplica { shard: u16, url: String }, RebuildReplicas, ChooseReplica, AddMember, RemoveLostMembers,
    RemoveAllowedUrl, CancelRemoval { url: String }, MoveMember { url: String }, VacateUrl, ResumeMoves,
    Rejoin, DeclareLost { urls: Vec<String> }, RecoverShard { shard: Option<u16> }, RecoverCluster,
    RecoverFromThisMember, RestoreBackup } ..);
implements!(impl for Cure: Clone + Debug + Display + Eq + Send + Sync + Unpin);

fields!(Entry<'a>['a] { app_version: u16 } ..);

function!(fn Error::kind(this: &Error) -> &'static str);
function!(fn Error::reason(this: &Error) -> String);
function!(fn Error::cure(this: &Error) -> Vec<Cure>);
function!(fn Failure::kind(this: &Failure) -> &'static str);
function!(fn Failure::reason(this: &Failure) -> String);
function!(fn Failure::cure(this: &Failure) -> Vec<Cure>);
function!(fn MoveObstacle::kind(this: &MoveObstacle) -> &'static str);
function!(fn MoveObstacle::reason(this: &MoveObstacle) -> String);
function!(fn MoveObstacle::cure(this: &MoveObstacle) -> Vec<Cure>);
function!(fn Problem::kind(this: &Problem) -> &'static str);
function!(fn Problem::reason(this: &Problem) -> String);
function!(fn Problem::cure(this: &Problem) -> Vec<Cure>);
function!(fn Refusal::kind(this: &Refusal) -> &'static str);
function!(fn Refusal::reason(this: &Refusal) -> String);
function!(fn Refusal::cure(this: &Refusal) -> Vec<Cure>);

variants!(Failure { AppVersion { needed: u16, supported: u16 } } ..);
function!(fn Failure::exit_code(this: &Failure) -> u8);

function!(fn LocalCluster::start_shared[D: SharedDatabase](count: usize, layout: Layout,
    configure: impl FnMut(usize, &mut Config), open: impl Fn(&Path) -> io::Result<D> + Send + Sync + 'static)
    -> Result<ShardedCluster<D::State>, Failure>);
function!(fn LocalCluster::assert_equal_replicas[S: StateMachine, M](this: &LocalCluster<S, M>));
function!(fn LocalCluster::configure[S: StateMachine, M](this: &mut LocalCluster<S, M>, at: usize,
    configure: impl FnOnce(&mut Config)) -> Result<(), Failure>);

function!(fn Member::app_version[S: StateMachine](this: &Member<S>) -> u16);
function!(fn Member::hold_app_version[S: StateMachine](this: &Member<S>, is_held: bool) -> Pending<()>);
function!(fn Member::submit[S: StateMachine<Answer = Vec<u8>>](this: &Member<S>, data: impl Into<Vec<u8>>)
    -> Pending<Vec<u8>>);

variants!(MoveObstacle { Recovering, Stalled, Impaired }..);

variants!(Problem { BrokenLink { 0: String, 1: String }, SlowMember { 0: String }, HungDisk { 0: String },
    HungStateMachine { 0: String }, FullDisk { 0: String }, FillingDisk { 0: String }, WrongClock { 0: String },
    StalledMove { 0: u16, 1: String }, MissingZone { 0: String }, SimilarZones { 0: String, 1: String },
    ZoneHoldsShards { 0: String }, ZoneHoldsRootGroup { 0: String },
    FailedReplica { shard: u16, url: String, cause: String }, FailedShard { shard: u16, cause: String },
    FailedMove { shard: u16, url: String, cause: String },
    DifferentReplica { shard: Option<u16>, url: String, index: u64 } } ..);
implements!(impl for Problem: Clone + Debug + Display + Ord + Send + Sync + Unpin);

variants!(Refusal { StillReached { 0: Vec<(String, String)> }, MaybeCutOff { 0: Vec<String> }, TooFewWitnesses,
    SurvivorIsImpaired { 0: String }, ShardIsFull, Overloaded, NothingToRebuild, NotAllUpgraded,
    NoMajorityToCopy { 0: u16 }, LeaderDiffers, MostReplicasFailed { 0: String } } ..);
function!(const fn Refusal::is_transient(this: &Refusal) -> bool);

fields!(ReplicaKey { 0: [u8; 8] });
implements!(impl for ReplicaKey: Copy + Debug + Display + Hash + Ord + Send + Sync + Unpin);
function!(fn ReplicaKey::of(state_dir: &Path) -> io::Result<Option<ReplicaKey>>);

function!(fn Shard::submit[S: Sharded](this: &Shard<S>, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>>);
function!(fn Shard::rebuild[S: Sharded](this: &Shard<S>, url: &str) -> Pending<()>);

fields!(ShardHealth { different: Vec<u16>, set_aside: Vec<String>, zones: Vec<(String, String)>,
    can_lose_zone: Option<bool> } ..);

function!(fn Shards::start_shared[D: SharedDatabase](dir: impl AsRef<Path>, config: Config, layout: Layout,
    open: impl FnOnce(&Path) -> io::Result<D> + Send + 'static) -> Starting<D::State, Shards<D::State>>);
function!(fn Shards::query_all[S: Sharded](this: &Shards<S>, query: impl Into<Vec<u8>>) -> Vec<Pending<Vec<u8>>>);
function!(fn Shards::app_version[S: Sharded](this: &Shards<S>) -> u16);
function!(fn Shards::hold_app_version[S: Sharded](this: &Shards<S>, is_held: bool) -> Pending<()>);
function!(fn Shards::declare_lost[S: Sharded](this: &Shards<S>, urls: impl IntoIterator<Item = impl AsRef<str>>)
    -> Pending<()>);

fields!(Status { app_version: u16, is_app_version_held: bool, problems: Vec<Problem> } ..);

function!(fn fill_backup[R: Read + Seek](backup: R, older: R, shards: Option<u16>) -> Result<impl Read, Failure>);
function!(fn find_backup_part(backup: impl Read) -> Option<(usize, usize)>);
function!(fn inspect_backup_shards(backup: impl Read, shards: &[u16]) -> Result<InspectedBackup, Failure>);
function!(fn read_set_aside[S: StateMachine](dir: impl AsRef<Path>, open: impl FnOnce(&Path) -> io::Result<S>)
    -> Result<S, Failure>);
function!(fn split_backup[R: Read + Seek](backup: R, shards: u16) -> Result<impl Read, Failure>);

#[cfg(feature = "serde")]
const _: () = {
    implements!(impl for Cure: serde::de::DeserializeOwned);
    implements!(impl for Problem: serde::Serialize);
};

/// Implements only the required items of [`SharedDatabase`], which are all that it has in 0.5.0.
struct RequiredDatabase;

impl SharedDatabase for RequiredDatabase {
    type State = RequiredShard;
    fn open(&self, _: u16, _: ReplicaKey) -> io::Result<Self::State> {
        unreachable!()
    }
    fn replicas(&self) -> io::Result<Vec<ReplicaKey>> {
        unreachable!()
    }
    fn delete(&self, _: ReplicaKey) -> io::Result<()> {
        unreachable!()
    }
}

/// Implements all items of [`Sharded`].
struct CompleteShard;

impl StateMachine for CompleteShard {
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

impl Sharded for CompleteShard {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        unreachable!()
    }
    fn query_at(&self, _: &[u8], _: SystemTime) -> Vec<u8> {
        unreachable!()
    }
    fn retain(&mut self, _: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        unreachable!()
    }
}
