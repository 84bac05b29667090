//! Members that join, stop and are removed.

use std::{fs, thread};

use raftring_testkit::{DASHBOARD, wait_until};

use crate::cluster::{Cluster, NAME, SERVER};

/// The metrics that the queries of each panel in the row of engines name.
fn metrics_of_engine_panels() -> impl Iterator<Item = Vec<&'static str>> {
    let (_, row) = DASHBOARD.split_once(r#""title": "Engines""#).expect("the row");
    let row = row.split(r#""type": "row""#).next().expect("a text");
    row.split(r#""targets""#).skip(1).map(|panel| {
        let words = panel.split(|it: char| !it.is_alphanumeric() && it != '_');
        words.filter(|word| word.starts_with("raftring_") || word.starts_with("etcd_")).collect()
    })
}

#[test]
fn a_member_joins_a_compacted_log_restarts_and_is_removed() {
    let mut cluster = Cluster::with_voters(2);
    cluster.client(2).until_done("PUT /keys/colour", b"blue");
    cluster.under_writes(1, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(3);
        cluster.wait_for_voters(3);
    });
    assert_eq!(cluster.client(3).until_done("GET /keys/colour", b""), "blue");

    let metrics = [1, 2, 3].map(|id| cluster.client(id).until_done("GET /metrics", b"")).concat();
    assert!(metrics_of_engine_panels().count() >= 6);
    for names in metrics_of_engine_panels() {
        let has_series = |name: &&str| metrics.lines().any(|line| line.starts_with(name));
        assert!(names.iter().any(has_series), "no series of {names:?}");
    }

    cluster.under_writes(2, |cluster| {
        cluster.0.kill(1);
        cluster.client(2).until_done("PUT /keys/colour", b"green");
        cluster.start(1);
    });
    cluster.0.kill_all();
    [1, 2, 3].into_iter().for_each(|id| cluster.start(id));
    assert_eq!(cluster.client(1).until_done("GET /keys/colour", b""), "green");

    cluster.0.lose_disk(3);
    cluster.assert_refused(cluster.command(SERVER, NAME, 3), 3, "has no cluster");
    let mut join = cluster.command(SERVER, NAME, 3);
    join.args(["--join", &cluster.0.url(1)]);
    cluster.assert_refused(join, 3, "join with a new ID");
    assert_eq!(cluster.client(1).outcome("DELETE /members/3"), 200);
    assert_eq!(cluster.client(1).status("voters"), "[1, 2]");
}

#[test]
fn a_member_that_has_caught_up_over_two_joins_restarts_with_all_voters() {
    let mut cluster = Cluster::with_voters(3);
    cluster.0.kill(3);
    for id in [4, 5] {
        cluster.start(id);
        cluster.wait_for_voters(id);
    }
    cluster.start(3);
    wait_until("member 3 has caught up", || cluster.client(3).status("voters") == "[1, 2, 3, 4, 5]");
    cluster.0.kill_all();

    cluster.start(2);
    cluster.start(3);
    assert_eq!(cluster.client(3).status("voters"), "[1, 2, 3, 4, 5]");
}

#[test]
fn each_request_for_a_removal_gets_its_true_outcome() {
    let mut cluster = Cluster::with_voters(5);
    let leader = cluster.leader();
    let asked = leader % 5 + 1;
    let client = cluster.client(asked);
    let removed = Vec::from_iter((1..=5).filter(|id| ![leader, asked].contains(id)));
    thread::scope(|scope| {
        for id in &removed {
            let client = &client;
            scope.spawn(move || {
                assert_eq!(client.outcome(&format!("DELETE /members/{id}")), 200);
                assert!(!client.status("voters").contains(&id.to_string()));
            });
        }
    });
    for id in &removed {
        assert_eq!(cluster.0.wait(*id).code(), Some(0));
    }
    assert_eq!(client.outcome(&format!("DELETE /members/{}", removed[0])), 200);
    assert_eq!(client.outcome("DELETE /members/9"), 404);
    assert_eq!(client.outcome(&format!("DELETE /members/{leader}")), 200);
    assert_eq!(client.outcome(&format!("DELETE /members/{asked}")), 409);

    // The last voter must not need the member that has just left.
    assert_eq!(cluster.0.wait(leader).code(), Some(0));
    cluster.0.kill(asked);
    cluster.start(asked);
    client.until_done("PUT /keys/colour", b"blue");
}

#[test]
fn leaders_that_are_removed_under_writes_exit_cleanly() {
    let mut cluster = Cluster::with_voters(4);
    let writer = cluster.leader() % 4 + 1;
    cluster.under_writes(writer, |cluster| {
        for _ in 0..2 {
            let leader = cluster.leader();
            let remaining = cluster.0.running().into_iter().find(|id| *id != leader).expect("a follower");
            assert_eq!(cluster.client(remaining).outcome(&format!("DELETE /members/{leader}")), 200);
            assert_eq!(cluster.0.wait(leader).code(), Some(0));
        }
    });
}

#[test]
fn a_leader_transfers_its_leadership_at_sigterm() {
    let mut cluster = Cluster::with_voters(3);
    // A transfer gives up after an election timeout, so a slow machine may need several tries.
    wait_until("a later term has begun when the leader exits", || {
        cluster.client(1).until_done("PUT /keys/colour", b"blue");
        let leader = cluster.leader();
        let term = cluster.client(leader).number("term");
        cluster.0.stop(leader);
        let has_moved = cluster.0.running().into_iter().any(|id| cluster.client(id).number("term") > term);
        cluster.start(leader);
        has_moved
    });
}

#[test]
fn a_removal_that_would_leave_no_majority_is_refused() {
    let mut cluster = Cluster::with_voters(3);
    cluster.0.kill(3);
    wait_until("member 1 has noticed it", || cluster.count_lines(1, "peer 3 is inactive") > 0);
    wait_until("the removal is refused", || {
        let (status, text) = cluster.client(1).request("DELETE /members/2", b"").expect("it runs");
        assert_eq!(status, 503);
        text.contains("too few voters are reachable")
    });
    assert_eq!(cluster.client(1).outcome("DELETE /members/3"), 200);
    assert_eq!(cluster.client(1).outcome("DELETE /members/2"), 200);
}

#[test]
fn a_member_that_is_removed_before_its_first_snapshot_exits() {
    let mut cluster = Cluster::with_voters(1);
    // Without this directory the leader cannot build a snapshot.
    fs::remove_dir(cluster.0.directory(1).join("outgoing")).expect("it is empty");
    cluster.start(2);
    assert_eq!(cluster.client(2).status("voters"), "[]");
    assert_eq!(cluster.client(1).outcome("DELETE /members/2"), 200);
    assert_eq!(cluster.0.wait(2).code(), Some(0));
}
