//! Lost disks, dead members and zones. The simulator has the rules for silent members.

use std::time::Duration;

use raftring_member::Config;
use raftring_testkit::eventually;

use super::{ONE_THREAD, SPREAD, homes, is_settled, start, start_with, url, wait_for_even};
use crate::shards::{Cluster, SHARDS, assert_all_have, retry, write_to_all};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
#[ignore = "long"]
fn a_lost_disk_is_repaired_and_a_dead_member_is_removed_during_a_suspension() {
    let mut cluster = start(4, ONE_THREAD);
    write_to_all(cluster.member(0), "word");
    cluster.wipe(0).expect("an empty directory");
    cluster.restart(0).expect("a member");
    wait_for_even(&cluster, 0..4);

    retry(|| cluster.member(0).suspend_moves(HOUR));
    cluster.crash(1).expect("a crash");
    retry(|| cluster.member(0).remove(&url(&cluster, 1)));
    wait_for_even(&cluster, [0, 2, 3]);
    assert_all_have(cluster.member(0), "word");
}

fn set_zone(config: &mut Config, zone: usize) {
    config.zone = Some(format!("zone-{zone}"));
}

#[test]
#[ignore = "long"]
fn the_only_member_of_a_third_zone_gets_every_shard() {
    let mut cluster: Cluster = start_with(4, SPREAD, |at, config| set_zone(config, at / 2));
    cluster.add(|config| set_zone(config, 2)).expect("a member");
    let members = Vec::from_iter((0..5).map(|at| cluster.member(at)));
    let is_in_each_zone = |number| homes(&cluster, 5, number).0.iter().map(|at| at / 2).eq(0..3);
    eventually(|| (0..SHARDS).all(is_in_each_zone) && is_settled(&members));
}
