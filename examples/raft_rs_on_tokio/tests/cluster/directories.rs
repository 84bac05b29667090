//! What a start does with a data directory that is missing, unfinished, or another member's.

use std::fs;
use std::process::Command;

use raftring_testkit::{Need, assert_private, skip, wait_until};

use crate::cluster::{Cluster, NAME, SERVER};

#[test]
fn only_the_separate_command_creates_a_cluster_and_only_once() {
    let mut cluster = Cluster::new();
    cluster.assert_refused(cluster.command(SERVER, NAME, 1), 1, "has no cluster");
    assert!(!cluster.0.directory(1).exists());

    assert!(cluster.create().status.success());
    cluster.start(1);
    cluster.client(1).until_done("PUT /keys/colour", b"blue");
    assert_eq!(assert_private(cluster.0.directory(1)), 1);
    cluster.0.stop(1);
    assert!(String::from_utf8_lossy(&cluster.create().stderr).contains("has a cluster"));
    cluster.start(1);
    assert_eq!(cluster.client(1).until_done("GET /keys/colour", b""), "blue");

    // A volume that is not mounted leaves an empty directory.
    cluster.0.lose_disk(1);
    fs::create_dir(cluster.0.directory(1)).expect("it was removed");
    cluster.assert_refused(cluster.command(SERVER, NAME, 1), 1, "has no cluster");
    assert_eq!(fs::read_dir(cluster.0.directory(1)).expect("it exists").count(), 0);
}

#[test]
fn the_directory_of_another_cluster_or_member_is_refused() {
    let mut cluster = Cluster::with_voters(2);
    cluster.0.kill_all();
    for id in [1, 2] {
        cluster.assert_refused(cluster.command(SERVER, "other", id), id, r#"belongs to the cluster "test""#);
    }
    fs::rename(cluster.0.directory(2), cluster.0.directory(3)).expect("it exists");
    cluster.assert_refused(cluster.command(SERVER, NAME, 3), 3, "belongs to member 2");
}

#[test]
fn a_kill_at_any_write_of_the_creation_does_no_harm() {
    if !Command::new("strace").args(["-o", "/dev/null", "true"]).status().is_ok_and(|it| it.success()) {
        return skip(Need::Strace, "strace cannot trace a program here");
    }
    for call in ["ftruncate", "fdatasync", "fsync"] {
        for nth in 1.. {
            let mut cluster = Cluster::new();
            let create = cluster.command(SERVER, NAME, 1);
            let mut strace = Command::new("strace");
            strace.args(["-f", "-o", "/dev/null", "-e", &format!("inject={call}:signal=KILL:when={nth}")]);
            strace.arg(SERVER).args(create.get_args()).arg("--create");
            if strace.status().expect("it starts").success() {
                assert!(nth > 1, "the creation makes no call of {call}");
                break;
            }
            let again = cluster.create();
            let message = String::from_utf8_lossy(&again.stderr);
            assert!(again.status.success() || message.contains("has a cluster"), "{call} {nth}: {message}");
            cluster.start(1);
            assert_eq!(cluster.client(1).status("voters"), "[1]", "{call} {nth}");
        }
    }
}

#[test]
fn a_member_refuses_another_url_and_a_seed_adds_no_member_of_another_cluster() {
    let mut cluster = Cluster::with_voters(2);
    let mut stranger = cluster.command(SERVER, "other", 3);
    stranger.args(["--join", &cluster.0.url(1)]);
    cluster.assert_refused(stranger, 3, r#"is in the cluster "test""#);
    cluster.client(1).until_done("PUT /keys/colour", b"blue");
    assert_eq!(cluster.client(1).status("learners"), "[]");

    cluster.0.stop(2);
    let mut moved = Command::new(SERVER);
    moved.args(["--cluster", NAME, "--id", "2", "--url", &cluster.0.url(9), "--directory"]);
    moved.arg(cluster.0.directory(2));
    cluster.assert_refused(moved, 2, &format!("dial member 2 at {}", cluster.0.url(2)));
}

#[test]
fn a_cluster_that_is_created_again_does_not_merge_with_the_first_one() {
    let mut cluster = Cluster::with_voters(3);
    cluster.client(1).until_done("PUT /keys/colour", b"blue");
    cluster.0.lose_disk(1);
    assert!(cluster.create().status.success());
    cluster.start(1);
    wait_until("member 2 has met the other cluster", || cluster.count_lines(2, "cluster ID mismatch") > 0);
    cluster.client(1).until_done("PUT /keys/colour", b"green");
    assert_eq!(cluster.client(2).until_done("GET /keys/colour", b""), "blue");
    assert_eq!(cluster.client(1).status("voters"), "[1]");
}
