//! Members that join, fall behind, lose their disks, move and leave.

use std::thread;

use raftring_member::{Config, Error, Failure, Refusal};
use raftring_testkit::{PATIENCE, eventually};

use super::{
    Cluster, ELECTION_TIMEOUT, LAYOUT, List, ONE_THREAD, SHARDS, THREE_THREADS, assert_all_have, config,
    configure, health, is_healthy, open, retry, start, try_open, wait_for_health, write_to_all,
};
use crate::cluster::{Site, together};

/// Repeats the call while a voter lags or a leader changes.
#[track_caller]
fn remove(cluster: &Cluster, caller: usize, removed: usize) {
    let url = cluster.member(removed).status().url;
    eventually(|| match cluster.member(caller).remove(&url).wait() {
        Err(Error::Refused(
            Refusal::NoMajorityWithout | Refusal::NoMajorityInShard(_) | Refusal::Changing,
        )) => false,
        answer => answer.map(|()| true).expect("a removal"),
    });
}

#[track_caller]
fn assert_is_removed(cluster: &Cluster, at: usize) {
    let end = cluster.member(at).ended().wait_timeout(PATIENCE).ok();
    assert!(matches!(end, Some(Err(Failure::Removed))), "{end:?}");
}

#[test]
#[ignore = "long"]
fn new_members_get_all_shards_and_their_share_of_the_leaders() {
    let mut cluster = start(1, THREE_THREADS);
    write_to_all(cluster.member(0), "one");
    assert_eq!(cluster.add(|config| config.require_allow = true).expect("a member"), 1);
    write_to_all(cluster.member(1), "two");
    assert_eq!(cluster.add(|_| ()).expect("a member"), 2);
    wait_for_health(&cluster, &[0, 1, 2]);
    eventually(|| (0..3).all(|at| health(cluster.member(at)).led >= SHARDS / 3));

    cluster.crash(0).expect("a crash");
    write_to_all(cluster.member(2), "three");
    assert_all_have(cluster.member(2), "one two three");
}

#[test]
#[ignore = "long"]
fn a_follower_that_was_down_gets_a_snapshot_of_each_shard() {
    let small_log = |_, config: &mut Config| {
        configure(config);
        config.log_bytes = 16 << 10;
    };
    let cluster = Cluster::start_sharded(3, THREE_THREADS, small_log, |_, _| Ok(List::default()));
    let (mut cluster, mut words) = (cluster.expect("a cluster"), Vec::new());
    wait_for_health(&cluster, &[0, 1, 2]);
    let mut without_snapshot = Vec::from_iter(0..SHARDS);
    // A leader keeps its log for a follower until that has been silent for an election timeout. It counts the time in ticks, which
    // may be late, so the test repeats the outage.
    eventually(|| {
        let known = words.len();
        cluster.stop(2).expect("a stop");
        thread::sleep(2 * ELECTION_TIMEOUT);
        eventually(|| health(cluster.member(0)).under_replicated.len() == usize::from(SHARDS));
        for _ in 0..40 {
            words.push(words.len().to_string());
            write_to_all(cluster.member(0), &format!("{:1000}", words[words.len() - 1]));
        }
        cluster.restart(2).expect("a restart");
        assert_all_have(cluster.member(2), &words.join(" "));
        without_snapshot.retain(|number| {
            let replica = super::shard(cluster.member(2), *number).local().expect("a replica");
            retry(|| replica.read(|list| list.restored)) <= known
        });
        without_snapshot.is_empty()
    });
    cluster.restart(2).expect("a restart");
    assert_all_have(cluster.member(2), &words.join(" "));
}

#[test]
#[ignore = "long"]
fn a_live_member_and_then_the_caller_are_removed_but_not_the_last_voter() {
    let mut cluster = start(3, ONE_THREAD);
    write_to_all(cluster.member(2), "three");
    remove(&cluster, 0, 2);
    assert_is_removed(&cluster, 2);
    wait_for_health(&cluster, &[0, 1]);
    write_to_all(cluster.member(0), "two");

    remove(&cluster, 0, 0);
    assert_is_removed(&cluster, 0);
    wait_for_health(&cluster, &[1]);
    let [gone, last] = [0, 1].map(|at| cluster.member(at).status().url);
    assert_eq!(cluster.member(1).remove(&last).wait(), Err(Refusal::LastVoter.into()));
    assert_eq!(cluster.member(1).remove(&gone).wait(), Err(Refusal::NotAMember.into()));
    assert!(matches!(cluster.member(1).remove("no url").wait(), Err(Error::Refused(Refusal::Url(_)))));
    cluster.restart(1).expect("a restart");
    write_to_all(cluster.member(1), "one");
    assert_all_have(cluster.member(1), "three two one");
}

#[test]
#[ignore = "long"]
fn a_dead_member_is_removed_and_learns_it_at_its_next_start() {
    let mut cluster = start(3, THREE_THREADS);
    write_to_all(cluster.member(0), "before");
    cluster.crash(0).expect("a crash");
    remove(&cluster, 1, 0);
    wait_for_health(&cluster, &[1, 2]);
    match cluster.restart(0) {
        Ok(()) => assert_is_removed(&cluster, 0),
        Err(failure) => assert!(matches!(failure, Failure::Removed), "{failure}"),
    }
    write_to_all(cluster.member(2), "after");
    assert_all_have(cluster.member(1), "before after");
}

#[test]
#[ignore = "long"]
fn a_member_moves_to_another_url_with_its_replicas() {
    let site = Site::new(3);
    let [first, second, third] = together(|at| open(&site, at));
    eventually(|| is_healthy(&third, &site.urls(0..3)));
    write_to_all(&third, "before");
    let id = third.transport().id();
    assert_eq!(first.move_member(&site.url(2), &site.url(1)).wait(), Err(Refusal::UrlInUse.into()));
    retry(|| first.move_member(&site.url(2), &site.url(12)));
    drop(third);

    let mut config = config(&site, 0);
    config.url = site.url(12);
    let moved = try_open(&site, 2, config, LAYOUT).expect("a member");
    assert_eq!(moved.transport().id(), id);
    eventually(|| [&first, &moved].into_iter().all(|member| is_healthy(member, &site.urls([0, 1, 12]))));
    // Now each majority needs the moved member.
    drop(second);
    write_to_all(&moved, "after");
    assert_all_have(&first, "before after");
}
