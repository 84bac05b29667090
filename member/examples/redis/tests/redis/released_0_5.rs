//! The rows of 0.5.0, and a real build of that release beside today's: `tests/run.sh upgrades`. Change these tests only by adding.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, thread};

use lsm_tree::{AbstractTree as _, Guard as _, SeqNo};
use raftring_member::ReplicaKey;
use raftring_testkit::{Need, Process, skip, wait_for, wait_until};
use rustix::process::Signal;

use crate::cluster::{Cluster, PROGRAM, ctl_program};

const COMMIT: &str = "23462f7c";

/// So many counters leave no shard empty.
const COUNTERS: usize = 32;

/// The rows of one replica, by their keys without the key of the replica.
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The programs of one release.
struct Build {
    server: PathBuf,
    ctl: PathBuf,
}

/// The build of 0.5.0, and today's.
fn builds() -> Option<(Build, Build)> {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let server = programs.map(|programs| programs.join(format!("released_redis_{COMMIT}")));
    let Some(server) = server.filter(|server| server.exists()) else {
        skip(Need::Release, format!("no program of {COMMIT}; `tests/run.sh upgrades` builds it"));
        return None;
    };
    let ctl = server.with_file_name(format!("released_ctl_{COMMIT}"));
    Some((Build { server, ctl }, Build { server: PROGRAM.into(), ctl: ctl_program() }))
}

/// A cluster whose members are of either release, and whose counters all have the same value.
struct Mixed {
    members: BTreeMap<usize, Process>,
    cluster: Cluster,
    value: u64,
}

impl Mixed {
    fn start<const N: usize>(build: &Build, members: [usize; N], shards: u16) -> Self {
        let cluster = Cluster::new(N, shards);
        let processes = cluster.start_program(&build.server, members);
        Self { members: members.into_iter().zip(processes).collect(), cluster, value: 0 }
    }

    fn launch(&mut self, at: usize, build: &Build) {
        let [process] = self.cluster.start_program(&build.server, [at]);
        assert!(self.members.insert(at, process).is_none(), "member {at} runs already");
    }

    fn stop(&mut self, at: usize) {
        let mut process = self.members.remove(&at).expect("it runs");
        process.signal(Signal::TERM);
        assert_eq!(process.wait().code(), Some(0));
    }

    fn kill(&mut self, at: usize) {
        self.members.remove(&at).expect("it runs").kill();
    }

    /// Repeats a command while it is refused or the cluster is not healthy, and returns its output.
    #[track_caller]
    fn ctl(&self, build: &Build, arguments: &str) -> String {
        let endpoint = *self.members.keys().next().expect("a member runs");
        wait_for(arguments, || {
            let mut command = self.cluster.ctl_command(&build.ctl, endpoint, arguments);
            let output = command.arg("--response-timeout=1m").output().expect("it starts");
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
            assert!(matches!(output.status.code(), Some(0 | 3 | 7)), "{arguments}: {output:?}");
            output.status.success().then(|| String::from_utf8(output.stdout).expect("text"))
        })
    }

    /// Increments all counters at this member. The replies show that no earlier write is lost.
    #[track_caller]
    fn increment(&mut self, at: usize) {
        self.value += 1;
        let requests = String::from_iter((0..COUNTERS).map(|key| format!("INCR {key};")));
        assert_eq!(self.cluster.exchange(at, &requests), format!(":{}\r\n", self.value).repeat(COUNTERS));
    }

    /// Checks that all replicas run and have equal rows. Their snapshots then make them depend on these rows.
    #[track_caller]
    fn check(&mut self, at: usize, build: &Build) {
        self.ctl(build, "wait --balanced --can-lose-voter");
        self.increment(at);
        let replicas = 3 * self.cluster.shards;
        wait_until("all replicas are compared", || {
            self.ctl(build, "check").contains(&format!("among {replicas} replicas"))
        });
        self.ctl(build, "snapshot");
    }

    /// Rebuilds a replica of member 0, and returns the directory that the member keeps.
    fn rebuild(&mut self, shard: u16, build: &Build) -> PathBuf {
        self.ctl(build, &format!("rebuild-replica {} {shard}", self.cluster.url(0)));
        let prefix = format!("replaced-shard-{shard}-");
        let kept = wait_for("the replica is replaced", || directories(&self.cluster, 0, &prefix).pop());
        self.check(0, build);
        kept
    }
}

