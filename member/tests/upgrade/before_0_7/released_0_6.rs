//! Real builds of 0.6.0 beside today's. The tests of the Redis example open its trees and its history.

use raftring_testkit::release::V0_6;

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::Spread;
use crate::operations::{
    operate_members_with_spread_shards, operate_members_without_shards, upgrade_with_a_marked_replica,
};
use crate::rolling::{upgrade_and_roll_back_with_shards, upgrade_and_roll_back_without_shards};

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_without_shards(V0_6);
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_with_shards(V0_6, Spread);
}

#[test]
#[ignore = "long"]
fn todays_ctl_operates_members_of_0_6_0() {
    let Some((old, new)) = builds(V0_6) else { return };
    operate_members_with_spread_shards(&new, &old, &new);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_6_0_operates_todays_members() {
    let Some((old, new)) = builds(V0_6) else { return };
    operate_members_without_shards(&old, &new, &new);
    operate_members_with_spread_shards(&old, &new, &new);
}

#[test]
#[ignore = "long"]
fn a_marked_replica_stays_marked_after_the_upgrade_and_is_rebuilt() {
    let Some((old, new)) = builds(V0_6) else { return };
    let mut cluster = Cluster::start(Spread, &[&old; 3]);
    upgrade_with_a_marked_replica(&mut cluster, &old, &new);
}
