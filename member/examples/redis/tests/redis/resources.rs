//! The memory and the disk space of a member, with large values and with clients that misbehave.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use raftring_testkit::{Need, Process, eventually, skip};

use crate::cluster::{Cluster, files_in};

const MIB: u64 = 1 << 20;

#[track_caller]
fn assert_peak_memory_below(member: &Process, mib: u64) {
    let peak = member.figure("status", "VmHWM:") >> 10;
    assert!(peak < mib, "it has taken {peak} MiB");
}

/// Sets 16 keys for each MiB. Returns the first reply that is not OK.
pub(crate) fn fill(cluster: &Cluster, mib: u64, options: &str) -> Result<(), String> {
    let value = "x".repeat(64 << 10);
    (0..mib).try_for_each(|round| {
        let requests = String::from_iter((0..16).map(|key| format!("SET {round}-{key} {value}{options};")));
        cluster
            .exchange(0, &requests)
            .lines()
            .find(|reply| *reply != "+OK")
            .map_or(Ok(()), |it| Err(it.to_owned()))
    })
}

fn delete(cluster: &Cluster, mib: u64) {
    for round in 0..mib {
        let keys = String::from_iter((0..16).map(|key| format!(" {round}-{key}")));
        assert_eq!(cluster.exchange(0, &format!("DEL{keys};")), ":16\r\n");
    }
}

#[test]
#[ignore = "long"]
fn deleted_and_expired_keys_leave_the_disk_also_after_a_restart() {
    let mut cluster = Cluster::of_one(4);
    assert_eq!(fill(&cluster, 32, ""), Ok(()));
    cluster.ctl("snapshot");
    let peak = cluster.database_bytes(0);
    assert!(peak > 32 * MIB);
    delete(&cluster, 32);
    eventually(|| cluster.database_bytes(0) < peak / 10);

    // The second expiry of a key replaces its first one, and a plain SET ends it.
    let kept = "SET a 1 EX 1;SET a 2;SET b 1 EX 1;SET b 2 EX 100000;";
    assert_eq!(cluster.exchange(0, kept), "+OK\r\n".repeat(4));
    assert_eq!(fill(&cluster, 32, " EX 5"), Ok(()));
    cluster.ctl("snapshot");
    cluster.kill(0);
    cluster.start(&[0]);
    eventually(|| cluster.database_bytes(0) < peak / 10);
    assert_eq!(cluster.exchange(0, "MGET a b;"), "*2\r\n$1\r\n2\r\n$1\r\n2\r\n");
}

#[test]
#[ignore = "long"]
fn a_backup_under_writes_and_its_split_take_bounded_memory_and_each_row_is_written_once() {
    const DATA_MIB: u64 = 256;
    let mut cluster = Cluster::of_one(2);
    assert_eq!(fill(&cluster, DATA_MIB, ""), Ok(()));
    thread::scope(|scope| {
        let saving = scope.spawn(|| [cluster.ctl("check"), cluster.ctl("backup large.backup")]);
        while !saving.is_finished() {
            assert_eq!(fill(&cluster, 16, ""), Ok(()));
        }
    });
    assert_peak_memory_below(cluster.process(0), 496);

    cluster.lose_disk(0);
    fs::create_dir(cluster.directory(0)).expect("a directory");
    cluster.ctl(&format!("restore --name redis --shards 8 large.backup 0 {}", cluster.url(0)));
    cluster.shards = 8;
    cluster.start(&[0]);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), format!(":{}\r\n", 16 * DATA_MIB));
    assert_peak_memory_below(cluster.process(0), DATA_MIB);
    let written = cluster.process(0).figure("io", "wchar:") / MIB;
    assert!(written < DATA_MIB * 3 / 2, "it has written {written} MiB");
}

#[test]
#[ignore = "long"]
fn clients_that_do_not_read_share_one_budget_and_hold_up_no_other() {
    const REQUESTS: usize = 100;
    let mut cluster = Cluster::of_one(1);
    let value = "x".repeat(1 << 20);
    cluster.exchange(0, &format!("SET a {value};"));
    let reply = format!("${}\r\n{value}\r\n", value.len());
    let clients = [(); 12].map(|()| cluster.connect(0).expect("it listens"));
    for mut client in &clients {
        client.write_all("GET a\n".repeat(REQUESTS).as_bytes()).expect("it reads");
    }
    eventually(|| cluster.process(0).figure("status", "VmRSS:") << 10 > 64 * MIB);
    assert!(cluster.exchange(0, &"GET a;".repeat(10)) == reply.repeat(10));
    thread::scope(|scope| {
        for client in &clients {
            let bytes = (reply.len() * REQUESTS) as u64;
            scope.spawn(move || {
                assert_eq!(io::copy(&mut client.take(bytes), &mut io::sink()).ok(), Some(bytes))
            });
        }
    });
    assert_peak_memory_below(cluster.process(0), 320);
}