/// The subdirectories of a member's data directory whose names have this prefix.
fn directories(cluster: &Cluster, at: usize, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.path(&at.to_string())).expect("a directory").flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|it| it.path())
        .collect()
}

fn key_of(replica: &Path) -> ReplicaKey {
    ReplicaKey::of(&replica.join("state")).expect("a directory").expect("a key")
}

/// Reads the database of a stopped member, in the format of either release.
fn read_database(cluster: &Cluster, at: usize) -> BTreeMap<ReplicaKey, Rows> {
    let Ok(trees) = fs::read_dir(cluster.path(&format!("{at}/database/trees"))) else {
        return read_fjall(cluster, at);
    };
    let read_tree = |dir: fs::DirEntry| {
        let key = u64::from_str_radix(&dir.file_name().to_string_lossy(), 16).expect("a key");
        let tree = lsm_tree::Config::new(dir.path(), Default::default(), Default::default()).open();
        // The index of the last write has the key 0, and each row has 1 before its name.
        let rows = tree.expect("a tree").range(..[2], SeqNo::MAX, None);
        let rows = rows.map(|row| row.into_inner().expect("a row"));
        (
            ReplicaKey(key.to_be_bytes()),
            rows.map(|(key, value)| (key[1..].to_vec(), value.to_vec())).collect(),
        )
    };
    trees.flatten().map(read_tree).collect()
}

fn read_fjall(cluster: &Cluster, at: usize) -> BTreeMap<ReplicaKey, Rows> {
    let database =
        fjall::Database::builder(cluster.path(&format!("{at}/database"))).open().expect("a database");
    let keyspace = database.keyspace("rows", fjall::KeyspaceCreateOptions::default).expect("a keyspace");
    let mut replicas = BTreeMap::<_, Rows>::new();
    for row in keyspace.iter() {
        let (key, value) = row.into_inner().expect("a row");
        let (replica, name) = key.split_first_chunk().expect("the key of a replica");
        replicas.entry(ReplicaKey(*replica)).or_default().insert(name.to_vec(), value.to_vec());
    }
    replicas
}

/// The directory of a former replica, and the rows that it had when it was given up.
struct Kept {
    at: usize,
    directory: PathBuf,
    rows: Rows,
}

impl Kept {
    /// The member must be stopped.
    #[track_caller]
    fn read(cluster: &Cluster, at: usize, directory: PathBuf) -> Self {
        let rows = read_database(cluster, at).remove(&key_of(&directory)).unwrap_or_default();
        assert!(rows.len() > 1, "{} has no rows", directory.display());
        Self { at, directory, rows }
    }

    #[track_caller]
    fn check(&self, cluster: &Cluster) {
        assert_eq!(Self::read(cluster, self.at, self.directory.clone()).rows, self.rows);
    }
}

