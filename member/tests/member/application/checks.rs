//! Replicas that differ.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use raftring_member::{Layout, LocalCluster, Problem};
use raftring_testkit::eventually;

use super::{Counters, configure, wait_for_health};

fn message_of(check: impl FnOnce()) -> String {
    *catch_unwind(AssertUnwindSafe(check)).expect_err("a difference").downcast().expect("a text")
}

#[test]
fn a_local_cluster_names_the_member_whose_digest_differs() {
    let state = |dir: &Path| Counters { error: u64::from(dir.ends_with("1")), ..Counters::default() };
    let cluster = LocalCluster::start_with(3, |_, config| configure(config), state).expect("a cluster");
    cluster.assert_equal_replicas();
    cluster.member(0).submit("a").wait().expect("a write");
    let message = message_of(|| cluster.assert_equal_replicas());
    assert!(message.ends_with("0x1 at [0, 2], and 0x2 at [1]"), "{message}");
}

#[test]
#[ignore = "long"]
fn a_replica_with_other_answers_is_named_everywhere_until_it_is_rebuilt() {
    // Only the first replica of shard 2 at member 1 is wrong. Later ones have ids from 4 on.
    let state = |shard, dir: &Path| {
        let is_first = (1..=3).any(|id| dir.ends_with(format!("1/shard-2-{id}/state")));
        Ok(Counters { error: u64::from(shard == 2 && is_first), ..Counters::default() })
    };
    let cluster = LocalCluster::start_sharded(3, Layout::everywhere(3), |_, config| configure(config), state)
        .expect("a cluster");
    let url = cluster.member(1).status().url;
    for shard in cluster.member(0).all() {
        shard.submit("a").wait().expect("a write");
    }
    let different = |at: usize| {
        let place = |problem| match problem {
            Problem::DifferentReplica { shard, url, .. } => Some((shard, url)),
            _ => None,
        };
        Vec::from_iter(cluster.member(at).status().problems.into_iter().filter_map(place))
    };
    eventually(|| (0..3).all(|at| different(at) == [(Some(2), url.clone())]));
    eventually(|| cluster.member(0).transport().metrics_text().contains("different_replica"));
    assert!(message_of(|| cluster.assert_equal_replicas()).starts_with("shard 2 differs"));

    let shard = cluster.member(0).all().nth(2).expect("a shard");
    eventually(|| shard.rebuild(&url).wait().is_ok());
    eventually(|| different(1).is_empty());
    wait_for_health(cluster.member(1));
    cluster.assert_equal_replicas();
}
