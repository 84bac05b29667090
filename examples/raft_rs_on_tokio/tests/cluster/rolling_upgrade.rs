//! A cluster of the latest release upgrades under writes, one member at a time.

use std::path::Path;

use raftring_testkit::release;

use crate::cluster::{Cluster, NAME};

fn start_released(cluster: &mut Cluster, server: &Path, id: usize, seed: usize) {
    let mut command = cluster.command(server, NAME, id);
    command.arg(if id == 1 { "--first".to_owned() } else { format!("--join={}", cluster.0.url(seed)) });
    cluster.start_with(command, id);
}

#[test]
#[ignore = "needs the latest release"]
fn members_of_both_versions_join_each_other_and_all_upgrade() {
    let Some(released) = release::program("raft-rs-on-tokio") else { return };
    let mut cluster = Cluster::new();
    start_released(&mut cluster, &released, 1, 1);
    cluster.under_writes(1, |cluster| {
        start_released(cluster, &released, 2, 1);
        cluster.wait_for_voters(2);
        // A member of today gets a snapshot from a leader of the release.
        cluster.start(3);
        cluster.wait_for_voters(3);
    });
    for (upgraded, writer) in [(1, 2), (2, 3)] {
        cluster.under_writes(writer, |cluster| {
            cluster.0.kill(upgraded);
            cluster.client(writer).until_done("PUT /keys/colour", b"green");
            cluster.start(upgraded);
            assert_eq!(cluster.client(upgraded).until_done("GET /keys/colour", b""), "green");
        });
    }
    // A member of the release gets a snapshot from a leader of today, and proposes a change to it.
    cluster.under_writes(1, |cluster| {
        start_released(cluster, &released, 4, 2);
        cluster.wait_for_voters(4);
        cluster.start_through(5, 4);
        cluster.wait_for_voters(5);
    });
}
