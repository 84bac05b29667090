//! The leaders of shards through stops, crashes and partitions, and the health that a member reports.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use raftring_member::{Error, Refusal};
use raftring_testkit::{PATIENCE, eventually};

use super::{
    Cluster, LAYOUT, ONE_THREAD, SHARDS, THREE_THREADS, assert_all_have, health, metric, query, shard, start,
    wait_for_health, write_to_all,
};

/// Waits until the three members lead as many shards, and returns the leader of each.
#[track_caller]
fn even_leaders(cluster: &Cluster) -> Vec<usize> {
    let mut leaders = Vec::new();
    eventually(|| {
        leaders = (0..SHARDS).map(|shard| cluster.leader_of(shard)).collect();
        let led = |at| leaders.iter().filter(|leader| **leader == at).count();
        (0..3).all(|at| (2..=3).contains(&led(at)) && usize::from(health(cluster.member(at)).led) == led(at))
    });
    leaders
}

#[test]
#[ignore = "long"]
fn leaders_are_spread_evenly_and_return_after_a_stop_and_after_a_crash() {
    let mut cluster = start(3, THREE_THREADS);
    even_leaders(&cluster);
    cluster.restart(0).expect("a restart");
    even_leaders(&cluster);

    write_to_all(cluster.member(1), "before");
    assert!(!cluster.crash(1).expect("a crash"), "it loses nothing");
    assert_eq!(cluster.member(1).of("key").write("no").wait(), Err(Refusal::Ended.into()));
    assert!((0..SHARDS).all(|shard| cluster.leader_of(shard) != 1));
    write_to_all(cluster.member(2), "after");
    cluster.restart(1).expect("a restart");
    even_leaders(&cluster);
    assert_all_have(cluster.member(1), "before after");
}

#[test]
#[ignore = "long"]
fn a_leader_that_is_cut_off_is_deposed_and_cannot_write_in_its_term() {
    let mut cluster = start(3, ONE_THREAD);
    let (mut old, mut term) = (0, 0);
    // The leadership may move meanwhile.
    eventually(|| {
        old = cluster.leader_of(4);
        let shard = shard(cluster.member(old), 4);
        let Ok(Ok(leading)) = shard.leading().wait_timeout(Duration::from_secs(1)) else { return false };
        term = leading;
        shard.write_in(term, "job").wait().is_ok()
    });
    let former = shard(cluster.member(old), 4);
    let deposed = former.deposed(term);
    cluster.partition(&[old]);
    assert_eq!(deposed.wait_timeout(PATIENCE).ok(), Some(Ok(())));
    let successor = shard(cluster.member(cluster.leader_of(4)), 4);
    assert!(successor.status().term > term);
    write_to_all(cluster.member((old + 1) % 3), "apart");
    assert_eq!(
        former.local().expect("a replica").read_stale(|list| list.words.concat().contains("apart")).wait(),
        Ok(false)
    );

    cluster.heal();
    assert_eq!(query(&former, "apart"), "apart");
    for shard in [&former, &successor] {
        assert_eq!(shard.write_in(term, "late").wait(), Err(Refusal::Deposed.into()));
    }
    assert_eq!((&*query(&former, "late"), query(&former, "job").is_empty()), ("", false));
}