#[test]
fn the_rows_and_the_writes_keep_their_bytes() {
    let cluster = Cluster::new(1, 1);
    let [mut member] = cluster.start([0]);
    let replies = cluster.exchange(0, "SET a xy;SET b z NX EX 100000;INCRBY c 7;DEL d;");
    assert_eq!(replies, "+OK\r\n+OK\r\n:7\r\n:0\r\n");
    member.signal(Signal::TERM);
    member.wait();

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
    let [mut member] = cluster.start([0]);
    cluster.ctl("snapshot");
    member.kill();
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

/// Goal: no sweep of either release deletes rows of a replica that runs, or that either release has rebuilt.
#[test]
#[ignore = "long"]
fn members_are_upgraded_and_one_is_rolled_back_without_losing_a_row() {
    let Some((old, new)) = builds() else { return };
    let mut mixed = Mixed::start(&old, [0, 1, 2], 4);
    mixed.check(0, &old);
    mixed.ctl(&old, "hold-version");
    let mut kept = Vec::new();
    let replaced = mixed.rebuild(0, &old);
    mixed.stop(0);
    kept.push(Kept::read(&mixed.cluster, 0, replaced));
    mixed.launch(0, &new);
    mixed.check(0, &new);
    for (command, note) in [("shards", "reports no load"), ("events", "so the history lacks")] {
        let output = mixed.cluster.ctl_command(&new.ctl, 0, command).output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert!(output.status.success() && text.contains(note), "{text}");
    }
    for at in [1, 2] {
        mixed.increment(at);
        mixed.kill(at);
        mixed.launch(at, &new);
        mixed.check(at, &new);
    }

    let replaced = mixed.rebuild(1, &new);
    mixed.stop(0);
    kept.push(Kept::read(&mixed.cluster, 0, replaced));
    mixed.launch(0, &new);

    // Release 0.5.0 refuses a converted database, and leaves it as it is. So a member goes back with an empty directory.
    mixed.stop(1);
    let converted = read_database(&mixed.cluster, 1);
    let refused = mixed.cluster.command_of(&old.server, 1).output().expect("it starts");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("rejoin with an empty directory"),
        "{refused:?}"
    );
    assert_eq!(read_database(&mixed.cluster, 1), converted);
    fs::remove_dir_all(mixed.cluster.path("1")).expect("it is deleted");
    mixed.launch(1, &old);
    mixed.check(1, &old);
    mixed.stop(1);
    mixed.launch(1, &new);
    mixed.ctl(&new, "release-version");
    mixed.check(1, &new);

    // A replica moves to a new member. The deletion of its rows shows that a sweep has run.
    let keys =
        Vec::from_iter(directories(&mixed.cluster, 0, "shard-").into_iter().map(|it| (key_of(&it), it)));
    mixed.launch(3, &new);
    let (moved, _) = wait_for("a replica leaves", || keys.iter().find(|(_, directory)| !directory.exists()));
    mixed.check(3, &new);
    let mut uptime = Duration::from_millis(500);
    wait_until("its rows are deleted", || {
        thread::sleep(uptime);
        uptime *= 2;
        mixed.stop(0);
        kept.iter().for_each(|kept| kept.check(&mixed.cluster));
        let is_swept = !read_database(&mixed.cluster, 0).contains_key(moved);
        mixed.launch(0, &new);
        is_swept
    });
    mixed.check(0, &new);
}

/// Goal: the writes that a recovery of 0.5.0 has lost stay in the database, whichever release has set their replica aside.
#[test]
#[ignore = "long"]
fn replicas_that_are_set_aside_keep_their_rows() {
    let Some((old, new)) = builds() else { return };
    let mut mixed = Mixed::start(&old, [0, 1, 2, 3, 4], 1);
    mixed.check(0, &old);
    let homes = Vec::from_iter((0..5).filter(|at| !directories(&mixed.cluster, *at, "shard-").is_empty()));
    let [survivor, first, second] = homes[..] else { panic!("the replicas are at {homes:?}") };
    // Otherwise a slow test would see the replicas of the stopped members replaced.
    mixed.ctl(&old, "suspend-moves 1h");
    mixed.stop(survivor);
    mixed.increment(first);
    mixed.kill(first);
    mixed.kill(second);
    mixed.launch(survivor, &old);
    mixed.ctl(&old, "recover-shard 0 --yes");
    mixed.value -= 1;
    mixed.increment(survivor);

    let mut kept = Vec::new();
    for (at, build) in [(first, &old), (second, &new)] {
        mixed.launch(at, build);
        let directory = wait_for("the replica is set aside", || {
            directories(&mixed.cluster, at, "set-aside-shard-0-").pop()
        });
        mixed.stop(at);
        kept.push(Kept::read(&mixed.cluster, at, directory));
        mixed.launch(at, &new);
    }
    mixed.ctl(&new, "resume-moves");
    mixed.check(first, &new);
    for kept in kept {
        mixed.stop(kept.at);
        kept.check(&mixed.cluster);
        mixed.launch(kept.at, &new);
    }
}

#[test]
#[ignore = "long"]
fn keys_that_have_expired_in_0_5_are_deleted_after_the_last_member_is_upgraded() {
    let Some((old, new)) = builds() else { return };
    let mut mixed = Mixed::start(&old, [0, 1, 2], 2);
    mixed.cluster.exchange(0, &String::from_iter((0..10).map(|key| format!("SET old{key} x EX 1;"))));
    mixed.check(0, &old);
    for at in 0..3 {
        mixed.kill(at);
        mixed.launch(at, &new);
        mixed.check(at, &new);
    }
    wait_until("the backup has no expired key", || {
        mixed.ctl(&new, "backup file");
        !fs::read(mixed.cluster.path("file")).expect("a file").windows(3).any(|bytes| bytes == b"old")
    });
    mixed.check(0, &new);
}
