//! Silent members, lost disks, and zones.

use std::thread;
use std::time::Duration;

use raftring_member::{Config, MoveObstacle};
use raftring_testkit::eventually;

use super::{ONE_THREAD, SPREAD, THREE_THREADS, homes, is_settled, start, start_with, url, wait_for_even};
use crate::shards::{Cluster, SHARDS, assert_all_have, health, retry, write_to_all};

const REPLACE_AFTER: Duration = Duration::from_millis(2500);
const HOUR: Duration = Duration::from_secs(3600);

/// Lets the time pass after which silent members are replaced.
fn assert_nothing_moves(cluster: &Cluster, members: &[usize]) {
    let healths = || members.iter().map(|at| health(cluster.member(*at)));
    let before = Vec::from_iter(healths());
    thread::sleep(REPLACE_AFTER * 3 / 2);
    for (now, before) in healths().zip(before) {
        assert!(now.local == before.local && now.moving.is_empty() && now.absent.is_empty(), "{now:?}");
    }
}

#[test]
fn a_silent_member_is_replaced_unless_moves_are_suspended_and_gets_a_share_when_it_returns() {
    let mut cluster: Cluster = start_with(4, THREE_THREADS, |_, config| config.replace_after = REPLACE_AFTER);
    retry(|| cluster.member(1).suspend_moves(HOUR));
    let lost = health(cluster.member(0)).local;
    cluster.crash(0).expect("a crash");
    write_to_all(cluster.member(1), "word");
    eventually(|| health(cluster.member(1)).under_replicated == lost);
    assert_nothing_moves(&cluster, &[1, 2, 3]);
    assert!(!cluster.member(1).status().can_lose_voter);

    retry(|| cluster.member(2).suspend_moves(Duration::ZERO));
    wait_for_even(&cluster, 1..4);
    assert_eq!(health(cluster.member(1)).absent, [url(&cluster, 0)]);

    cluster.restart(0).expect("a member");
    assert_all_have(cluster.member(0), "word");
    wait_for_even(&cluster, 0..4);
    assert!(health(cluster.member(1)).absent.is_empty());
    eventually(|| cluster.member(1).status().can_lose_voter);
}

#[test]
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
fn every_shard_serves_without_one_of_three_zones_and_nothing_moves() {
    let mut cluster: Cluster = start_with(6, SPREAD, |at, config| {
        set_zone(config, at / 2);
        config.replace_after = REPLACE_AFTER;
    });
    assert_eq!(health(cluster.member(5)).zone.as_deref(), Some("zone-2"));
    for number in 0..SHARDS {
        assert_eq!(Vec::from_iter(homes(&cluster, 6, number).0.iter().map(|at| at / 2)), [0, 1, 2]);
    }
    cluster.partition(&[0, 1]);
    assert!((0..SHARDS).all(|number| cluster.leader_of(number) >= 2));
    write_to_all(cluster.member(2), "word");
    assert_nothing_moves(&cluster, &[2, 3, 4, 5]);
    eventually(|| health(cluster.member(2)).obstacle == Some(MoveObstacle::ManySilent));

    cluster.heal();
    wait_for_even(&cluster, 0..6);
    assert_all_have(cluster.member(0), "word");
}

#[test]
fn the_only_member_of_a_third_zone_gets_every_shard() {
    let mut cluster: Cluster = start_with(4, SPREAD, |at, config| set_zone(config, at / 2));
    cluster.add(|config| set_zone(config, 2)).expect("a member");
    let members = Vec::from_iter((0..5).map(|at| cluster.member(at)));
    let is_in_each_zone = |number| homes(&cluster, 5, number).0.iter().map(|at| at / 2).eq(0..3);
    eventually(|| (0..SHARDS).all(is_in_each_zone) && is_settled(&members));
}
