//! Real builds of 0.5.0 beside today's: versions of the application, checks, rebuilds and partial backups.
//!
//! The tests of the Redis example upgrade a shared database, with replicas that were rebuilt or set aside.

use std::fs;
use std::path::Path;

use raftring_testkit::{wait_for, wait_until};
use serde_json::{Value, json};

use crate::builds;
use crate::ctl::Ctl;
use crate::released_0_4::{check_status, restart, start};
use crate::sharded_cluster::Placement::{Everywhere, Spread};
use crate::sharded_cluster::{SHARDS, ShardedCluster};

pub(crate) const COMMIT: &str = "23462f7c";

/// The version of the application at the last write of each shard.
fn versions(cluster: &mut ShardedCluster) -> Vec<String> {
    (0..SHARDS).map(|shard| cluster.ask(0, &format!("version {shard}"))).collect()
}

/// Checks the writes, and that the replicas of both releases have equal digests, which include the version of the last write.
#[track_caller]
fn check_all(cluster: &mut ShardedCluster, ctl: &Ctl) {
    cluster.settle();
    cluster.check();
    wait_until("all replicas are compared", || {
        let (code, result) = ctl.run(&["check"]);
        assert_ne!(result["equal"], false, "{result}");
        code == 0
    });
}

/// Goal: the hold of 0.5.0 outlasts an upgrade and a rollback, and both releases then switch at the same write.
#[test]
#[ignore = "long"]
fn members_are_upgraded_and_rolled_back_with_a_version_of_the_application() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = start(Spread, &old.server);
    let old_ctl = Ctl::new(&old.ctl, &cluster.urls[0]);
    let new_ctl = Ctl::new(&new.ctl, &cluster.urls[0]);
    assert_eq!(old_ctl.until_done(&["hold-version"])["app_version"], 1);

    cluster.app_version = 2;
    for at in 0..cluster.initial {
        restart(&mut cluster, at, &new.server);
        check_all(&mut cluster, &new_ctl);
    }
    cluster.app_version = 1;
    restart(&mut cluster, 1, &old.server);
    check_all(&mut cluster, &old_ctl);
    assert_eq!(versions(&mut cluster), ["1"; SHARDS]);
    assert_eq!(new_ctl.until_done(&["status"])["app_version_held"], true);

    cluster.app_version = 2;
    restart(&mut cluster, 1, &old.server);
    new_ctl.until_done(&["release-version"]);
    wait_until("each shard switches", || versions(&mut cluster) == ["2"; SHARDS]);
    check_all(&mut cluster, &old_ctl);

    // Today's members refuse the lower version, and send all snapshots to a member of 0.5.0 with the present one.
    cluster.lose_disk(1);
    cluster.app_version = 1;
    let failure = cluster.failure(1, &old.server);
    assert!(failure.contains("version 2"), "{failure}");
    cluster.app_version = 2;
    cluster.launch(1, &old.server);
    check_all(&mut cluster, &new_ctl);
}

/// Repeats `check` of shard 1 until it has compared all replicas, and returns the members that differ.
#[track_caller]
fn find_different(ctl: &Ctl) -> Value {
    wait_for("all replicas are compared", || {
        let (code, mut result) = ctl.run(&["check", "1"]);
        (result["complete"] == true).then(|| {
            assert_eq!(code, if result["equal"] == true { 0 } else { 7 }, "{result}");
            result["checks"][0]["different"].take()
        })
    })
}

/// Rebuilds the replica of shard 1 at a member, and waits as the command advises.
#[track_caller]
fn rebuild(cluster: &ShardedCluster, ctl: &Ctl, at: usize, flags: &[&str]) {
    let count_replaced = || {
        let entries = fs::read_dir(cluster.directory(at)).expect("a directory").flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("replaced-shard-1-")).count()
    };
    let replaced = count_replaced();
    let result = ctl.until_done(&[&["rebuild-replica", &cluster.urls[at], "1"], flags].concat());
    assert_eq!(result["rebuilding"], json!([1]));
    wait_until("the replica is given up", || count_replaced() > replaced);
    ctl.until_done(&["wait", "--can-lose-voter", "--timeout=1m"]);
}

