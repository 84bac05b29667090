//! Members that take their share of the replicas, and members that give theirs up.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, SystemTime};

use raftring_member::{Error, Failure, MoveObstacle, Refusal, Shards};
use raftring_testkit::eventually;

use super::{SPREAD, THREE_THREADS, start, url, wait_for_even, wait_for_even_at};
use crate::cluster::{Site, together};
use crate::shards::{
    List, SHARDS, assert_all_have, config, health, query, retry, shard, try_open, write_to_all,
};

/// A writer waits when a shard has this many of its writes in flight, so that a slow machine gets fewer writes.
const IN_FLIGHT_MAX: usize = 32;

/// Writes rising numbers to all shards, several at a time, until `end` closes. Then checks what the shards have.
fn write_in_order(member: &Shards<List>, prefix: &str, end: &Receiver<()>) {
    let mut writes = Vec::from_iter(member.all().map(|shard| (shard, VecDeque::new(), Vec::new())));
    while end.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout) {
        for (shard, in_flight, answers) in &mut writes {
            in_flight.push_back(shard.write(format!("{prefix}{:06}", answers.len() + in_flight.len())));
            if in_flight.len() == IN_FLIGHT_MAX {
                answers.extend(in_flight.pop_front().map(|write| write.wait()));
            }
        }
    }
    for (shard, in_flight, mut answers) in writes {
        answers.extend(in_flight.into_iter().map(|write| write.wait()));
        let words = query(&shard, prefix);
        let words = Vec::from_iter(words.split(' '));
        assert!(words.is_sorted_by(|one, next| one < next), "{shard:?}: {words:?}");
        assert!(answers.iter().any(Result::is_ok), "{shard:?}: {answers:?}");
        for (number, answer) in answers.iter().enumerate().filter(|(_, it)| **it != Err(Error::Unknown)) {
            let is_applied = words.binary_search(&&*format!("{prefix}{number:06}")).is_ok();
            assert_eq!(is_applied, answer.is_ok(), "write {number} to {shard:?}: {answer:?}");
        }
    }
}

/// Member 0 loses replicas and gets them back, and member 3 begins without any.
#[test]
#[ignore = "long"]
fn writes_keep_their_order_across_moves() {
    let mut cluster = start(3, THREE_THREADS);
    thread::scope(|scope| {
        let write_at = |member: &Shards<List>, prefix| {
            let member = member.clone();
            let (writing, end) = channel();
            scope.spawn(move || write_in_order(&member, prefix, &end));
            writing
        };
        let _old = write_at(cluster.member(0), "old");
        cluster.add(|_| ()).expect("a member");
        let _new = write_at(cluster.member(3), "new");
        cluster.add(|_| ()).expect("a member");
        wait_for_even(&cluster, 0..5);
        for at in [1, 2] {
            retry(|| cluster.member(0).remove(&url(&cluster, at)));
            assert!(matches!(cluster.member(at).ended().wait(), Err(Failure::Removed)));
            assert!(cluster.member(0).all().all(|shard| shard.status().voters.len() >= 3));
        }
        wait_for_even(&cluster, [0, 3, 4]);
    });
}

#[test]
#[ignore = "long"]
fn a_replica_that_has_moved_refuses_calls_and_its_directory_is_gone_for_good() {
    let site = Site::new(3);
    let open = |at| try_open(&site, at, config(&site, at), SPREAD).expect("a member");
    let mut members = Vec::from(together::<_, 3>(open));
    write_to_all(&members[0], "word");
    wait_for_even_at(&members);
    let replicas = Vec::from_iter(members[0].all().map(|shard| shard.local().expect("it has all")));
    members.push(open(3));
    let new = health(&members[3]);
    assert!(new.moves_left > 0 || !new.local.is_empty(), "it reports an even cluster: {new:?}");
    wait_for_even_at(&members);

    let kept = health(&members[0]).local;
    for (number, replica) in (0..SHARDS).zip(replicas) {
        if kept.contains(&number) {
            assert_eq!(retry(|| replica.read(|list| list.words.len())), 1);
        } else {
            let errors = [
                replica.read(|_| ()).wait().err(),
                replica.read_stale(|_| ()).wait().err(),
                replica.backup().wait().err(),
            ];
            assert!(errors.iter().all(|it| *it == Some(Refusal::NoReplica.into())), "{errors:?}");
        }
    }
    let directories = || site.files(0).iter().filter(|it| it.to_string_lossy().contains("/0/shard-")).count();
    eventually(|| directories() == kept.len());

    drop(members);
    let members = together::<_, 4>(open);
    wait_for_even_at(&members);
    assert_eq!(directories(), kept.len());
    assert_eq!(health(&members[0]).local, kept);
    members.iter().for_each(|member| assert_all_have(member, "word"));
}

#[test]
#[ignore = "long"]
fn a_cluster_of_one_grows_and_the_root_groups_leader_removes_itself() {
    let mut cluster = start(1, THREE_THREADS);
    write_to_all(cluster.member(0), "word");
    assert_eq!(cluster.member(0).remove(&url(&cluster, 0)).wait(), Err(Refusal::LastVoter.into()));
    for count in 2..=4 {
        cluster.add(|_| ()).expect("a member");
        wait_for_even(&cluster, 0..count);
    }
    let leader = cluster.leader();
    retry(|| cluster.member(leader).remove(&url(&cluster, leader)));
    assert!(matches!(cluster.member(leader).ended().wait(), Err(Failure::Removed)));
    wait_for_even(&cluster, (0..4).filter(|at| *at != leader));
    assert_all_have(cluster.member(cluster.leader()), "word");
}

#[test]
#[ignore = "long"]
fn a_new_member_only_relays_until_a_suspension_ends() {
    let mut cluster = start(3, SPREAD);
    retry(|| cluster.member(1).suspend_moves(Duration::MAX));
    cluster.add(|_| ()).expect("a member");
    let new = cluster.member(3);
    eventually(|| (0..4).all(|at| health(cluster.member(at)).obstacle == Some(MoveObstacle::Suspended)));
    write_to_all(new, "word");
    let held = health(new);
    assert!(held.local.is_empty() && held.moving.is_empty() && held.moves_left > 0, "{held:?}");
    let left = held.suspended_until.and_then(|end| end.duration_since(SystemTime::now()).ok());
    assert_eq!(left.map(|left| left.as_secs().div_ceil(86_400)), Some(365));

    retry(|| new.suspend_moves(Duration::from_millis(200)));
    wait_for_even(&cluster, 0..4);
    assert_eq!((health(new).suspended_until, health(new).obstacle), (None, None));
    let replica = shard(new, health(new).local[0]).local().expect("a replica");
    assert_eq!(retry(|| replica.read(|list| list.words.clone())), ["word"]);
}
