//! A real build of 0.7.0 beside today's: `tests/run.sh upgrades`. Change this test only by adding.

use raftring_testkit::release::V0_7;
use raftring_testkit::{wait_for, wait_until};

use crate::mixed::{Kept, Mixed, builds};

#[test]
#[ignore = "long"]
fn the_trees_and_the_history_open_whole_and_a_member_is_rolled_back() {
    upgrade_all_and_roll_one_back(V0_7);
}

/// Goal: no running member of the release can make up for what today's code fails to read, and a member can go back with its directory.
pub(crate) fn upgrade_all_and_roll_one_back(commit: &str) {
    let Some((old, new)) = builds(commit) else { return };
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
