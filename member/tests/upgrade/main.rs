//! Members of an earlier release and today's in one cluster, under writes at every member: `tests/run.sh upgrades`.

mod before_0_4;
mod cluster;
mod ctl;
mod process;
mod released_0_4;
mod released_0_5;
mod sharded_cluster;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, thread};

use raftring_testkit::{Need, example, skip, wait_until};

use cluster::{Backup, Cluster, REPLICA};

/// The commits of 0.4.0 and 0.5.0.
const RELEASES: [&str; 2] = [released_0_4::COMMIT, released_0_5::COMMIT];

/// Writes at each of two members, after which their logs have been compacted several times.
const WRITES_BEYOND_LOG: usize = 100;

/// The server built against a release, and against today's crate.
fn programs(commit: &str) -> Option<(PathBuf, PathBuf)> {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let old = programs.map(|programs| programs.join(format!("released_member_{commit}")));
    let Some(old) = old.filter(|old| old.exists()) else {
        skip(
            Need::Release,
            format!("no program of {commit}; `tests/run.sh upgrades old_upgrades` builds it"),
        );
        return None;
    };
    Some((old, example(if commit == released_0_5::COMMIT { "released_server" } else { "upgrade_server" })))
}

/// The programs of one release.
struct Build {
    server: PathBuf,
    ctl: PathBuf,
}

/// The build of a release that has `raftring-ctl`, and today's.
fn builds(commit: &str) -> Option<(Build, Build)> {
    let (old, new) = programs(commit)?;
    let old_ctl = old.with_file_name(format!("released_ctl_{commit}"));
    let new_ctl = new.ancestors().nth(2).expect("cargo's directory").join("raftring-ctl");
    Some((Build { server: old, ctl: old_ctl }, Build { server: new, ctl: new_ctl }))
}

/// Member `at` is the only one of its release, so while it is down a member of the other release leads. That leader then
/// sends it a snapshot, serves its writes and reads, and lets it join again after the loss of its disk.
fn follow_the_other_release(cluster: &mut Cluster, at: usize, program: &Path) {
    let other = (at + 1) % 3;
    cluster.stop(at);
    let length = cluster.length(other);
    // The leader keeps its log for a member that has been silent for less than an election timeout.
    thread::sleep(Duration::from_secs(1));
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    assert_ne!(cluster.leader(other), Some(at));
    cluster.launch(at, program);
    wait_until("it restores a snapshot of the leader", || cluster.restored(at) > length);
    cluster.check();

    cluster.lose_disk(at);
    cluster.launch(at, program);
    cluster.check();
}

/// Member `at` is the only voter of its release, `own`. It uses what 0.3.0 has added, under a leader of each release.
fn use_the_calls_of_0_3_0(cluster: &mut Cluster, at: usize, own: &Path, other: &Path) -> Backup {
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

/// Goal: no running member of the release can make up for what today's code fails to read from its data directory.
fn kill_all_members_and_start_todays(commit: &str) {
    let Some((old, new)) = programs(commit) else { return };
    let mut cluster = Cluster::start([&old, &old, &old]);
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.launch(at, &new));
    cluster.check();
}

fn bootstrap_with_todays_members(commit: &str) {
    let Some((old, new)) = programs(commit) else { return };
    Cluster::start([&old, &new, &new]).check();
    Cluster::start([&new, &old, &old]).check();
}

#[test]
#[ignore = "long"]
fn all_members_of_a_release_are_killed_and_start_as_todays() {
    RELEASES.into_iter().for_each(kill_all_members_and_start_todays);
}

#[test]
#[ignore = "long"]
fn members_of_a_release_and_todays_bootstrap_a_cluster() {
    RELEASES.into_iter().for_each(bootstrap_with_todays_members);
}
