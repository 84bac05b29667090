//! What releases have stored. Real builds wrote the archives in `tests/fixtures/`, so no archive may ever change.
//!
//! Those of 0.5.0 have a database of fjall, and later ones have trees. For `0.5.0.tar.gz` to `0.9.0.tar.gz`, three members with two
//! shards took these steps:
//!
//! 1. They set all counters to 1. Member 0 rebuilt its replica of shard 0, and kept the former one, whose state 0.8.0 saved by itself.
//! 2. They set the counters to 2, and wrote `text`, `lasting` with an expiry in 95 years, `deleted`, and ten keys that expired soon
//!    after. They took snapshots, and `backup`.
//! 3. They set the counters to 3, which is only in the logs. From 0.6.0 on, `events.txt` is their history. Then they were killed.
//!
//! The other archives are described beside their tests.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use raftring_testkit::release::Build;
use raftring_testkit::{Claim, take_turn, unpack_fixture, wait_for, wait_until};

use crate::cluster::{Cluster, PROGRAM};
use crate::mixed::{COUNTERS, Kept, Mixed, Rows, directories, key_of, read_database};
use crate::resources::Volume;

/// Each archive, and the address of its members.
const RELEASES: [(&str, Ipv4Addr); 5] = [
    ("0.5.0", Ipv4Addr::new(127, 0, 65, 20)),
    ("0.6.0", Ipv4Addr::new(127, 0, 66, 20)),
    ("0.7.0", Ipv4Addr::new(127, 0, 67, 20)),
    ("0.8.0", Ipv4Addr::new(127, 0, 68, 20)),
    ("0.9.0", Ipv4Addr::new(127, 0, 69, 20)),
];

const COUNTERS_OF_SHARD_0: usize = 14;

fn unpack(archive: &str, cluster: &Cluster) {
    println!("the archive {archive}");
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), archive, cluster.root());
}

/// Returns the stopped members of a release, and the exclusive use of their address.
fn cluster_of((release, host): (&str, Ipv4Addr)) -> (Claim, Mixed) {
    let turn = take_turn(&host.to_string());
    let cluster = Cluster::on(host, 3, 2);
    unpack(release, &cluster);
    (turn, Mixed { cluster, value: 3 })
}

#[track_caller]
fn check_keys(cluster: &Cluster, at: usize, counter: u64) {
    let requests = String::from_iter((0..COUNTERS).map(|key| format!("GET {key};")));
    assert_eq!(cluster.exchange(at, &requests), format!("$1\r\n{counter}\r\n").repeat(COUNTERS));
    let others = cluster.exchange(at, "GET text;GET lasting;GET deleted;GET old0;");
    assert_eq!(others, "$7\r\ngrüße\r\n$3\r\nyes\r\n$-1\r\n$-1\r\n");
}

fn kept_replica(cluster: &Cluster) -> PathBuf {
    directories(cluster, 0, "replaced-shard-0-").pop().expect("a kept replica")
}

/// Saves the state of a former replica, and checks that it has so many counters with this value.
#[track_caller]
fn check_kept(mixed: &mut Mixed, at: usize, directory: PathBuf, count: usize, value: u64) {
    let output = mixed.save(at, &directory);
    assert!(output.contains("is saved in"), "{output}");
    Kept::read(&mixed.cluster, at, directory).check_counters(count, value);
}

#[test]
#[ignore = "long"]
fn the_keys_the_history_and_a_kept_replica_of_each_release_open_whole() {
    let build = Build::todays(PROGRAM);
    for release in RELEASES {
        let (_turn, mut mixed) = cluster_of(release);
        mixed.cluster.start(&[0, 1, 2]);
        for at in 0..3 {
            check_keys(&mixed.cluster, at, 3);
        }
        mixed.check(0, &build);
        if release.0 != "0.5.0" {
            let history = fs::read_to_string(mixed.cluster.path("events.txt")).expect("a file");
            wait_until(format!("the history still has:\n{history}"), || {
                let found = mixed.ctl(&build, "events");
                history.lines().all(|event| found.contains(event))
            });
        }
        wait_until("the backup has no expired key", || {
            mixed.ctl(&build, "backup today");
            !fs::read(mixed.cluster.path("today")).expect("a file").windows(3).any(|bytes| bytes == b"old")
        });
        let kept = kept_replica(&mixed.cluster);
        check_kept(&mut mixed, 0, kept, COUNTERS_OF_SHARD_0, 1);
    }
}

#[test]
fn the_backup_of_each_release_is_restored() {
    for (release, _) in RELEASES {
        let mut cluster = Cluster::new(1, 2);
        unpack(release, &cluster);
        cluster.lose_disk(0);
        cluster.ctl(&format!("restore --name redis backup ./0 {}", cluster.url(0)));
        cluster.start(&[0]);
        check_keys(&cluster, 0, 2);
    }
}

