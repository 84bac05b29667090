//! Members of the latest release are replaced by today's one by one: `tests/run.sh upgrades`.

use std::path::Path;
use std::time::Duration;

use raftring_testkit::{release, wait_until};

use crate::alone::print_and_check;
use crate::cluster::Cluster;
use crate::etcdctl;
use crate::keys;
use crate::load::{self, Load};
use crate::member::Kind::{self, Etcd, Raftring};
use crate::tell::tell;

pub const CLIENTS: usize = 8;

/// Acknowledged writes between two steps.
pub const WRITES: usize = 300;

/// Goal: a cluster is upgraded under writes. Nothing that was acknowledged is lost, and members of both releases
/// have links.
///
/// Method: each member in turn is ended in order, or killed, and comes back as today's program with its data.
#[test]
#[ignore = "long"]
fn members_of_the_release_are_replaced_one_by_one_under_writes() {
    if let Some(released) = release::program("raft_server") {
        let mut cluster = replace_one_by_one(&[Raftring; 3], &released);
        let applied = cluster.assert_digests_agree();
        tell(format!("three members replaced; three logs of {applied} entries agree"));
    }
}

/// Goal: the same beside an etcd member, which keeps etcd's streams.
#[test]
#[ignore = "long"]
fn members_of_the_release_are_replaced_beside_an_etcd() {
    if let Some(released) = release::program("raft_server")
        && !etcdctl::is_missing()
    {
        let mut cluster = replace_one_by_one(&[Etcd, Raftring, Raftring], &released);
        let keys = keys::assert_same_on_all(&mut cluster);
        tell(format!("two members replaced beside an etcd; {keys} keys are on all"));
    }
}

fn replace_one_by_one(kinds: &[Kind], released: &Path) -> Cluster {
    let mut cluster = Cluster::new(kinds, &[]);
    let ours = cluster.of(Raftring);
    for &member in &ours {
        cluster[member].released = Some(released.to_owned());
    }
    cluster.start_all();
    cluster.wait_for_leader();
    let load = Load::new(usize::MAX).with_pause(Duration::from_millis(2));
    let doors = cluster.doors();
    load::run(&load, CLIENTS, &doors, || {
        let write = || load.wait_for(load.acknowledged() + WRITES);
        write();
        for (replaced, &member) in ours.iter().enumerate() {
            if replaced % 2 == 0 {
                assert!(cluster[member].terminate().success());
            } else {
                cluster[member].kill();
            }
            write();
            cluster[member].released = None;
            cluster[member].start();
            cluster.wait_for_leader();
            wait_for_links(&cluster, &ours);
            write();
        }
        load.stop();
    });
    print_and_check(&load.finish(&doors));
    cluster
}

/// Until each of these members has links to exactly the others of them.
fn wait_for_links(cluster: &Cluster, members: &[usize]) {
    let ids: Vec<_> = members.iter().map(|&member| cluster.id(member)).collect();
    for (&member, &id) in members.iter().zip(&ids) {
        let mut others: Vec<_> = ids.iter().copied().filter(|&other| other != id).collect();
        others.sort_unstable();
        wait_until("links between our members alone", || {
            let mut links = cluster[member].door().status().map(|status| status.links).unwrap_or_default();
            links.sort_unstable();
            links == others
        });
    }
}
