//! A snapshot on a link that the kernel limits.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::BasicNode;
use raftring::{Cores, CoresConfig};
use raftring_testkit::{is_isolated, run_isolated};

use crate::Member;
use crate::power_cuts::Follower;

/// The snapshot needs 131 s, and more for the heartbeats beside it.
const ARRIVAL_MAX: Duration = Duration::from_secs(600);

#[test]
#[ignore = "long"]
fn a_snapshot_of_4_mib_arrives_at_256_kbit() {
    if is_isolated() {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(join());
    }
}

async fn join() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let leader = Member::start(1, &cores).await;
    leader
        .raft
        .initialize(BTreeMap::from([(1, BasicNode::new(&leader.address))]))
        .await
        .expect("a new cluster");
    leader.has_applied(1).await;
    let value = "x".repeat(32 << 10);
    let mut last = 0;
    for key in 0..128 {
        last = leader.write(&key.to_string(), value.clone()).await;
    }
    leader.compact(last).await;

    run_isolated("ip link set lo mtu 1500");
    run_isolated("tc qdisc add dev lo root tbf rate 256kbit burst 4kb latency 400ms");
    let learner = Member::start(2, &cores).await;
    leader.raft.add_learner(2, BasicNode::new(&learner.address), false).await.expect("it is added");
    let wait = learner.raft.wait(Some(ARRIVAL_MAX));
    wait.applied_index_at_least(Some(last), "a snapshot").await.expect("it arrives");
    assert!(learner.map.read(|map| map.0.len() == 128 && map.0.values().all(|it| *it == value)));
}
