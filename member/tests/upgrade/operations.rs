//! What an operator does with the `raftring-ctl` of one release at the members of another.

use std::fs;

use raftring_testkit::release::Build;
use raftring_testkit::{Ctl, wait_for, wait_until};
use serde_json::{Value, json};

use crate::cluster::Kind::{Spread, WithoutShards};
use crate::cluster::{Cluster, REPLICA, SHARDS};

/// The members in the result of `status`.
fn urls_in(status: &Value) -> Vec<&str> {
    let members = status["members"].as_array().expect("a list");
    members.iter().map(|member| member["url"].as_str().expect("a URL")).collect()
}

/// Checks that `status` lists exactly these members, each with its own report.
fn check_status(ctl: &Ctl, urls: &[String]) -> Value {
    let status = wait_for("the status lists the members", || {
        Some(ctl.until_done(&["status"])).filter(|status| urls_in(status) == urls)
    });
    assert_eq!(status["name"], "upgrade");
    assert!(urls.iter().any(|url| status["leader"] == *url), "{status}");
    for (at, url) in urls.iter().enumerate() {
        assert_eq!(status["members"][at]["status"]["url"], *url, "{status}");
    }
    status
}

/// Removes a member. The removal is repeated also after an unknown outcome, until `status` no longer lists the member.
#[track_caller]
fn remove(cluster: &mut Cluster, ctl: &Ctl, at: usize) {
    let url = cluster.urls[at].as_str();
    wait_until("the member is removed", || {
        let (code, json) = ctl.run(&["remove", url, "--yes"]);
        assert!([0, 3, 4].contains(&code), "the removal has exited with {code}: {json}");
        assert!(code != 0 || json["removed"] == url, "{json}");
        code == 0 || !urls_in(&ctl.run(&["status"]).1).contains(&url)
    });
    cluster.wait_for_removal(at);
}

/// Lets the `raftring-ctl` of a build restore a backup at one member, and returns its exit code and its JSON.
pub(crate) fn try_restore(
    build: &Build,
    cluster: &Cluster,
    at: usize,
    backup: &str,
    flags: &[&str],
) -> (i32, Value) {
    let directory = cluster.file(&at.to_string());
    let urls = cluster.urls[..cluster.initial].join(",");
    let arguments = ["restore", "--name=upgrade", backup, &directory, &cluster.urls[at], &urls];
    cluster.ctl(build).run(&[&arguments, flags].concat())
}

#[track_caller]
pub(crate) fn restore_with(build: &Build, cluster: &Cluster, at: usize, backup: &str, flags: &[&str]) {
    let (code, result) = try_restore(build, cluster, at, backup, flags);
    assert_eq!(code, 0, "{result}");
}

/// Starts the members of a restored cluster, and checks that they have all writes of the backup.
pub(crate) fn check_restored(mut cluster: Cluster, build: &Build) {
    cluster.launch_all(build);
    cluster.settle();
    cluster.check();
}

/// The `raftring-ctl` of `operator` operates the servers of `members`. Today's crate restores the backup, for the servers of `today`.
pub(crate) fn operate_members_without_shards(operator: &Build, members: &Build, today: &Build) {
    let mut cluster = Cluster::start(WithoutShards, &[members; 3]);
    cluster.launch(REPLICA, members);
    cluster.check();
    let ctl = cluster.ctl(operator);
    check_status(&ctl, &cluster.urls[..=REPLICA]);
    ctl.until_done(&["transfer-leadership", &cluster.urls[1]]);
    remove(&mut cluster, &ctl, REPLICA);
    check_status(&ctl, &cluster.urls[..REPLICA]);
    let backup = cluster.next_backup();
    ctl.until_done(&["backup", &backup.path]);
    // A job replaces its last backup, also if the members do not write the id of their cluster into it.
    ctl.until_done(&["backup", &backup.path]);
    cluster.restore(backup, today);
    cluster.check();
}

