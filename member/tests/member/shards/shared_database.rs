//! One database for all replicas of a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, io};

use raftring_member::{
    Config, Failure, Layout, LocalCluster, ReplicaKey, Sharded as _, Shards, SharedDatabase, read_set_aside,
};
use raftring_testkit::{eventually, wait_for};

use super::{Cluster, List, SHARDS, assert_all_have, config, configure, health, retry, shard, write_to_all};
use crate::cluster::Site;

/// What outlasts the process of a member. The states themselves are in memory.
#[derive(Default)]
struct Disk {
    /// The shard of each replica that has rows.
    rows: BTreeMap<ReplicaKey, u16>,
    deleted: BTreeSet<ReplicaKey>,
    refuses_deletions: bool,
    /// The rows of these replicas cannot be opened.
    unreadable: BTreeSet<ReplicaKey>,
    /// The rows of the unreadable replicas were asked for so often.
    refused_opens: usize,
    refused_deletions: usize,
    /// The sweeps that have begun.
    listings: usize,
    is_open: bool,
}

/// The disk of each member, by the directory of its database.
#[derive(Clone, Default)]
struct Disks(Arc<Mutex<BTreeMap<PathBuf, Arc<Mutex<Disk>>>>>);

impl Disks {
    fn open(&self, dir: &Path) -> Database {
        let database =
            Database(Arc::clone(self.0.lock().expect("no panic").entry(dir.to_owned()).or_default()));
        assert!(!lock(&database.0).is_open, "the last start still has the database");
        lock(&database.0).is_open = true;
        database
    }
}

struct Database(Arc<Mutex<Disk>>);

fn lock(disk: &Mutex<Disk>) -> MutexGuard<'_, Disk> {
    disk.lock().expect("no panic")
}

impl Drop for Database {
    fn drop(&mut self) {
        lock(&self.0).is_open = false;
    }
}

impl SharedDatabase for Database {
    type State = List;

    fn open(&self, shard: u16, key: ReplicaKey) -> io::Result<List> {
        let mut disk = lock(&self.0);
        assert!(!disk.deleted.contains(&key), "the rows of a replica were deleted before it had left");
        assert_eq!(*disk.rows.entry(key).or_insert(shard), shard);
        if disk.unreadable.contains(&key) {
            disk.refused_opens += 1;
            return Err(io::Error::other("a bad page"));
        }
        Ok(List::default())
    }

    fn replicas(&self) -> io::Result<Vec<ReplicaKey>> {
        let mut disk = lock(&self.0);
        disk.listings += 1;
        Ok(disk.rows.keys().copied().collect())
    }

    fn delete(&self, key: ReplicaKey) -> io::Result<()> {
        let mut disk = lock(&self.0);
        if disk.refuses_deletions {
            disk.refused_deletions += 1;
            let is_first = disk.refused_deletions == 1;
            drop(disk);
            assert!(!is_first, "the first refusal is a panic");
            return Err(io::Error::other("as it was told"));
        }
        disk.rows.remove(&key);
        disk.deleted.insert(key);
        Ok(())
    }
}

/// Starts three members. Also returns the data directory and the disk of member 0.
fn start(layout: Layout) -> (Cluster, PathBuf, Arc<Mutex<Disk>>) {
    let disks = Disks::default();
    let opened = disks.clone();
    let open = move |dir: &Path| Ok(opened.open(dir));
    let cluster =
        LocalCluster::start_shared(3, layout, |_, config| configure(config), open).expect("a cluster");
    write_to_all(cluster.member(0), "word");
    let (database, disk) = disks.0.lock().expect("no panic").clone().pop_first().expect("three disks");
    (cluster, database.parent().expect("the data directory").to_owned(), disk)
}

fn shards_with_rows(disk: &Mutex<Disk>) -> Vec<u16> {
    let mut shards = Vec::from_iter(lock(disk).rows.values().copied());
    shards.sort_unstable();
    shards
}

/// Returns when member 0 has restarted, and a whole sweep has run there.
fn restart_and_sweep(cluster: &mut Cluster, disk: &Mutex<Disk>) {
    // A member sweeps once at each start, and its stop waits for that sweep.
    for _ in 0..2 {
        cluster.stop(0).expect("a stop");
        let listings = lock(disk).listings;
        cluster.restart(0).expect("a restart");
        eventually(|| lock(disk).listings > listings);
    }
}

fn find(dir: &Path, prefix: &str) -> Option<PathBuf> {
    let mut entries = fs::read_dir(dir).expect("a directory").flatten();
    Some(entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix))?.path())
}

