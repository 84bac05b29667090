//! A real build of 0.9.0, which has postcard 1, beside today's: `tests/run.sh upgrades_from_0_9`.

use raftring_testkit::release::{V0_9, program};

use crate::released_0_7::upgrade_all_and_roll_one_back;
use crate::securing::upgrade_and_move_to_a_secret;

#[test]
#[ignore = "long"]
fn the_trees_and_the_logs_open_whole_and_a_member_is_rolled_back() {
    upgrade_all_and_roll_one_back(V0_9);
}

#[test]
#[ignore = "long"]
fn a_cluster_on_a_network_is_upgraded_with_the_opt_out_and_moves_to_a_secret() {
    if let Some(released) = program("redis", V0_9) {
        upgrade_and_move_to_a_secret(&released);
    }
}
