//! Upgrades and rollbacks, for any release that has their features.

use std::thread;
use std::time::Duration;

use raftring_testkit::release::Build;
use raftring_testkit::wait_until;

use crate::builds;
use crate::cluster::Kind::{self, Spread, WithoutShards};
use crate::cluster::{Backup, Cluster, REPLICA};

/// Starts three members, or four with spread shards so that each relays calls. Returns when they have snapshots.
pub(crate) fn start(kind: Kind, build: &Build) -> Cluster {
    let members = if kind == Spread { 4 } else { 3 };
    let mut cluster = Cluster::start(kind, &vec![build; members]);
    cluster.wait_for_snapshots();
    cluster
}

/// Member `at` is the only one of its release, so while it is down a member of the other release leads. That leader then
/// sends it a snapshot, serves its writes and reads, and lets it join again after the loss of its disk.
pub(crate) fn follow_the_other_release(cluster: &mut Cluster, at: usize, build: &Build) {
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

/// Member `at` is the only voter of its release, `own`. It uses what 0.3.0 has added, under a leader of each release.
pub(crate) fn use_the_calls_of_0_3_0(cluster: &mut Cluster, at: usize, own: &Build, other: &Build) -> Backup {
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
    cluster.backup(at)
}

pub(crate) fn upgrade_and_roll_back_without_shards(commit: &str) {
    let Some((old, new)) = builds(commit) else { return };
    let mut cluster = start(WithoutShards, &old);
    wait_until("the cluster packs writes", || (0..3).all(|at| cluster.protocol(at) == 2));
    let backup = cluster.backup(0);
    for (build, other) in [(&new, &old), (&old, &new)] {
        cluster.restart(0, build);
        cluster.check();
        follow_the_other_release(&mut cluster, 0, build);
        use_the_calls_of_0_3_0(&mut cluster, 0, build, other);
        for at in 1..3 {
            cluster.kill(at);
            cluster.launch(at, build);
            cluster.check();
        }
    }
    cluster.restore(backup, &new);
    cluster.check();
}

pub(crate) fn upgrade_and_roll_back_with_shards(commit: &str, kind: Kind) {
    let Some((old, new)) = builds(commit) else { return };
    let mut cluster = start(kind, &old);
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