#[test]
#[ignore = "long"]
fn no_rows_are_deleted_because_a_directory_or_a_key_file_is_missing() {
    let (mut cluster, dir, disk) = start(Layout::everywhere(2));
    let [moved, emptied] = ["shard-0-", "shard-1-"].map(|prefix| find(&dir, prefix).expect("a replica"));
    let key = ReplicaKey::of(&emptied.join("state")).expect("a directory");
    lock(&disk).rows.insert(ReplicaKey([0xff; 8]), 0);
    let rows = lock(&disk).rows.clone();
    cluster.stop(0).expect("a stop");
    fs::rename(&moved, dir.join("elsewhere")).expect("a move");
    fs::remove_file(find(&emptied.join("state"), "replica-key-").expect("a file")).expect("it is deleted");

    restart_and_sweep(&mut cluster, &disk);
    eventually(|| health(cluster.member(0)).failed == [0]);
    assert_eq!(ReplicaKey::of(&emptied.join("state")).expect("a directory"), key);
    cluster.stop(0).expect("a stop");
    fs::rename(dir.join("elsewhere"), &moved).expect("a move");
    restart_and_sweep(&mut cluster, &disk);
    assert_eq!(lock(&disk).rows, rows);
    assert_all_have(cluster.member(0), "word");
}

#[test]
#[ignore = "long"]
fn the_rows_of_a_replica_that_has_left_are_deleted_even_after_a_crash() {
    let (mut cluster, _, disk) = start(Layout::spread(SHARDS, 3));
    let first_keys = lock(&disk).rows.clone();
    lock(&disk).refuses_deletions = true;
    cluster.add(|_| ()).expect("a member");
    eventually(|| lock(&disk).refused_deletions > 1);
    cluster.crash(0).expect("a crash");
    lock(&disk).refuses_deletions = false;
    cluster.restart(0).expect("a restart");
    eventually(|| {
        let health = health(cluster.member(0));
        health.moves_left == 0
            && health.local.len() < SHARDS.into()
            && shards_with_rows(&disk) == health.local
    });
    assert!(lock(&disk).rows.keys().all(|key| first_keys.contains_key(key)), "a restart keeps the keys");

    retry(|| cluster.member(0).remove(&cluster.member(3).status().url));
    eventually(|| shards_with_rows(&disk) == Vec::from_iter(0..SHARDS));
    assert_all_have(cluster.member(0), "word");
}

#[test]
#[ignore = "long"]
fn a_rebuilt_replica_keeps_its_rows_until_its_state_is_saved_wherever_its_directory_is() {
    let (mut cluster, dir, disk) = start(Layout::everywhere(2));
    assert_all_have(cluster.member(0), "word");
    let former = find(&dir, "shard-1-").expect("a replica");
    let old_key = ReplicaKey::of(&former.join("state")).expect("a directory").expect("a key");
    lock(&disk).unreadable.insert(old_key);
    retry(|| shard(cluster.member(1), 1).rebuild(&cluster.member(0).status().url));
    eventually(|| shards_with_rows(&disk) == [0, 1, 1]);
    let replaced = wait_for("the old directory", || find(&dir, "replaced-"));

    fs::rename(&replaced, dir.join("elsewhere")).expect("a move");
    restart_and_sweep(&mut cluster, &disk);
    assert_eq!(shards_with_rows(&disk), [0, 1, 1]);
    eventually(|| health(cluster.member(0)).unsaved.len() == 1);
    let mut config = Config::new("", "", [""; 0]);
    cluster.configure(0, |own| config = own.clone()).expect("a restart");
    let save = |kept: &Path| {
        let database = Arc::clone(&disk);
        let starting =
            Shards::start_shared(kept, config.clone(), Layout::everywhere(2), |_| Ok(Database(database)));
        starting.wait().expect_err("no member")
    };
    assert!(matches!(save(&dir.join("elsewhere")), Failure::Config { .. }));
    for mistyped in ["replaced-shard-1-99", "replace-shard-1-1"].map(|name| dir.join(name)) {
        assert!(matches!(save(&mistyped), Failure::Config { .. }) && !mistyped.exists());
    }

    // The operator tries to put the replica back into service.
    cluster.stop(0).expect("a stop");
    fs::rename(dir.join("elsewhere"), &former).expect("a move");
    fs::remove_file(former.join("replaced")).expect("it is deleted");
    cluster.restart(0).expect("a restart");
    restart_and_sweep(&mut cluster, &disk);
    eventually(|| replaced.exists());
    assert_eq!(lock(&disk).refused_opens, 0, "a member that runs has opened a kept state");

    assert!(matches!(save(&replaced), Failure::Locked));
    cluster.stop(0).expect("a stop");
    assert!(matches!(save(&replaced), Failure::Open(_)));
    lock(&disk).unreadable.clear();
    assert!(matches!(save(&replaced), Failure::KeptReplica(Some(_))));
    cluster.restart(0).expect("a restart");
    eventually(|| shards_with_rows(&disk) == [0, 1] && health(cluster.member(0)).unsaved.is_empty());
    assert!(replaced.join("state.backup").exists());
    let state = read_set_aside(&replaced, |_| Ok(List::default())).expect("a state");
    assert!(String::from_utf8_lossy(&state.query(b"")).contains("word"));
}

#[test]
fn a_database_that_cannot_be_opened_fails_the_start_before_the_member_joins() {
    let site = Site::new(3);
    let open = |_: &Path| Err::<Database, _>(io::Error::other("no magic number"));
    let started = Shards::start_shared(site.dir(0), config(&site, 0), Layout::spread(SHARDS, 3), open).wait();
    let Err(Failure::Open(error)) = started else { panic!("{started:?}") };
    let text = Failure::Open(error).to_string();
    assert!(text.contains("/0/database: no magic number; keep the directory"), "{text}");
}
