//! The files that releases have written, and their migration. No file in `fixtures/` may ever change.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fmt;
#[allow(unused_imports, reason = "only the macro of openraft 0.9 needs it")]
use std::io::Cursor;
use std::process::Command;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use raftring::{ClusterId, Cores, CoresConfig};
use raftring_testkit::{mode, set_mode};
use serde::{Deserialize, Serialize};

use crate::map::{Map, Set, Types};
use crate::power_cuts::{SimulatedFile, Survivors};
use crate::redb::{Database, ReadableDatabase, TableDefinition, TableError};
use crate::{Disk, DiskError, FIXTURES, Machine, Member, OWN_FIXTURE, State, read_vote};

/// The cluster of the files of 0.10.0. Each file is that of member 1.
fn cluster() -> ClusterId {
    ClusterId::from_name("stored")
}

fn unpack(name: &str) -> Vec<u8> {
    let unpacked = Command::new("gzip").args(["-dc", &format!("{FIXTURES}/{name}.gz")]).output();
    let unpacked = unpacked.expect("gzip is installed");
    assert!(unpacked.status.success());
    unpacked.stdout
}

fn open(file: &SimulatedFile) -> Disk {
    Disk::with_backend(file.clone(), 1, cluster()).expect("it can be opened")
}

/// The writes in the files from 0.9.0 on. Their snapshots have the first 150, and their logs the others.
fn written() -> BTreeMap<String, String> {
    let value = |n: usize| format!("ü{n}").repeat(if n % 100 == 1 { 5000 } else { n % 20 });
    (0..300).map(|n| (format!("key{n}"), value(n))).collect()
}

/// The example `member_09` of the first release with `Disk` wrote this file, and was killed. Its snapshot has five keys, and
/// its log five more.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_a_release_opens_whole() {
    let written = (0..10).map(|n| (format!("key{n}"), format!("value{n}")));
    check_stored("1.redb", [4, 11], written.collect()).await;
}

/// The example `three_processes` of 0.9.0 wrote this file with redb 2.6 and postcard 1, and was killed.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_0_9_0_opens_whole() {
    check_stored("0.9.0.redb", [140, 301], written()).await;
}

/// This adapter's example of 0.10.0, `three_processes` or `member_09`, wrote its IDs and its data into this file, and was killed.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_0_10_0_opens_whole_and_only_for_its_owner() {
    let other = Disk::with_backend(SimulatedFile::durable(&unpack(OWN_FIXTURE)), 1, 7);
    assert_matches!(other, Err(DiskError::OtherOwner { cluster: owner, member }) if owner == cluster() && member.0 == 1);
    check_stored(OWN_FIXTURE, [140, 301], written()).await;
}

async fn check_stored(name: &str, [purged, last]: [u64; 2], written: BTreeMap<String, String>) {
    let path = std::env::temp_dir().join(format!("raftring-stored-{}-{name}", std::process::id()));
    std::fs::write(&path, unpack(name)).expect("a file");
    set_mode(&path, 0o644);
    drop(Disk::open(&path, 1, cluster()).expect("it can be opened"));
    assert_eq!(mode(&path), 0o600);
    assert_matches!(Disk::open(&path, 2, cluster()), Err(DiskError::OtherOwner { .. }));
    let mut disk = Disk::open(&path, 1, cluster()).expect("it is the owner");
    std::fs::remove_file(path).expect("it is ours");

    let log = RaftLogStorage::<Types>::get_log_state(&mut disk).await.expect("it can be read");
    assert_eq!(
        [log.last_purged_log_id, log.last_log_id].map(|id| id.map(|id| id.index)),
        [Some(purged), Some(last)]
    );
    assert_eq!(read_vote(&mut disk).await, Some(openraft::Vote::new_committed(1, 1)));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let member = Member::open(1, &cores, disk).await;
    member.has_applied(last).await;
    assert_eq!(member.map.read(|map| map.0.clone()), written);
    member.stop().await;
}

