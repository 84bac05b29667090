//! Real builds of 0.2.0 and 0.3.0 beside today's.

use std::thread;
use std::time::Duration;

use raftring_testkit::release::{V0_2, V0_3};
use raftring_testkit::wait_until;

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::WithoutShards;
use crate::rolling::{follow_the_other_release, use_the_calls_of_0_3_0};

#[test]
#[ignore = "long"]
fn members_of_03b039b_are_replaced_one_by_one_under_writes() {
    let Some((old, new)) = builds(V0_2) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&old; 3]);
    cluster.wait_for_snapshots();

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
    cluster.wait_for_snapshots();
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

#[test]
#[ignore = "long"]
fn before_the_switch_members_are_rolled_back_with_empty_directories() {
    let Some((old, new)) = builds(V0_2) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&old; 3]);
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
fn members_of_0_3_0_are_replaced_one_by_one_under_writes() {
    let Some((old, new)) = builds(V0_3) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&old; 3]);
    cluster.check();
    wait_until("the cluster packs writes", || (0..3).all(|at| cluster.protocol(at) == 2));
    cluster.wait_for_snapshots();

    cluster.stop(0);
    cluster.launch(0, &new);
    cluster.check();
    follow_the_other_release(&mut cluster, 0, &new);
    let of_new = use_the_calls_of_0_3_0(&mut cluster, 0, &new, &old);

    cluster.kill(1);
    cluster.launch(1, &new);
    cluster.check();
    follow_the_other_release(&mut cluster, 2, &old);
    let of_old = use_the_calls_of_0_3_0(&mut cluster, 2, &old, &new);

    cluster.stop(2);
    cluster.launch(2, &new);
    cluster.check();
    for backup in [of_old, of_new] {
        cluster.restore(backup, &new);
        cluster.check();
    }
}

#[test]
#[ignore = "long"]
fn a_removal_that_0_3_0_has_left_pending_is_shown_and_cancelled() {
    let Some((old, new)) = builds(V0_3) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&old; 3]);
    cluster.check();
    let [healthy, dead] = [1, 2].map(|at| cluster.urls[at].clone());
    cluster.kill(2);
    // That release counts on a member until it has been silent for an election timeout.
    cluster.wait_for_writes(10);
    thread::sleep(Duration::from_secs(3));
    cluster.wait_for_snapshots();
    wait_until("the loss shows", || cluster.ask(0, "can_lose_voter") == "false");
    assert!(cluster.ask(0, &format!("remove_once {healthy}")).contains("unknown"));

    cluster.stop(0);
    cluster.launch(0, &new);
    wait_until("the removal shows", || cluster.ask(0, "leaving") == healthy);
    wait_until("the old member is named", || {
        cluster.ask(0, &format!("cancel {healthy}")).contains(&format!("{healthy} runs an earlier release"))
    });

    cluster.stop(1);
    cluster.launch(1, &new);
    wait_until("the pending removal is named", || {
        cluster
            .ask(0, &format!("remove_once {dead}"))
            .contains(&format!("the removal of {healthy} is pending"))
    });
    wait_until("it is cancelled", || cluster.ask(0, &format!("cancel {healthy}")) == "done");
    cluster.launch(2, &new);
    cluster.check();
    assert_eq!([0, 1, 2].map(|at| cluster.ask(at, "leaving")), ["", "", ""]);
}

#[test]
#[ignore = "long"]
fn a_move_waits_until_no_member_of_0_3_0_runs_and_then_shuts_that_release_out() {
    let Some((old, new)) = builds(V0_3) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&new, &old, &new]);
    cluster.check();
    let (order, outdated) =
        (format!("move {0} {0}", cluster.urls[2]), format!("{} runs an earlier release", cluster.urls[1]));
    for leader in [0, 1] {
        cluster.transfer(0, leader);
        wait_until("the old member is named", || cluster.ask(2, &order).contains(&outdated));
        cluster.check();
    }
    cluster.stop(1);
    cluster.launch(1, &new);
    assert_eq!(cluster.protocol(2), 2);
    wait_until("the member moves", || cluster.ask(2, &order) == "done");
    assert_eq!(cluster.protocol(2), 3);
    cluster.check();
    cluster.stop(1);
    assert!(cluster.failure(1, &old).contains("has a format that this release does not know: upgrade"));
    cluster.launch(1, &new);
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_are_rolled_back_to_0_3_0_with_their_directories_and_join_a_restored_cluster() {
    let Some((old, new)) = builds(V0_3) else { return };
    let mut cluster = Cluster::start(WithoutShards, &[&new; 3]);
    cluster.wait_for_snapshots();
    for build in [&old, &new] {
        for at in 0..3 {
            cluster.kill(at);
            cluster.launch(at, build);
            cluster.check();
        }
    }
    let backup = cluster.backup(0);
    cluster.restore(backup, &new);
    cluster.check();
    cluster.lose_disk(1);
    cluster.launch(1, &old);
    cluster.check();
    cluster.transfer(0, 1);
    cluster.check();
}
