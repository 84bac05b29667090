//! What 0.6.0 (4b5b3497) has added.

use std::fmt::Debug;
use std::hash::Hasher;
use std::io::{self, BufRead, Read, Seek};
use std::time::SystemTime;

use raftring_member::{
    Cure, Failure, FilledBackup, FilledShard, ListedShard, Pending, Problem, RecoveredShard, Refusal, Shard,
    Sharded, Shards, SharedDatabase, StateMachine, Status, fill_backup, limits, list_backup,
};

#[expect(unused_imports, reason = "the imports are the test")]
use raftring_member::offline::{
    FilledBackup as _, FilledShard as _, Inspected, InspectedBackup, ListedShard as _, LogEntry, Recovered,
    count_shards, fill_backup as _, inspect, inspect_backup, list_backup as _, read_log, read_set_aside,
    recover, restore, restore_part, split_backup, verify_backup,
};

const _: [usize; 6] = [
    limits::CALL_BYTES_MAX,
    limits::CALLS_MAX,
    limits::CLIENTS_MAX,
    limits::KEPT_ANSWER_BYTES_MAX,
    limits::MEMBERS_MAX,
    limits::WRITE_BYTES_MAX,
];
const _: u64 = limits::INDEX_GAP_MIN;
const _: u16 = limits::SHARDS_MAX;

variants!(Cure { ChooseSource { shard: u16 }, RecoverWithout { shard: u16, urls: Vec<String> }, ChooseDirectory } ..);
implements!(impl for Cure: serde::Serialize + serde::de::DeserializeOwned);

implements!(impl[R: Read + Seek + Send + Sync] for FilledBackup<R>: Debug + Read + Send + Sync);
function!(fn FilledBackup::filled[R](this: &FilledBackup<R>) -> &[FilledShard]);

fields!(FilledShard { shard: u16, index: u64, last_write: Option<SystemTime> } ..);

fields!(ListedShard { name: String, shard: u16, shards: u16 }..);

variants!(Problem { NoReplicaToCopy { shard: Option<u16> }, LaggingMember { 0: String } } ..);

variants!(Refusal { NeedsFailedReplicas { shard: u16, urls: Vec<String>, cause: String }, ReplicaIsDown { 0: String },
    ReplicaIsBehind { 0: String } } ..);

function!(fn Shard::choose[S: Sharded](this: &Shard<S>, url: &str) -> Pending<()>);
function!(fn Shard::recover_without[S: Sharded](this: &Shard<S>, urls: impl IntoIterator<Item = impl AsRef<str>>)
    -> Pending<RecoveredShard>);

function!(fn Shards::changed[S: Sharded](this: &Shards<S>, seen: &Status) -> Pending<Status>);

function!(fn Status::describe(this: &Status, problem: &Problem) -> String);

function!(fn fill_backup[R: Read + Seek](backup: R, older: R, shards: Option<u16>) -> Result<FilledBackup<R>, Failure>);
function!(fn list_backup(backup: impl Read + Seek) -> impl Iterator<Item = Result<ListedShard, Failure>>);

// These methods have defaults, because the implementations for the earlier releases lack them.
function!(fn Sharded::restore_own[S: Sharded](this: S, from: &mut dyn BufRead, is_own: &dyn Fn(&[u8]) -> bool)
    -> io::Result<S>);
function!(fn SharedDatabase::room_needed[D: SharedDatabase](this: &D) -> u64);
function!(fn SharedDatabase::free_space[D: SharedDatabase](this: &D) -> io::Result<()>);
function!(fn StateMachine::digest_hasher[S: StateMachine](this: &S) -> Option<Box<dyn Hasher + Send>>);

#[test]
fn the_kinds_of_the_new_refusals_and_problems() {
    let text = || "a".to_owned();
    for (refusal, kind) in [
        (
            Refusal::NeedsFailedReplicas { shard: 7, urls: vec![text()], cause: text() },
            "needs_failed_replicas",
        ),
        (Refusal::ReplicaIsDown(text()), "replica_is_down"),
        (Refusal::ReplicaIsBehind(text()), "replica_is_behind"),
    ] {
        assert_eq!(refusal.kind(), kind);
        assert!(!refusal.is_transient(), "{kind}");
    }
    assert_eq!(Problem::NoReplicaToCopy { shard: Some(7) }.kind(), "no_replica_to_copy");
    assert_eq!(Problem::NoReplicaToCopy { shard: None }.kind(), "no_replica_to_copy");
    assert_eq!(Problem::LaggingMember(text()).kind(), "lagging_member");
}

#[test]
fn the_json_of_the_new_cures() {
    use serde_json::json;

    for (cure, released) in [
        (Cure::ChooseSource { shard: 7 }, json!({"action": "choose_source", "shard": 7})),
        (
            Cure::RecoverWithout { shard: 7, urls: vec!["a".to_owned()] },
            json!({"action": "recover_without", "shard": 7, "urls": ["a"]}),
        ),
        (Cure::ChooseDirectory, json!({"action": "choose_directory"})),
    ] {
        assert_eq!(json!(cure), released);
        assert_eq!(serde_json::from_value::<Cure>(released).expect("a cure"), cure);
    }
}

#[cfg(feature = "serde")]
#[test]
fn the_json_of_the_new_problems() {
    use serde_json::json;

    assert_eq!(json!(Problem::NoReplicaToCopy { shard: Some(7) }), json!({"NoReplicaToCopy": {"shard": 7}}));
    assert_eq!(json!(Problem::LaggingMember("a".to_owned())), json!({"LaggingMember": "a"}));
}
