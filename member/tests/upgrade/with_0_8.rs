//! Real builds of 0.8.0 beside today's: `tests/run.sh old_upgrades`.

use raftring_testkit::release::V0_8;

use crate::builds;
use crate::cluster::Kind::Spread;
use crate::operations::{operate_members_with_spread_shards, operate_members_without_shards};
use crate::rolling::{upgrade_and_roll_back_with_shards, upgrade_and_roll_back_without_shards};

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_without_shards(V0_8);
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_with_shards(V0_8, Spread);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_each_release_operates_the_members_of_the_other() {
    let Some((old, new)) = builds(V0_8) else { return };
    operate_members_with_spread_shards(&new, &old, &new);
    operate_members_without_shards(&old, &new, &new);
    operate_members_with_spread_shards(&old, &new, &new);
}