/// Lets the replica of shard 1 at member 2 differ, and repairs it.
fn repair_one_replica(cluster: &mut ShardedCluster, ctl: &Ctl) {
    let urls = cluster.urls.clone();
    check_status(ctl, &urls[..3]);
    cluster.ask(2, "corrupt 1 7");
    assert_eq!(find_different(ctl), json!([urls[2]]));
    wait_until("the status names the cure", || {
        let (code, status) = ctl.run(&["status"]);
        code == 7 && status["problems"].to_string().contains(&format!("rebuild-replica {} 1", urls[2]))
    });
    rebuild(cluster, ctl, 2, &[]);
    check_repaired(cluster, ctl, "0");
}

#[track_caller]
fn check_repaired(cluster: &mut ShardedCluster, ctl: &Ctl, noise: &str) {
    check_all(cluster, ctl);
    check_status(ctl, &cluster.urls[..3]);
    assert_eq!([0, 1, 2].map(|at| cluster.ask(at, "noise 1")), [noise; 3]);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_5_0_compares_and_rebuilds_todays_replicas() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = ShardedCluster::start(Everywhere, &[&*new.server; 3]);
    let urls = cluster.urls.clone();
    let ctl = Ctl::new(&old.ctl, &urls[0]);
    repair_one_replica(&mut cluster, &ctl);

    // No majority agrees, so the operator must choose the replica to keep.
    cluster.ask(1, "corrupt 1 8");
    cluster.ask(2, "corrupt 1 9");
    assert_eq!(find_different(&ctl), json!(urls[..3]));
    let (code, refusal) = ctl.run(&["rebuild-replica", &urls[0], "1"]);
    assert_eq!(code, 3, "{refusal}");
    for at in [0, 2] {
        rebuild(&cluster, &ctl, at, &["--from", &urls[1]]);
    }
    check_repaired(&mut cluster, &ctl, "8");
}

#[test]
#[ignore = "long"]
fn todays_ctl_compares_and_rebuilds_replicas_of_both_releases() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = ShardedCluster::start(Spread, &[&new.server, &old.server, &old.server]);
    let ctl = Ctl::new(&new.ctl, &cluster.urls[0]);
    repair_one_replica(&mut cluster, &ctl);
}

/// Lets the `raftring-ctl` of a release restore a backup at member 0, and returns its exit code and its JSON.
fn restore(ctl: &Path, cluster: &ShardedCluster, backup: &str, flags: &[&str]) -> (i32, Value) {
    let directory = cluster.directory(0);
    let urls = cluster.urls[..cluster.initial].join(",");
    let arguments = ["restore", "--name=upgrade", backup, &directory, &cluster.urls[0], &urls];
    Ctl::new(ctl, &cluster.urls[0]).run(&[&arguments, flags].concat())
}

#[test]
#[ignore = "long"]
fn a_partial_backup_of_0_5_0_is_filled_and_restored() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = ShardedCluster::start(Everywhere, &[&*old.server; 3]);
    let ctl = Ctl::new(&old.ctl, &cluster.urls[0]);
    cluster.wait_for_writes(1);
    let mut restored = cluster.successor();
    let whole = restored.path("whole");
    let partial = restored.path("partial");
    ctl.until_done(&["backup", &whole]);

    cluster.wait_for_writes(2);
    let later_state = cluster.ask(0, "read 1");
    wait_until("the shard fails, and is skipped", || {
        cluster.ask(0, "poison 2");
        ctl.run(&["backup", &partial, "--skip-failed"]).1["skipped"] == json!([2])
    });
    drop(cluster);

    let (code, refusal) = restore(&new.ctl, &restored, &partial, &[]);
    assert_eq!(code, 1, "{refusal}");
    let (code, result) = restore(&new.ctl, &restored, &partial, &["--fill-from", &whole]);
    assert_eq!(code, 0, "{result}");
    restored.launch_all(&new.server);
    restored.settle();
    restored.check();
    assert!(restored.ask(0, "read 1").starts_with(&later_state), "a healthy shard has gone back in time");
    assert_eq!(versions(&mut restored), ["1"; SHARDS]);
}
