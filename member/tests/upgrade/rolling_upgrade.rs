//! Upgrades and rollbacks, and what an operator does in a cluster of both releases.

use std::thread;
use std::time::Duration;

use raftring_testkit::release::Build;
use raftring_testkit::{example, wait_until};

use crate::cluster::Kind::{self, Everywhere, Spread, WithoutShards};
use crate::cluster::{Cluster, REPLICA, SHARDS};
use crate::operations::{
    check_all, operate_members_with_spread_shards, operate_members_without_shards, repair_one_replica,
};

/// The build of the release, and today's build of the same server.
fn builds() -> Option<(Build, Build)> {
    Some((Build::released("examples/upgrade_member")?, Build::todays(example("upgrade_server"))))
}

/// Starts three members, or four with spread shards so that each relays calls. Returns when they have snapshots.
fn start(kind: Kind, build: &Build) -> Cluster {
    let members = if kind == Spread { 4 } else { 3 };
    let mut cluster = Cluster::start(kind, &vec![build; members]);
    cluster.wait_for_snapshots();
    cluster
}

/// Member `at` is the only one of its release, so while it is down a member of the other release leads. That leader then
/// sends it a snapshot, serves its writes and reads, and lets it join again after the loss of its disk.
fn follow_the_other_release(cluster: &mut Cluster, at: usize, build: &Build) {
    let other = (at + 1) % 3;
    cluster.stop(at);
    let length = cluster.ask(other, "read").split_whitespace().count();
    // The leader keeps its log for a member that has been silent for less than an election timeout.
    thread::sleep(Duration::from_secs(1));
    cluster.wait_for_snapshots();
    assert_ne!(cluster.ask(other, "leader"), cluster.urls[at]);
    cluster.launch(at, build);
    wait_until("it restores a snapshot of the leader", || cluster.restored(at) > length);
    cluster.check();

    cluster.lose_disk(at);
    cluster.launch(at, build);
    cluster.check();
}

/// Member `at` is the only voter of its release, `own`. It transfers leadership, removes members and takes a backup, under a
/// leader of each release.
fn change_the_membership(cluster: &mut Cluster, at: usize, own: &Build, other: &Build) {
    cluster.transfer(at, 1);
    cluster.launch(REPLICA, own);
    for leader in [1, at] {
        // A follower forwards this only if the heartbeats have the flag for it.
        cluster.transfer(at, leader);
        cluster.check();
        for voter in 0..REPLICA {
            wait_until("all voters are healthy", || cluster.ask(voter, "can_lose_voter") == "true");
            assert_eq!(cluster.ask(voter, "replicas"), cluster.urls[REPLICA]);
        }
    }
    cluster.remove(at, 1);
    cluster.launch(1, other);
    cluster.check();
    cluster.transfer(1, 1);
    cluster.remove(at, REPLICA);
    assert_eq!(cluster.protocol(at), 2);
    cluster.backup(at);
}

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    let Some((old, new)) = builds() else { return };
    let mut cluster = start(WithoutShards, &old);
    wait_until("the cluster packs writes", || (0..3).all(|at| cluster.protocol(at) == 2));
    let backup = cluster.backup(0);
    for (build, other) in [(&new, &old), (&old, &new)] {
        cluster.restart(0, build);
        cluster.check();
        follow_the_other_release(&mut cluster, 0, build);
        change_the_membership(&mut cluster, 0, build, other);
        for at in 1..3 {
            cluster.kill(at);
            cluster.launch(at, build);
            cluster.check();
        }
    }
    cluster.restore(backup, &new);
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    let Some((old, new)) = builds() else { return };
    let mut cluster = start(Spread, &old);
    for build in [&new, &old] {
        for at in 0..cluster.initial {
            cluster.restart(at, build);
            cluster.settle();
            cluster.check();
            if at == 0 {
                // This member is the only one of its release, so the other release admits it and sends it all snapshots.
                cluster.lose_disk(at);
                cluster.launch(at, build);
                cluster.settle();
                cluster.check();
            }
        }
        cluster.wait_for_snapshots();
    }
    cluster.check();
}

#[test]
#[ignore = "long"]
fn todays_ctl_operates_members_of_the_release() {
    let Some((old, new)) = builds() else { return };
    operate_members_with_spread_shards(&new, &old, &new);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_the_release_operates_todays_members() {
    let Some((old, new)) = builds() else { return };
    operate_members_without_shards(&old, &new, &new);
    operate_members_with_spread_shards(&old, &new, &new);
}

/// Goal: a follower of either release forwards a URL change, which it does only if the heartbeats have the flag for it.
#[test]
#[ignore = "long"]
fn a_url_is_changed_under_a_leader_of_the_other_release() {
    let Some((old, new)) = builds() else { return };
    for (leader, follower) in [(&new, &old), (&old, &new)] {
        let mut cluster = Cluster::start(WithoutShards, &[leader, leader, follower]);
        cluster.check();
        cluster.transfer(0, 0);
        // A change to the same URL needs no restart.
        let command = format!("move {0} {0}", cluster.urls[2]);
        assert_eq!(cluster.ask(2, &command), "done");
        assert_eq!(cluster.protocol(2), 3);
        cluster.check();
    }
}

/// Goal: a member of the release takes today's members for recent enough to hold a version and to rebuild a replica. Both releases
/// then switch the version at the same write.
#[test]
#[ignore = "long"]
fn members_of_both_releases_repair_a_replica_and_switch_the_version_of_the_application() {
    let Some((old, new)) = builds() else { return };
    let members = [&old, &new, &new];
    let mut cluster = Cluster::start(Everywhere, &members);
    let old_ctl = cluster.ctl(&old);
    let new_ctl = cluster.ctl(&new);
    assert_eq!(old_ctl.until_done(&["hold-version"])["app_version"], 1);
    repair_one_replica(&mut cluster, &old_ctl);

    cluster.app_version = 2;
    for (at, build) in members.into_iter().enumerate() {
        cluster.restart(at, build);
        cluster.settle();
    }
    cluster.check();
    assert_eq!(versions(&mut cluster), ["1"; SHARDS]);
    new_ctl.until_done(&["release-version"]);
    wait_until("each shard switches", || versions(&mut cluster) == ["2"; SHARDS]);
    check_all(&mut cluster, &new_ctl);
}

/// The version of the application at the last write of each shard.
fn versions(cluster: &mut Cluster) -> Vec<String> {
    (0..SHARDS).map(|shard| cluster.ask(0, &format!("version {shard}"))).collect()
}
