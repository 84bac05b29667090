//! Members of release 03b039b and today's in one cluster, under writes at every member: `tests/run.sh upgrades`.

mod cluster;
#[path = "../../../tests/common/skip.rs"]
mod skip;

use std::env;
use std::path::{Path, PathBuf};

use cluster::{Cluster, wait_until};
use skip::{Need, skip};

/// Writes at each of two members, after which their logs have been compacted several times.
const WRITES_BEYOND_LOG: usize = 100;

/// `server.rs` built against the release, and against today's crate.
fn programs() -> Option<(PathBuf, PathBuf)> {
    let Some(old) = env::var_os("RAFTRING_RELEASED_MEMBER") else {
        skip(Need::Release, "RAFTRING_RELEASED_MEMBER names no program; `tests/run.sh upgrades` builds it");
        return None;
    };
    let test = env::current_exe().expect("a path");
    Some((old.into(), test.ancestors().nth(2).expect("cargo's directory").join("examples/upgrade_server")))
}

/// Member `at` is the only one of its release, so while it is down a member of the other release leads. That leader then
/// sends it a snapshot, serves its writes and reads, and lets it join again after the loss of its disk.
fn follow_the_other_release(cluster: &mut Cluster, at: usize, program: &Path) {
    let other = (at + 1) % 3;
    cluster.stop(at);
    let length = cluster.length(other);
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    assert_ne!(cluster.leader(other), Some(at));
    cluster.launch(at, program);
    wait_until("it restores a snapshot of the leader", || cluster.restored(at) > length);
    cluster.check();

    cluster.lose_disk(at);
    cluster.launch(at, program);
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_of_the_release_are_replaced_one_by_one_under_writes() {
    let Some((old, new)) = programs() else { return };
    let mut cluster = Cluster::start([&old, &old, &old]);
    // Each data directory gets snapshots, and a log after them.
    cluster.wait_for_writes(WRITES_BEYOND_LOG);

    cluster.stop(0);
    cluster.launch(0, &new);
    cluster.check();
    follow_the_other_release(&mut cluster, 0, &new);

    cluster.kill(1);
    cluster.launch(1, &new);
    cluster.check();
    follow_the_other_release(&mut cluster, 2, &old);

    assert_eq!([0, 1, 2].map(|at| cluster.protocol(at)), [1; 3]);

    cluster.stop(2);
    cluster.launch(2, &new);
    cluster.check();
    wait_until("the cluster switches its protocol", || (0..3).all(|at| cluster.protocol(at) == 2));
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    cluster.check();

    cluster.lose_disk(2);
    assert!(
        cluster
            .failure(2, &old)
            .contains("with protocol 2, has a format that this release does not know: upgrade")
    );
    cluster.launch(2, &new);
    cluster.check();
}

/// Goal: no running member of the release can make up for what today's code fails to read from its data directory.
#[test]
#[ignore = "long"]
fn all_members_of_the_release_are_killed_and_start_as_todays() {
    let Some((old, new)) = programs() else { return };
    let mut cluster = Cluster::start([&old, &old, &old]);
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.launch(at, &new));
    cluster.check();
}

#[test]
#[ignore = "long"]
fn before_the_switch_members_are_rolled_back_with_empty_directories() {
    let Some((old, new)) = programs() else { return };
    let mut cluster = Cluster::start([&old, &old, &old]);
    for at in 0..2 {
        cluster.stop(at);
        cluster.launch(at, &new);
        cluster.check();
    }
    cluster.stop(0);
    assert!(cluster.failure(0, &old).contains("member.wal has a format that this release does not know"));
    cluster.launch(0, &new);
    cluster.check();
    for at in 0..2 {
        cluster.lose_disk(at);
        cluster.launch(at, &old);
        cluster.check();
    }
}

#[test]
#[ignore = "long"]
fn members_of_both_releases_bootstrap_a_cluster() {
    let Some((old, new)) = programs() else { return };
    Cluster::start([&old, &new, &new]).check();
    Cluster::start([&new, &old, &old]).check();
}