#[test]
fn an_unsaved_file_keeps_the_rows_of_a_replica_that_is_moved_away() {
    let (_turn, mut mixed) = cluster_of(RELEASES[4]);
    let kept = kept_replica(&mixed.cluster);
    let moved = mixed.cluster.path("moved");
    // The kept replica has the id 3, and this is the key of replica 2. The deletion of its tree shows that a sweep has run.
    let garbage_key = u64::from_be_bytes(key_of(&kept).0) ^ 3 ^ 2;
    let garbage = mixed.cluster.path(&format!("0/database/trees/{garbage_key:016x}"));
    fs::create_dir(&garbage).expect("a directory");
    fs::rename(&kept, &moved).expect("a move");
    mixed.cluster.start(&[0, 1, 2]);
    wait_until("a tree without a replica is deleted", || !garbage.exists());
    mixed.cluster.stop(0);
    fs::rename(&moved, &kept).expect("a move");
    check_kept(&mut mixed, 0, kept, COUNTERS_OF_SHARD_0, 1);
}

/// Five members of 0.5.0 had one shard. Two replicas set the counters to 2 and were killed, and the shard was recovered from the third,
/// at 1. Only one of the two returned before all members were killed. So today's member sets the other one aside.
#[test]
fn replicas_that_are_set_aside_keep_the_writes_that_a_recovery_has_lost() {
    let host = Ipv4Addr::new(127, 0, 65, 21);
    let _turn = take_turn(&host.to_string());
    let mut mixed = Mixed { cluster: Cluster::on(host, 5, 1), value: 1 };
    unpack("0.5.0-set-aside", &mixed.cluster);
    mixed.cluster.start(&[0, 1, 2, 3, 4]);
    mixed.increment(0);
    let set_aside = wait_for("two replicas are set aside", || {
        let find = |at| Some((at, directories(&mixed.cluster, at, "set-aside-shard-0-").pop()?));
        Some(Vec::from_iter((0..5).filter_map(find))).filter(|found| found.len() == 2)
    });
    for (at, directory) in set_aside {
        check_kept(&mut mixed, at, directory, COUNTERS, 2);
    }
}

/// The only member of a cluster of 0.5.0 wrote 24 MiB in 384 keys, took snapshots, and stopped.
#[test]
#[ignore = "long"]
fn a_conversion_without_room_names_both_numbers_and_leaves_the_database_to_0_5_0() {
    let host = Ipv4Addr::new(127, 0, 65, 22);
    let _turn = take_turn(&host.to_string());
    let mut cluster = Cluster::on(host, 1, 2);
    let Some(_volume) = Volume::mount(cluster.directory(0), 256) else { return };
    unpack("0.5.0-large", &cluster);
    let version = fs::read(cluster.path("0/database/version")).expect("a file");
    let volume = rustix::fs::statvfs(cluster.directory(0)).expect("a volume");
    let other_data = vec![1; (volume.f_bavail * volume.f_frsize - (20 << 20)) as usize];
    fs::write(cluster.path("0/other"), other_data).expect("a file");

    let refused = cluster.command(0).output().expect("it starts");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(text.contains("MiB, and the disk has") && !cluster.path("0/database/trees").exists(), "{text}");
    assert_eq!(fs::read(cluster.path("0/database/version")).expect("a file"), version);

    fs::remove_file(cluster.path("0/other")).expect("it is deleted");
    cluster.start(&[0]);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), ":384\r\n");
    assert!(cluster.exchange(0, "GET 23-15;") == format!("$65536\r\n{}\r\n", "x".repeat(64 << 10)));
}

#[test]
fn the_rows_and_the_writes_keep_their_bytes() {
    let mut cluster = Cluster::of_one(1);
    let replies = cluster.exchange(0, "SET a xy;SET b z NX EX 100000;INCRBY c 7;DEL d;");
    assert_eq!(replies, "+OK\r\n+OK\r\n:7\r\n:0\r\n");
    cluster.stop(0);

    let log = cluster.ctl("log 0 --shard 0 --json");
    for write in [
        r"\u0000\u0001a\u0002xy\u0000\u0000",
        "000162017a0101a08d06",
        r"\u0002\u0001c\u000e",
        r"\u0001\u0001d",
    ] {
        assert!(log.contains(&format!("\"{write}\"")), "no {write} in:\n{log}");
    }

    // A snapshot syncs the rows.
    cluster.start(&[0]);
    cluster.ctl("snapshot");
    cluster.kill(0);
    let key = key_of(&directories(&cluster, 0, "shard-0-")[0]);
    let mut rows = read_database(&cluster, 0).remove(&key).expect("rows");
    let mut take = |name: &[u8]| rows.remove(name).unwrap_or_else(|| panic!("no row {name:x?} in {rows:x?}"));
    // The empty name has the index of the last write. The others are the low half of the XXH3 of the key, and the key.
    let applied = u64::from_be_bytes(take(b"").try_into().expect("an index"));
    assert!((4..1 << 32).contains(&applied), "{applied}");
    assert_eq!(take(b"\x1e\x96\x4e\x1fa"), b"\x02xy\0");
    assert_eq!(take(b"\x46\xb9\xf8\x1bc"), b"\x017\0");
    // The expiry follows, as the varints of seconds and nanoseconds.
    assert!(take(b"\x44\xd8\x84\x3fb").starts_with(b"\x01z\x01"));
    assert_eq!(rows, Rows::new());
}
