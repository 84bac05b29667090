//! Joins with a state of 200 MB.

use std::fs;

use raftring_testkit::{is_isolated, run_isolated, wait_until};

use crate::cluster::Cluster;

const LARGE_VALUES: usize = 200;
const LARGE_VALUE_BYTES: usize = 1_000_000;

impl Cluster {
    /// The size of the files that a member is receiving.
    fn incoming_bytes(&self, id: usize) -> u64 {
        let files = fs::read_dir(self.0.directory(id).join("incoming")).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }
}

/// Three members with a large state, on a network of 200 Mbit/s. Returns `None` outside of the test's namespace.
fn large_cluster() -> Option<Cluster> {
    if !is_isolated() {
        return None;
    }
    let cluster = Cluster::with_voters(3);
    let value = vec![b'x'; LARGE_VALUE_BYTES];
    for number in 0..LARGE_VALUES {
        cluster.client(1).until_done(&format!("PUT /keys/large-{number}"), &value);
    }
    run_isolated("ip link set lo mtu 1500");
    run_isolated("tc qdisc add dev lo root tbf rate 200mbit burst 256kb latency 20ms");
    Some(cluster)
}

/// Member 4 joins, and `disturb` is called when half of its snapshot has arrived.
fn join_large(disturb: impl FnOnce(&mut Cluster)) -> Option<Cluster> {
    let mut cluster = large_cluster()?;
    cluster.under_writes(2, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(4);
        let half = (LARGE_VALUES * LARGE_VALUE_BYTES / 2) as u64;
        wait_until("half of the snapshot has arrived", || cluster.incoming_bytes(4) > half);
        disturb(cluster);
        cluster.wait_for_voters(4);
    });
    Some(cluster)
}

#[test]
#[ignore = "large"]
fn a_large_join_takes_one_snapshot_and_logs_no_failure() {
    let Some(mut cluster) = large_cluster() else { return };
    let term = cluster.client(1).number("term");
    let leader = cluster.client(1).number("leader") as usize;
    cluster.under_writes(2, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(4);
        cluster.wait_for_voters(4);
    });
    assert_eq!(cluster.count_lines(leader, "built a snapshot for member 4"), 1);
    assert_eq!(cluster.count_lines(leader, "sending a file to peer 4:"), 1);
    assert_eq!(cluster.client(4).number("term"), term);
    for text in ["warn", "error", "fail", "refused", "status"] {
        assert_eq!(cluster.count_lines(leader, text) + cluster.count_lines(4, text), 0, "{text}");
    }
}

#[test]
#[ignore = "large"]
fn a_large_join_resumes_after_its_connections_are_cut() {
    let cut = |cluster: &mut Cluster| {
        run_isolated(&format!("ip rule add pref 1 to {} dport 2384 blackhole", cluster.0.host()));
        run_isolated("ip rule add pref 2 lookup local");
        run_isolated("ip rule del pref 0");
        wait_until("both ends give the transfer up", || {
            cluster.count_lines(1, "failed after") > 0 && cluster.count_lines(4, "failed after") > 0
        });
        run_isolated("ip rule del pref 1");
    };
    let Some(cluster) = join_large(cut) else { return };
    assert_eq!(cluster.count_lines(1, "built a snapshot for member 4"), 1);
    assert_eq!(cluster.count_lines(4, "from byte 0 on"), 1);
}

#[test]
#[ignore = "large"]
fn a_large_join_survives_a_kill_of_its_receiver() {
    let Some(cluster) = join_large(|cluster| {
        cluster.0.kill(4);
        cluster.start(4);
    }) else {
        return;
    };
    assert_eq!(cluster.incoming_bytes(4), 0);
}

#[test]
#[ignore = "large"]
fn a_large_join_survives_a_kill_of_the_leader() {
    join_large(|cluster| {
        let leader = cluster.client(1).number("leader") as usize;
        cluster.0.kill(leader);
        cluster.client(leader % 3 + 1).until_done("PUT /keys/colour", b"green");
        cluster.start(leader);
    });
}