#[test]
#[ignore = "long"]
fn a_stop_under_writes_loses_and_fails_none() {
    let mut cluster = start(3, THREE_THREADS);
    eventually(|| health(cluster.member(2)).led > 0);
    let (members, rounds, is_over) =
        ([0, 1].map(|at| cluster.member(at).clone()), [0, 0].map(AtomicUsize::new), AtomicBool::new(false));
    thread::scope(|scope| {
        let write = |at: usize| {
            while !is_over.load(SeqCst) {
                let word = format!("{at}-{}", rounds[at].load(SeqCst));
                let writes = Vec::from_iter(members[at].all().map(|shard| shard.write(&*word)));
                writes.into_iter().try_for_each(|write| write.wait().map(drop))?;
                rounds[at].fetch_add(1, SeqCst);
            }
            Ok::<_, Error>(())
        };
        let writers = [0, 1].map(|at| scope.spawn(move || write(at)));
        let stopper = scope.spawn(|| {
            let wait_for_writes = || {
                let goals = [0, 1].map(|at| rounds[at].load(SeqCst) + 5);
                eventually(|| (0..2).all(|at| rounds[at].load(SeqCst) >= goals[at] || is_over.load(SeqCst)));
            };
            wait_for_writes();
            let begun = Vec::from_iter(cluster.member(2).all().map(|shard| shard.write("2-0")));
            cluster.stop(2).expect("a stop");
            begun.into_iter().for_each(|write| _ = write.wait().expect("a write before the stop"));
            assert_eq!(cluster.member(2).of("key").write("2-1").wait(), Err(Refusal::Ended.into()));
            wait_for_writes();
            cluster.restart(2).expect("a restart");
            wait_for_writes();
        });
        while !stopper.is_finished() && !writers.iter().any(|writer| writer.is_finished()) {
            thread::sleep(Duration::from_millis(20));
        }
        is_over.store(true, SeqCst);
        assert_eq!(writers.map(|writer| writer.join().expect("no panic")), [Ok(()), Ok(())]);
    });
    for shard in cluster.member(2).all() {
        for (at, count) in rounds.iter().map(|it| it.load(SeqCst)).chain([1]).enumerate() {
            let expected = Vec::from_iter((0..count).map(|round| format!("{at}-{round}")));
            assert_eq!(query(&shard, &format!("{at}-")), expected.join(" "), "{shard:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn the_status_and_the_metrics_count_the_shards_that_lack_a_replica_or_a_leader() {
    let mut cluster = start(3, LAYOUT);
    let (member, all) = (cluster.member(0).clone(), u64::from(SHARDS));
    let gauges = || {
        ["", "_leaderless", "_under_replicated", "_failed"]
            .map(|name| metric(&member, &format!("shards{name}")))
    };
    eventually(|| member.status().can_lose_voter && gauges() == [all, 0, 0, 0].map(Some));
    eventually(|| (0..3).filter_map(|at| metric(cluster.member(at), "shards_led")).sum::<u64>() == all);

    cluster.stop(2).expect("a stop");
    eventually(|| health(&member).under_replicated == Vec::from_iter(0..SHARDS));
    eventually(|| !member.status().can_lose_voter && gauges() == [all, 0, all, 0].map(Some));
    cluster.crash(1).expect("a crash");
    eventually(|| health(&member).leaderless == Vec::from_iter(0..SHARDS));
    eventually(|| gauges() == [all, all, 0, 0].map(Some) && metric(&member, "shards_led") == Some(0));

    (1..3).for_each(|at| cluster.restart(at).expect("a restart"));
    wait_for_health(&cluster, &[0, 1, 2]);
    eventually(|| member.status().can_lose_voter && gauges() == [all, 0, 0, 0].map(Some));
}

#[test]
fn no_metric_has_a_series_for_each_shard() {
    let cluster = start(2, LAYOUT);
    write_to_all(cluster.member(0), "word");
    eventually(|| metric(cluster.member(0), "shards") == Some(SHARDS.into()));
    let text = cluster.member(0).transport().metrics_text();
    let series = Vec::from_iter(
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|it| it.split_once('{')),
    );
    for (name, labels) in &series {
        assert!(!labels.contains("shard=") && !labels.contains("group="), "{name}{{{labels}");
        let same = series.iter().filter(|(other, _)| other == name).count();
        assert!(same == 1 || !name.starts_with("raftring_member_shards"), "{name} has {same} series");
    }
    assert_eq!(series.iter().filter(|(name, _)| name.starts_with("raftring_member_shards")).count(), 5);
}
