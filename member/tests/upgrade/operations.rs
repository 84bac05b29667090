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

/// Lets the `raftring-ctl` of a build restore a backup at member 0.
#[track_caller]
fn restore_with(build: &Build, cluster: &Cluster, backup: &str) {
    let directory = cluster.file("0");
    let urls = cluster.urls[..cluster.initial].join(",");
    let arguments = ["restore", "--name=upgrade", backup, &directory, &cluster.urls[0], &urls];
    let (code, result) = cluster.ctl(build).run(&arguments);
    assert_eq!(code, 0, "{result}");
}

/// Starts the members of a restored cluster, and checks that they have all writes of the backup.
fn check_restored(mut cluster: Cluster, build: &Build) {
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
    // A job replaces its last backup.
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
    restore_with(today, &restored, &backup);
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
fn find_different(ctl: &Ctl) -> Value {
    wait_for("all replicas are compared", || {
        let (code, mut result) = ctl.run(&["check", "1"]);
        (result["complete"] == true && result["checks"][0]["unstored"].is_null()).then(|| {
            assert_eq!(code, if result["equal"] == true { 0 } else { 7 }, "{result}");
            result["checks"][0]["different"].take()
        })
    })
}

/// Lets the replica of shard 1 at member 2 differ, has `check` mark it, and rebuilds it as `status` advises.
pub(crate) fn repair_one_replica(cluster: &mut Cluster, ctl: &Ctl) {
    let url = cluster.urls[2].clone();
    check_status(ctl, &cluster.urls[..3]);
    cluster.ask(2, "corrupt 1 7");
    assert_eq!(find_different(ctl), json!([url]));
    wait_until("the status names the cure", || {
        let (code, status) = ctl.run(&["status"]);
        code == 7 && status["problems"].to_string().contains(&format!("rebuild-replica {url} 1"))
    });

    assert_eq!(ctl.until_done(&["rebuild-replica", &url, "1"])["rebuilding"], json!([1]));
    wait_until("the replica is given up", || {
        let mut entries = fs::read_dir(cluster.directory(2)).expect("a directory").flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with("replaced-shard-1-"))
    });
    ctl.until_done(&["wait", "--can-lose-voter", "--timeout=1m"]);
    check_all(cluster, ctl);
    check_status(ctl, &cluster.urls[..3]);
    assert_eq!([0, 1, 2].map(|at| cluster.ask(at, "noise 1")), ["0"; 3]);
}