/// The `raftring-ctl` of `operator` operates the servers of `members`. That of `today` restores the backup for those servers.
pub(crate) fn operate_members_with_spread_shards(operator: &Build, members: &Build, today: &Build) {
    let mut cluster = Cluster::start(Spread, &[members; 4]);
    cluster.check();
    let ctl = cluster.ctl(operator);
    let status = check_status(&ctl, &cluster.urls[..4]);
    assert_eq!(status["shards"]["count"], SHARDS);
    assert_eq!(status["shards"]["spread"]["replicas"], 3);
    ctl.until_done(&["suspend-moves", "1h"]);
    wait_until("the suspension shows", || {
        ctl.until_done(&["status"])["shards"]["spread"]["suspended_until"].is_u64()
    });
    ctl.until_done(&["resume-moves"]);

    // No member has all shards, so the command must find each one.
    let restored = cluster.successor();
    let backup = restored.file("backup");
    assert_eq!(ctl.until_done(&["backup", &backup])["shards"], SHARDS);
    remove(&mut cluster, &ctl, 3);
    ctl.until_done(&["wait", "--balanced", "--can-lose-voter", "--timeout=1m"]);
    check_status(&ctl, &cluster.urls[..3]);
    cluster.check();
    drop(cluster);
    restore_with(today, &restored, 0, &backup, &[]);
    check_restored(restored, members);
}

/// Checks the writes, and that the replicas of both releases have equal digests, which include the version of the last write.
#[track_caller]
pub(crate) fn check_all(cluster: &mut Cluster, ctl: &Ctl) {
    cluster.settle();
    cluster.check();
    wait_until("all replicas are compared", || {
        let (code, result) = ctl.run(&["check"]);
        assert_ne!(result["equal"], false, "{result}");
        code == 0
    });
}

/// Repeats `check` of shard 1 until it has compared all replicas and stored its result. Returns the members that differ.
#[track_caller]
pub(crate) fn find_different(ctl: &Ctl) -> Value {
    wait_for("all replicas are compared", || {
        let (code, mut result) = ctl.run(&["check", "1"]);
        (result["complete"] == true && result["checks"][0]["unstored"].is_null()).then(|| {
            assert_eq!(code, if result["equal"] == true { 0 } else { 7 }, "{result}");
            result["checks"][0]["different"].take()
        })
    })
}

/// Lets the replica of shard 1 at member 2 differ, and has `check` mark it.
pub(crate) fn mark_one_replica(cluster: &mut Cluster, ctl: &Ctl) {
    check_status(ctl, &cluster.urls[..3]);
    cluster.ask(2, "corrupt 1 7");
    assert_eq!(find_different(ctl), json!([cluster.urls[2]]));
    wait_for_advice(cluster, ctl);
}

/// Waits until `status` advises to rebuild the replica of [`mark_one_replica`].
pub(crate) fn wait_for_advice(cluster: &Cluster, ctl: &Ctl) {
    let cure = format!("rebuild-replica {} 1", cluster.urls[2]);
    wait_until("the status names the cure", || {
        let (code, status) = ctl.run(&["status"]);
        code == 7 && status["problems"].to_string().contains(&cure)
    });
}

/// Rebuilds the replica of shard 1 at a member, and waits as the command advises.
#[track_caller]
pub(crate) fn rebuild(cluster: &Cluster, ctl: &Ctl, at: usize, flags: &[&str]) {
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

#[track_caller]
pub(crate) fn check_repaired(cluster: &mut Cluster, ctl: &Ctl, noise: &str) {
    check_all(cluster, ctl);
    check_status(ctl, &cluster.urls[..3]);
    assert_eq!([0, 1, 2].map(|at| cluster.ask(at, "noise 1")), [noise; 3]);
}

/// Goal: today's members find the mark in the files of the release, because no member of that release runs and no check is repeated.
pub(crate) fn upgrade_with_a_marked_replica(cluster: &mut Cluster, old: &Build, new: &Build) {
    let old_ctl = cluster.ctl(old);
    mark_one_replica(cluster, &old_ctl);
    // The check leaves the log of the shard, so that no start applies it again.
    cluster.wait_for_snapshots();
    cluster.kill_all();

    cluster.launch_all(new);
    let new_ctl = cluster.ctl(new);
    wait_for_advice(cluster, &new_ctl);
    wait_until("its member relays queries to a replica that is right", || cluster.ask(2, "noise 1") == "0");
    rebuild(cluster, &new_ctl, 2, &[]);
    check_repaired(cluster, &new_ctl, "0");
}