openraft::declare_raft_types!(Later: D = LaterSet, R = ());
openraft::declare_raft_types!(Shorter: D = OnlyKey, R = ());

/// postcard would take the key of a [`Set`] for its value.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct LaterSet {
    value: String,
    key: String,
    lease: Option<u64>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct OnlyKey {
    key: String,
}

impl fmt::Display for LaterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

impl fmt::Display for OnlyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

/// postcard would not find the marks of `Some` in a [`Map`].
#[derive(Clone, Default, Deserialize, Serialize)]
struct LaterMap(BTreeMap<String, Option<String>>);

impl State<Later> for LaterMap {
    fn apply(&mut self, LaterSet { key, value, .. }: LaterSet) {
        self.0.insert(key, Some(value));
    }
}

impl State<Shorter> for Map {
    fn apply(&mut self, _: OnlyKey) {}
}

/// The snapshot and the log of a file, as today's types read them.
async fn read(file: &SimulatedFile) -> BTreeMap<String, String> {
    let mut disk = open(file);
    let mut map = Machine::<Types, Map>::open(disk.clone()).expect("its snapshot").read(|map| map.0.clone());
    for entry in RaftLogReader::<Types>::try_get_log_entries(&mut disk, ..).await.expect("its log") {
        if let EntryPayload::Normal(Set { key, value }) = entry.payload {
            map.insert(key, value);
        }
    }
    map
}

/// Opens the log as all earlier releases do.
fn open_as_earlier_release(file: &SimulatedFile) -> Result<(), TableError> {
    let database = Database::builder().create_with_backend(file.clone()).expect("a database");
    let transaction = database.begin_read().expect("it can be read");
    transaction.open_table(TableDefinition::<u64, &[u8]>::new("log")).map(drop)
}

#[tokio::test]
async fn the_types_may_change_after_one_start() {
    let file = SimulatedFile::durable(&unpack(OWN_FIXTURE));
    drop(Machine::<Types, Map>::open(open(&file)).expect("it is migrated"));
    assert_matches!(open_as_earlier_release(&file), Err(TableError::TableTypeMismatch { .. }));

    let mut disk = open(&file);
    let mut map = Machine::<Later, LaterMap>::open(disk.clone()).expect("its snapshot").read(Clone::clone);
    for entry in RaftLogReader::<Later>::try_get_log_entries(&mut disk, ..).await.expect("its log") {
        if let EntryPayload::Normal(write) = entry.payload {
            map.apply(write);
        }
    }
    assert_eq!(map.0, written().into_iter().map(|(key, value)| (key, Some(value))).collect());

    let error =
        RaftLogReader::<Shorter>::try_get_log_entries(&mut disk, ..).await.expect_err("a field is lost");
    assert!(error.to_string().contains("no field `value`"), "{error}");
}

#[tokio::test]
async fn types_that_leave_bytes_over_migrate_nothing() {
    let file = SimulatedFile::durable(&unpack(OWN_FIXTURE));
    let error = Machine::<Shorter, Map>::open(open(&file)).err();
    assert_matches!(error, Some(DiskError::Encoding(reason)) if reason.contains("bytes are left"));
    open_as_earlier_release(&file).expect("the log is still in postcard");
    assert_eq!(read(&file).await, written());
}

#[tokio::test]
#[ignore = "long"]
async fn a_power_cut_during_the_migration_loses_nothing() {
    let file = SimulatedFile::durable(&unpack(OWN_FIXTURE));
    let disk = open(&file);
    let before = file.operations();
    let _machine = Machine::<Types, Map>::open(disk).expect("it is migrated");
    let after = file.operations();
    // The header and the fsync are at the end.
    for operations in [before, before.midpoint(after)].into_iter().chain(after - 2..=after) {
        for survivors in [Survivors::All, Survivors::Random(operations as u64)] {
            assert!(
                read(&file.after_cut(operations, survivors)).await == written(),
                "{operations} {survivors:?}"
            );
        }
    }
}
