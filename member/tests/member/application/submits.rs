//! Writes that are applied exactly once, with their answers.

use std::time::UNIX_EPOCH;

use raftring_member::{Layout, LocalCluster, Pending, Refusal, WRITE_BYTES_MAX};

use super::{Counters, configure, start_sharded, text};

/// The writes in flight at each crash.
const BURST: u64 = 40;

fn count_of(write: Pending<Vec<u8>>) -> usize {
    text(write.wait().expect("an answer")).parse().expect("a count")
}

#[track_caller]
fn assert_no_gap(mut counts: Vec<usize>) {
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(1..=counts.len()));
}

#[test]
fn a_counter_is_exact_while_its_leaders_crash() {
    let mut cluster = LocalCluster::start_with(3, |_, config| configure(config), |_| Counters::default())
        .expect("a cluster");
    let mut answers = Vec::new();
    for _ in 0..3 {
        let leader = cluster.leader();
        let writes = Vec::from_iter((0..BURST).map(|_| cluster.member((leader + 1) % 3).submit("a")));
        cluster.crash(leader).expect("a crash");
        answers.extend(writes.into_iter().map(count_of));
        cluster.restart(leader).expect("a restart");
    }
    assert_no_gap(answers);
    let large = cluster.member(0).submit(vec![0; WRITE_BYTES_MAX + 1]).wait();
    assert_eq!(large, Err(Refusal::TooLarge.into()));
}

#[test]
#[ignore = "long"]
fn a_counter_is_exact_at_a_member_without_a_replica_while_the_leaders_crash() {
    let mut cluster = start_sharded(4, Layout::spread(1, 3));
    cluster.member(0).of("a").submit("b").wait().expect("a write");
    let voters = cluster.member(cluster.leader_of(0)).of("a").status().voters;
    let caller = (0..4)
        .find(|at| !voters.contains(&cluster.member(*at).status().url))
        .expect("a member without a replica");
    let shard = cluster.member(caller).of("a");
    let mut writes = Vec::new();
    for _ in 0..3 {
        let leader = cluster.leader_of(0);
        writes.extend((0..BURST).map(|_| shard.submit("a")));
        cluster.crash(leader).expect("a crash");
        cluster.restart(leader).expect("a restart");
    }
    assert_no_gap(writes.into_iter().map(count_of).collect());
}

#[test]
fn all_shards_answer_a_query_with_the_time_of_the_cluster() {
    let cluster = start_sharded(2, Layout::spread(3, 3));
    let now = || UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let before = now();
    let answers = cluster.member(1).query_all("time");
    let times = Vec::from_iter(
        answers.into_iter().map(|it| text(it.wait().expect("a time")).parse::<u64>().expect("seconds")),
    );
    // The clocks agree only as closely as reports arrive.
    let plausible = before - 60..now() + 60;
    assert!(times.len() == 3 && times.iter().all(|time| plausible.contains(time)), "{times:?}");
}
