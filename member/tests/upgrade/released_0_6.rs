//! Real builds of 0.6.0 beside today's. The tests of the Redis example open its trees and its history.

use raftring_testkit::release::V0_6;
use raftring_testkit::wait_until;

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::Spread;
use crate::operations::{
    check_repaired, mark_one_replica, operate_members_with_spread_shards, operate_members_without_shards,
    rebuild, wait_for_advice,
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

/// Goal: today's members find the mark in the files of 0.6.0, because no member of that release runs and no check is repeated.
#[test]
#[ignore = "long"]
fn a_marked_replica_stays_marked_after_the_upgrade_and_is_rebuilt() {
    let Some((old, new)) = builds(V0_6) else { return };
    let mut cluster = Cluster::start(Spread, &[&old; 3]);
    let old_ctl = cluster.ctl(&old);
    mark_one_replica(&mut cluster, &old_ctl);
    // The check leaves the log of the shard, so that no start applies it again.
    cluster.wait_for_snapshots();
    cluster.kill_all();

    cluster.launch_all(&new);
    let new_ctl = cluster.ctl(&new);
    wait_for_advice(&cluster, &new_ctl);
    wait_until("its member relays queries to a replica that is right", || cluster.ask(2, "noise 1") == "0");
    rebuild(&cluster, &new_ctl, 2, &[]);
    check_repaired(&mut cluster, &new_ctl, "0");
}
