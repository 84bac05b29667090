//! Members of a release beside today's, and the rows in their databases.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Buf as _;
use lsm_tree::{AbstractTree as _, Guard as _, SeqNo};
use raftring_member::ReplicaKey;
use raftring_testkit::release::Build;
use raftring_testkit::{Ctl, wait_for, wait_until};

use crate::cluster::Cluster;

/// So many counters leave no shard empty.
pub(crate) const COUNTERS: usize = 32;

/// The rows of one replica, by their keys without the key of the replica.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A cluster whose members are of either release, and whose counters all have the same value.
pub(crate) struct Mixed {
    pub(crate) cluster: Cluster,
    pub(crate) value: u64,
}

impl Mixed {
    pub(crate) fn start(build: &Build, members: &[usize], shards: u16) -> Self {
        let mut cluster = Cluster::new(members.len(), shards);
        cluster.start_program(&build.server, members);
        Self { cluster, value: 0 }
    }

    pub(crate) fn launch(&mut self, at: usize, build: &Build) {
        self.cluster.start_program(&build.server, &[at]);
    }

    /// Repeats a command while it is refused or the cluster is not healthy, and returns its output.
    #[track_caller]
    pub(crate) fn ctl(&self, build: &Build, arguments: &str) -> String {
        let ctl = Ctl::new(&build.ctl, &self.cluster, self.cluster.running()[0]);
        ctl.text_when_done(&Vec::from_iter(arguments.split(' ')))
    }

    /// Increments all counters at this member. The replies show that no earlier write is lost.
    #[track_caller]
    pub(crate) fn increment(&mut self, at: usize) {
        self.value += 1;
        let requests = String::from_iter((0..COUNTERS).map(|key| format!("INCR {key};")));
        assert_eq!(self.cluster.exchange(at, &requests), format!(":{}\r\n", self.value).repeat(COUNTERS));
    }

    /// Checks that all replicas run and have equal rows. Their snapshots then make them depend on these rows.
    #[track_caller]
    pub(crate) fn check(&mut self, at: usize, build: &Build) {
        self.ctl(build, "wait --balanced --can-lose-voter");
        self.increment(at);
        let replicas = 3 * self.cluster.shards;
        wait_until("all replicas are compared", || {
            self.ctl(build, "check").contains(&format!("among {replicas} replicas"))
        });
        self.ctl(build, "snapshot");
    }

    /// Stops a member, and starts today's program in one of its kept directories. Returns what that prints.
    pub(crate) fn save(&mut self, at: usize, kept: &Path) -> String {
        if self.cluster.running().contains(&at) {
            self.cluster.stop(at);
        }
        let output = self.cluster.command(at).env("KV_DIR", kept).output().expect("it starts");
        String::from_utf8(output.stderr).expect("text")
    }

    /// Rebuilds a replica of member 0, and returns the directory that the member keeps.
    pub(crate) fn rebuild(&mut self, shard: u16, build: &Build) -> PathBuf {
        self.ctl(build, &format!("rebuild-replica {} {shard}", self.cluster.url(0)));
        let prefix = format!("replaced-shard-{shard}-");
        let kept = wait_for("the replica is replaced", || directories(&self.cluster, 0, &prefix).pop());
        self.check(0, build);
        kept
    }
}

/// The subdirectories of a member's data directory whose names have this prefix.
pub(crate) fn directories(cluster: &Cluster, at: usize, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.directory(at)).expect("a directory").flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|it| it.path())
        .collect()
}

pub(crate) fn key_of(replica: &Path) -> ReplicaKey {
    ReplicaKey::of(&replica.join("state")).expect("a directory").expect("a key")
}

/// Reads the database of a stopped member.
pub(crate) fn read_database(cluster: &Cluster, at: usize) -> BTreeMap<ReplicaKey, Rows> {
    let trees = fs::read_dir(cluster.path(&format!("{at}/database/trees"))).expect("a directory");
    let read_tree = |dir: fs::DirEntry| {
        let key = u64::from_str_radix(&dir.file_name().to_string_lossy(), 16).expect("a key");
        let tree = lsm_tree::Config::new(dir.path(), Default::default(), Default::default()).open();
        // The index of the last write has the key 0, the count of live bytes has 0 0, and each row has 1 before its name.
        let rows = tree.expect("a tree").range(..[2], SeqNo::MAX, None);
        let rows = rows.map(|row| row.into_inner().expect("a row"));
        let rows = rows.filter(|(key, _)| **key != [0, 0]);
        (
            ReplicaKey(key.to_be_bytes()),
            rows.map(|(key, value)| (key[1..].to_vec(), value.to_vec())).collect(),
        )
    };
    trees.flatten().map(read_tree).collect()
}

/// A backup has a header, a label and a checksum, and then a header, a head, the state and a checksum.
fn rows_in_backup(backup: &[u8]) -> Rows {
    let mut rest = &backup[..backup.len() - 4];
    for checksum_bytes in [4, 0] {
        rest.advance(12);
        let length = rest.get_u32_le() as usize;
        rest.advance(length + checksum_bytes);
    }
    let mut rows = Rows::from([(Vec::new(), rest.copy_to_bytes(8).to_vec())]);
    while !rest.is_empty() {
        let [name, row] = [(); 2].map(|()| {
            let length = rest.get_u32() as usize;
            rest.copy_to_bytes(length).to_vec()
        });
        rows.insert(name, row);
    }
    rows
}

/// The directory of a former replica, and the rows that it had when it was given up.
pub(crate) struct Kept {
    at: usize,
    directory: PathBuf,
    rows: Rows,
}

impl Kept {
    /// The member must be stopped, unless it has saved the state.
    #[track_caller]
    pub(crate) fn read(cluster: &Cluster, at: usize, directory: PathBuf) -> Self {
        let rows = match fs::read(directory.join("state.backup")) {
            Ok(backup) => rows_in_backup(&backup),
            Err(_) => read_database(cluster, at).remove(&key_of(&directory)).unwrap_or_default(),
        };
        assert!(rows.len() > 1, "{} has no rows", directory.display());
        Self { at, directory, rows }
    }

    #[track_caller]
    pub(crate) fn check(&self, cluster: &Cluster) {
        assert_eq!(Self::read(cluster, self.at, self.directory.clone()).rows, self.rows);
    }

    /// Checks that the rows are those of so many counters, with this value.
    #[track_caller]
    pub(crate) fn check_counters(&self, count: usize, value: u64) {
        let expected = [&[1], value.to_string().as_bytes(), &[0]].concat();
        let counters = self.rows.iter().filter(|(name, _)| !name.is_empty());
        assert_eq!(Vec::from_iter(counters.map(|(_, row)| row)), vec![&expected; count]);
    }
}
