//! The data directories that 0.10.0 has written.
//!
//! The fixture has five members. Member 3 was down while 4 and 5 joined, caught up, and was killed. So its log has the changes, and
//! lacks their commit index. Members 1, 4 and 5 then changed the key `colour` from `blue` to `green`.

use std::net::Ipv4Addr;

use raftring_testkit::{ProcessCluster, assert_private, take_turn, unpack_fixture, wait_until};

use crate::cluster::{Cluster, NAME, SERVER};

/// The URLs in the fixture have this address.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 10, 0, 1);

/// The fixture has the keys from 0 on, each with its number as its value.
const KEYS: usize = 20;

#[test]
fn the_directories_of_0_10_0_open_whole_and_a_minority_elects_no_leader() {
    let _turn = take_turn("the fixture of the raft-rs server");
    let mut cluster = Cluster(ProcessCluster::new(HOST));
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), "0.10.0", cluster.0.root());

    // A first start with a wrong name does not bind the directory to that name.
    cluster.start_with(cluster.command(SERVER, "mistyped", 2), 2);
    cluster.client(2).status("voters");
    cluster.0.stop(2);

    cluster.start(2);
    cluster.start(3);
    wait_until("member 3 has found a committed change", || cluster.client(3).status("voters") != "[1, 2, 3]");
    assert_eq!(cluster.client(3).request("PUT /keys/colour", b"red").expect("it runs").0, 503);
    assert_eq!(cluster.client(3).number("leader"), 0);

    [1, 4, 5].into_iter().for_each(|id| cluster.start(id));
    assert_eq!(cluster.client(3).until_done("GET /keys/colour", b""), "green");
    for key in 0..KEYS {
        assert_eq!(cluster.client(2).until_done(&format!("GET /keys/{key}"), b""), key.to_string());
    }
    cluster.wait_for_equal_maps();
    assert_private(cluster.0.directory(2).join("map.redb"));
    cluster.0.kill(2);
    cluster.assert_refused(
        cluster.command(SERVER, "other", 2),
        2,
        &format!("belongs to the cluster {NAME:?}"),
    );
}
