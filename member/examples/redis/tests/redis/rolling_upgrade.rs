//! A real build of the latest release beside today's: `tests/run.sh upgrades`.

use raftring_testkit::release::{Build, program};
use raftring_testkit::{wait_for, wait_until};

use crate::cluster::PROGRAM;
use crate::mixed::{Kept, Mixed};
use crate::securing::upgrade_and_move_to_a_secret;

/// Goal: no running member of the release can make up for what today's code fails to read, and a member can go back with its directory.
#[test]
#[ignore = "long"]
fn the_trees_and_the_logs_open_whole_and_a_member_is_rolled_back() {
    let Some(old) = Build::released("raftring-redis") else { return };
    let new = Build::todays(PROGRAM);
    let mut mixed = Mixed::start(&old, &[0, 1, 2], 2);
    mixed.check(0, &old);
    let replaced = mixed.rebuild(0, &old);
    // The trees have all earlier writes, and only the logs have these.
    mixed.increment(1);
    let history = wait_for("the history has the rebuild", || {
        Some(mixed.ctl(&old, "events")).filter(|history| history.contains("has called `rebuild"))
    });
    mixed.cluster.kill_all();
    let kept = Kept::read(&mixed.cluster, 0, replaced.clone());

    mixed.cluster.start_program(&new.server, &[0, 1, 2]);
    mixed.check(0, &new);
    wait_until(format!("the history still has:\n{history}"), || {
        let found = mixed.ctl(&new, "events");
        history.lines().all(|event| found.contains(event))
    });

    mixed.cluster.stop(0);
    kept.check(&mixed.cluster);
    assert!(mixed.save(0, &replaced).contains("is saved in"));
    kept.check(&mixed.cluster);
    mixed.launch(0, &old);
    mixed.check(0, &old);
}

#[test]
#[ignore = "long"]
fn a_cluster_on_a_network_is_upgraded_with_the_opt_out_and_moves_to_a_secret() {
    if let Some(released) = program("raftring-redis") {
        upgrade_and_move_to_a_secret(&released);
    }
}