/// A small file system, which is unmounted when this is dropped.
pub(crate) struct Volume(PathBuf);

impl Volume {
    pub(crate) fn mount(path: PathBuf, mib: u64) -> Option<Self> {
        fs::create_dir(&path).expect("a directory");
        let size = format!("size={mib}m");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&path).output();
        if mount.is_ok_and(|output| output.status.success()) {
            return Some(Self(path));
        }
        skip(Need::Mounts, "no tmpfs can be mounted here");
        None
    }

    /// The space of the files that are deleted, but still open.
    pub(crate) fn hidden_bytes(&self) -> u64 {
        let volume = rustix::fs::statvfs(&self.0).expect("a volume");
        let used = (volume.f_blocks - volume.f_bfree) * volume.f_frsize;
        let in_files = files_in(&self.0).iter().flat_map(fs::metadata).map(|it| it.blocks() * 512).sum();
        used.saturating_sub(in_files)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
#[ignore = "long"]
fn a_volume_takes_many_times_its_size_in_overwrites_and_a_full_one_is_freed_at_a_start() {
    const VOLUME_MIB: u64 = 200;
    const DATA_MIB: u64 = 64;
    let mut cluster = Cluster::new(1, 8);
    let Some(_volume) = Volume::mount(cluster.directory(0), VOLUME_MIB) else { return };
    cluster.start(&[0]);
    for _ in 0..6 {
        for mib in [DATA_MIB / 4, DATA_MIB] {
            eventually(|| fill(&cluster, mib, "").is_ok());
        }
    }
    cluster.kill(0);

    // This is what a compaction leaves when it is killed on a full disk.
    let tree = fs::read_dir(cluster.path("0/database/trees")).expect("a directory").flatten().next();
    let mut table = File::create(tree.expect("a tree").path().join("tables/999999")).expect("a file");
    assert!(io::copy(&mut io::repeat(1), &mut table).is_err());
    drop(table);
    cluster.start(&[0]);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), format!(":{}\r\n", 16 * DATA_MIB));
    eventually(|| fill(&cluster, 1, "").is_ok());
}

#[test]
#[ignore = "long"]
fn a_full_volume_takes_deletions_and_then_frees_itself() {
    const VOLUME_MIB: u64 = 96;
    let mut cluster = Cluster::new(1, 4);
    let Some(_volume) = Volume::mount(cluster.directory(0), VOLUME_MIB) else { return };
    cluster.start(&[0]);
    let value = "x".repeat(64 << 10);
    let mut stored = 0;
    while cluster.exchange(0, &format!("SET {stored} {value};")) == "+OK\r\n" {
        stored += 1;
    }
    for key in 0..stored {
        assert_eq!(cluster.exchange(0, &format!("DEL {key};")), ":1\r\n");
    }
    eventually(|| fill(&cluster, VOLUME_MIB / 8, "").is_ok());
}

#[test]
#[ignore = "long"]
fn replicas_that_leave_return_their_space() {
    let mut cluster = Cluster::new(3, 4);
    let Some(volume) = Volume::mount(cluster.directory(0), 1024) else { return };
    cluster.start(&[0, 1, 2]);
    assert_eq!(fill(&cluster, 16, ""), Ok(()));
    cluster.ctl("snapshot");
    // The digests open all tables.
    cluster.ctl("check");
    cluster.start(&[3]);
    let trees = cluster.path("0/database/trees");
    eventually(|| fs::read_dir(&trees).expect("a directory").count() < 4);
    eventually(|| volume.hidden_bytes() < MIB);
}

#[test]
#[ignore = "long"]
fn keys_that_were_rewritten_give_their_space_back() {
    let cluster = Cluster::of_one(2);
    for options in [" EX 1000", " EX 1000", " EX 1"] {
        assert_eq!(fill(&cluster, 8, options), Ok(()));
        cluster.ctl("snapshot");
    }
    eventually(|| cluster.database_bytes(0) < MIB);
}

#[test]
#[ignore = "long"]
fn each_shard_has_its_own_size() {
    let cluster = Cluster::of_one(4);
    assert_eq!(cluster.exchange(0, &format!("SET large {};", "x".repeat(200 << 10))), "+OK\r\n");
    eventually(|| {
        let table = cluster.ctl("shards --json");
        let sizes =
            table.split("\"bytes\":").skip(1).filter_map(|rest| rest.split([',', '}']).next()?.parse().ok());
        let mut sizes: Vec<u64> = sizes.collect();
        sizes.sort_unstable();
        matches!(sizes[..], [_, _, small, large] if small < 10 << 10 && large >= 200 << 10)
    });
}
