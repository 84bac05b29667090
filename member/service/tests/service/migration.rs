//! The data directories of 0.9.0, whose databases have redb's file format 2. `0.9.0.tar.gz` must never change.
//!
//! A build of e6379cb5 wrote them, as a cluster of one. It put 400 keys, deleted each seventh, and put 400 keys with one lease.
//! It had `KV_LOG_BYTES=1024`, so only the database has those changes. That is the directory `stopped`. After a restart with the
//! default it put 20 more keys and was killed, so those are durable only in the log. That is the directory `killed`.
//! That build started a copy of it to take the `backup` in `0.9.0-backup.tar.gz`.

use std::fs::{self, File};
use std::os::unix::fs::symlink;

use raftring_testkit::{Need, mode, skip, unpack_fixture};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::crashes::{can_trace, start_and_kill};

/// The directories have this URL in their membership. The member listens at another address, so tests can run side by side.
const URL: &str = "http://127.0.59.12:2380";
const LEASE: u64 = 462;

/// A key, and its value unless it is deleted.
type Change = (String, Option<String>);

fn put(prefix: &str, number: usize) -> Change {
    let repeats = if number % 100 == 1 { 5000 } else { number % 20 };
    (format!("{prefix}/{number:03}"), Some(format!("ü{number}").repeat(repeats)))
}

fn delete(prefix: &str, number: usize) -> Change {
    (put(prefix, number).0, None)
}

fn changes(records: &[Value]) -> Vec<Change> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    records.iter().map(|record| (text(&record["key"]).expect("a key"), text(&record["value"]))).collect()
}

/// A member with one of the two directories.
struct Released {
    cluster: Cluster,
    /// The keys under `key/` that were ever put.
    keys: usize,
}

impl Released {
    fn unpack(name: &str) -> Self {
        let mut cluster = Cluster::new();
        let listen = format!("{}:2380", cluster.host.0);
        cluster.environment.extend([
            ("KV_URL", URL.into()),
            ("KV_MEMBERS", URL.into()),
            ("KV_PEER_LISTEN", listen),
        ]);
        unpack_fixture(env!("CARGO_MANIFEST_DIR"), "0.9.0", cluster.root());
        fs::rename(cluster.path(name), cluster.directory(0)).expect("it is ours");
        Self { cluster, keys: if name == "killed" { 420 } else { 400 } }
    }

    fn database(&self) -> Vec<u8> {
        fs::read(self.cluster.path("0/kv.redb")).expect("the database")
    }

    fn has_copy(&self) -> bool {
        self.cluster.path("0/kv.redb.migrating").exists()
    }

    /// Starts the member, and compares all its tables with what 0.9.0 was given.
    fn check(&mut self) {
        self.cluster.start(&[0]);
        assert!(!self.has_copy());
        assert_eq!(mode(self.cluster.path("0/kv.redb")), 0o600);
        let host = self.cluster.host;
        // The lease may have expired since the start. Either way its keys must be deleted.
        assert!(matches!(host.call(0, &format!("DELETE /leases/{LEASE}"), "").status, 200 | 404));
        let kept = (0..self.keys).filter(|number| number % 7 != 0 || *number >= 400);
        assert!(changes(&host.list(0)) == Vec::from_iter(kept.map(|number| put("key", number))));

        let mut history = Vec::from_iter((0..400).map(|number| put("key", number)));
        history.extend((0..400).step_by(7).map(|number| delete("key", number)));
        history.extend((0..400).map(|number| put("leased", number)));
        history.extend((400..self.keys).map(|number| put("key", number)));
        history.extend((0..400).map(|number| delete("leased", number)));
        assert!(changes(&host.watch(0, 0, history.len())) == history);
    }

    /// Starts the member, which must fail and leave its database as it is. Returns its log.
    fn refusal(&mut self) -> String {
        let database = self.database();
        self.cluster.spawn(0);
        assert!(!self.cluster.wait(0).success());
        assert!(self.database() == database && !self.has_copy());
        self.cluster.log(0)
    }
}

#[test]
fn the_directories_of_0_9_0_open_whole() {
    Released::unpack("stopped").check();
    Released::unpack("killed").check();
}

#[test]
fn the_backup_of_0_9_0_is_restored() {
    let cluster = Cluster::of_one();
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), "0.9.0-backup", cluster.root());
    let backup = File::open(cluster.path("backup")).expect("a file");
    assert!(cluster.command(0).arg("restore").stdin(backup).status().expect("it starts").success());
    Released { cluster, keys: 420 }.check();
}

#[test]
#[ignore = "long"]
fn a_kill_at_any_step_of_the_migration_loses_nothing() {
    if !can_trace() {
        return skip(Need::Strace, "strace is missing or may not trace");
    }
    // Returns whether the original was still in place.
    let kill = |call: &str, nth: usize| {
        println!("a kill in call {nth} of {call}");
        let mut released = Released::unpack("killed");
        let original = released.database();
        start_and_kill(&released.cluster, call, nth);
        let is_original = released.database() == original;
        released.check();
        is_original
    };
    assert!(kill("copy_file_range", 1));
    assert!((1..).take_while(|nth| kill("fdatasync", *nth)).count() >= 5);
    assert!((0..).take_while(|power| kill("pwrite64", 1 << power)).count() >= 5);
    assert!(kill("/^rename", 1));
}

#[test]
fn a_database_behind_a_symbolic_link_is_migrated_where_it_is() {
    let mut released = Released::unpack("stopped");
    let (link, elsewhere) = (released.cluster.path("0/kv.redb"), released.cluster.path("elsewhere"));
    fs::rename(&link, &elsewhere).and_then(|()| symlink(&elsewhere, &link)).expect("they are ours");
    released.check();
    assert!(link.is_symlink());
}

#[test]
fn a_migration_without_room_is_repeated_at_the_next_start() {
    let mut released = Released::unpack("stopped");
    released.cluster.limits = "trap '' XFSZ; ulimit -f 1024";
    let log = released.refusal();
    assert!(log.contains("File too large") && !log.contains("move the directory away"), "{log}");
    released.cluster.limits = ":";
    released.check();
}

#[test]
fn a_damaged_database_is_not_migrated() {
    assert_is_refused_after(|bytes| change_a_value(bytes));
    assert_is_refused_after(|bytes| bytes.truncate(bytes.len() / 2));
}

fn change_a_value(bytes: &mut [u8]) {
    for at in 0..bytes.len() {
        if bytes[at..].starts_with("ü399".as_bytes()) {
            bytes[at + 2] = b'4';
        }
    }
}

fn assert_is_refused_after(damage: fn(&mut Vec<u8>)) {
    let mut released = Released::unpack("stopped");
    let mut bytes = released.database();
    damage(&mut bytes);
    fs::write(released.cluster.path("0/kv.redb"), bytes).expect("it is ours");
    let log = released.refusal();
    assert!(log.contains("move the directory away"), "{log}");
}
