//! A shard that has lost its majority.

use std::time::Duration;

use raftring_member::{Error, INDEX_GAP_MIN, Layout, Refusal};
use raftring_testkit::eventually;

use super::{ONE_THREAD, homes, start, start_with, url, wait_for_even};
use crate::shards::{Cluster, SHARDS, assert_all_have, health, query, retry, shard, write_to, write_to_all};

#[test]
#[ignore = "long"]
fn lost_shards_go_on_from_their_last_replica_while_the_others_serve() {
    let mut cluster = start(5, ONE_THREAD);
    let all = Vec::from_iter((0..SHARDS).map(|number| homes(&cluster, 5, number).0));
    let dead = &all[0][..2];
    let alive = Vec::from_iter((0..5).filter(|at| !dead.contains(at)));
    let (lost, whole): (Vec<_>, Vec<_>) =
        (0..SHARDS).partition(|it| dead.iter().all(|at| all[usize::from(*it)].contains(at)));
    let member = cluster.member(homes(&cluster, 5, 0).1[0]).clone();
    let [first, second] = [(); 2].map(|()| retry(|| member.new_client()));
    write_to(member.all().collect(), first, "before");
    alive.iter().for_each(|at| assert_all_have(cluster.member(*at), "before"));
    assert_eq!(shard(&member, 0).recover().wait(), Err(Refusal::NotLost.into()));

    dead.iter().for_each(|at| cluster.wipe(*at).expect("an empty directory"));
    eventually(|| health(&member).leaderless == lost);
    write_to(whole.iter().map(|number| shard(&member, *number)).collect(), second, "after");
    // The root group is checked first, and may still be electing.
    let refusal = || member.remove(&url(&cluster, dead[0])).wait().expect_err("shard 0 cannot drop it");
    eventually(|| refusal() == Refusal::NoMajorityInShard(0).into());
    for number in lost {
        let survivor = *all[usize::from(number)].iter().find(|at| alive.contains(at)).expect("a replica");
        let recovered = retry(|| shard(&member, number).recover());
        assert_eq!(recovered.url, url(&cluster, survivor));
        assert_eq!(shard(&member, number).write_once(first, 1, "again").wait(), Err(Error::AppliedBefore));
        write_to(vec![shard(&member, number)], second, "after");
        eventually(|| shard(cluster.member(survivor), number).status().applied >= INDEX_GAP_MIN);
    }
    dead.iter().for_each(|at| retry(|| member.remove(&url(&cluster, *at))));
    wait_for_even(&cluster, alive.clone());
    alive.iter().for_each(|at| assert_all_have(cluster.member(*at), "before after"));
}

#[test]
#[ignore = "long"]
fn the_longest_log_of_two_survivors_goes_on() {
    let mut cluster = start(7, Layout::spread(1, 5).with_raft_threads(3));
    let (homes, others) = homes(&cluster, 7, 0);
    let [stale, best] = [homes[4], homes[2]];
    let far = shard(cluster.member(others[0]), 0);
    cluster.crash(stale).expect("a crash");
    write_to_all(cluster.member(best), "word");
    homes.iter().filter(|at| **at != best).for_each(|at| _ = cluster.crash(*at).expect("a crash"));
    // A leader would send the word to the stale replica.
    eventually(|| shard(cluster.member(best), 0).status().leader.is_none());
    cluster.restart(stale).expect("a member");

    assert_eq!(retry(|| far.recover()).url, url(&cluster, best));
    assert_eq!(query(&far, ""), "word");
    assert_all_have(cluster.member(stale), "word");
}

#[test]
#[ignore = "long"]
fn a_shard_without_a_survivor_is_not_recovered_and_returns_with_its_members() {
    let mut cluster: Cluster =
        start_with(7, Layout::spread(1, 3), |_, config| config.timeout = Duration::from_secs(1));
    let (homes, others) = homes(&cluster, 7, 0);
    let member = cluster.member(others[0]).clone();
    write_to_all(&member, "word");
    homes.iter().for_each(|at| _ = cluster.crash(*at).expect("a crash"));
    eventually(|| {
        shard(&member, 0).recover().wait().expect_err("no replica runs") == Refusal::NoSurvivor.into()
    });

    homes.iter().for_each(|at| cluster.restart(*at).expect("a member"));
    assert_all_have(&member, "word");
}
