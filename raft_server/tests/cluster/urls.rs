//! Members whose peer URLs are not an IPv4 address, and addresses that cannot be used.

use std::fs;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};

use raftring_testkit::{Need, free_port, own_host, skip};

use crate::cluster::Cluster;
use crate::losses::assert_refuses_to_start;
use crate::member::Kind::Raftring;
use crate::restarts::wait_until_all_are_known;

/// Goal: members ask each other for `/version` and `/members` wherever the transport reaches them, past the
/// proxy that the environment names.
///
/// Method: one listens at a unix socket, one has an IPv6 address with a zone. The third leads and learns what
/// they are; then it loses its log, and learns from them that it must not start.
#[test]
#[ignore = "long"]
fn members_ask_each_other_at_sockets_and_at_addresses_with_a_zone() {
    let mut cluster = Cluster::new(&[Raftring; 3], &[]);
    cluster[1].url = Some(format!("unix://{}/m1.sock", cluster.folder().display()));
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
        cluster[2].peer = free_port(Ipv6Addr::LOCALHOST);
        // The loopback interface has the number 1.
        cluster[2].url = Some(format!("http://[::1%251]:{}", cluster[2].peer.port()));
    } else {
        skip(Need::Ipv6, "this machine has no IPv6");
    }
    cluster.introduce();
    cluster.set_dead_proxy();
    cluster.start_all();
    cluster.move_leader(0);
    wait_until_all_are_known(&cluster[0]);
    cluster.wait_until_published(0);
    // The others learn of a commit later than the leader.
    cluster.wait_until_level();
    cluster[0].kill();
    fs::remove_dir_all(cluster[0].data()).expect("its folder");
    assert_refuses_to_start(&mut cluster, 0, "its log is not here");
}

/// Goal: a first start that fails because of an address decides nothing: corrected flags count.
///
/// Method: the addresses for members and for clients are in use, or not of this machine. The flags of these starts name
/// another cluster than those of the last one.
#[test]
fn a_first_start_that_fails_because_of_an_address_can_be_corrected() {
    let mut cluster = Cluster::new(&[Raftring], &[]);
    let holder = TcpListener::bind((own_host(), 0)).expect("a free port");
    let in_use = holder.local_addr().expect("it is bound");
    let elsewhere: SocketAddr = "192.0.2.1:2380".parse().expect("an address for documentation");
    let client = cluster[0].client;
    cluster[0].flags = vec!["--initial-cluster-token=wrong".to_owned()];
    for wrong in [in_use, elsewhere] {
        cluster[0].listen = Some(format!("http://{wrong}"));
        assert_fails_at(&mut cluster, wrong);
        cluster[0].listen = None;
        cluster[0].client = wrong;
        assert_fails_at(&mut cluster, wrong);
        cluster[0].client = client;
    }
    cluster[0].flags.clear();
    cluster[0].start();
    cluster.wait_for_leader();
    assert!(!cluster[0].log().contains("the flags for a new member have no effect"));
}

/// Goal: a member that has its data starts whatever `--initial-cluster` says, as an etcd does.
#[test]
#[ignore = "long"]
fn a_member_starts_again_at_another_address_with_the_same_initial_cluster() {
    let mut cluster = Cluster::new(&[Raftring], &[]);
    cluster[0].advertises = false;
    cluster.start_all();
    cluster.wait_for_leader();
    cluster[0].kill();
    cluster[0].listen = Some(format!("http://{}", free_port(cluster[0].peer.ip())));
    cluster[0].start();
    cluster.wait_for_leader();
}

fn assert_fails_at(cluster: &mut Cluster, address: SocketAddr) {
    let lived = cluster[0].log().len();
    cluster[0].start();
    assert_eq!(cluster[0].wait().code(), Some(1));
    let log = cluster[0].log();
    assert!(log[lived..].contains(&address.to_string()), "{log}");
}
