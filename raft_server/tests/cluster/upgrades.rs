//! Members of the first release, which know no links, are replaced by today's one by one; and etcd members beside one
//! of ours by those of later releases.

use std::path::{Path, PathBuf};
use std::time::Duration;

use raftring_testkit::{Need, skip, wait_until};
use serde_json::json;

use crate::alone::print_and_check;
use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl;
use crate::keys;
use crate::load::{self, Load};
use crate::member::Kind::{self, Etcd, Raftring};
use crate::tell::tell;

const CLIENTS: usize = 8;

/// Acknowledged writes between two steps.
const WRITES: usize = 300;

/// The program of the release, which `tests/run.sh old_upgrades` builds.
fn released() -> Option<PathBuf> {
    let program =
        std::env::var_os("RAFTRING_RELEASED_SERVER").filter(|path| !path.is_empty()).map(PathBuf::from);
    if program.is_none() {
        skip(Need::Release, "RAFTRING_RELEASED_SERVER names no raft server of the release");
    }
    program
}

/// Goal: a cluster is upgraded under writes. Nothing that was acknowledged is lost, and two members have links as soon
/// as both know them.
///
/// Method: each member in turn is ended in order, or killed, and comes back as today's program with its data.
#[test]
#[ignore = "long"]
fn members_of_the_release_are_replaced_one_by_one_under_writes() {
    if let Some(released) = released() {
        let mut cluster = replace_one_by_one(&[Raftring; 3], &released);
        let applied = cluster.assert_digests_agree();
        tell(format!("three members replaced; three logs of {applied} entries agree"));
    }
}

/// Goal: the same beside an etcd member, which keeps etcd's streams.
#[test]
#[ignore = "long"]
fn members_of_the_release_are_replaced_beside_an_etcd() {
    if let Some(released) = released()
        && !etcdctl::is_missing()
    {
        let mut cluster = replace_one_by_one(&[Etcd, Raftring, Raftring], &released);
        let keys = keys::assert_same_on_all(&mut cluster);
        tell(format!("two members replaced beside an etcd; {keys} keys are on all"));
    }
}

/// Goal: etcd members are upgraded from 3.5 to 3.7 under writes, and the cluster's version rises although one of ours is
/// a member. It falls again when that is asked for.
///
/// Method: an etcd leads when the last one of 3.5 is replaced, and decides on 3.6; then ours does, and decides on 3.7.
/// Only an etcd can lower the version, so ours makes way for one.
#[test]
#[ignore = "long"]
fn etcd_members_are_upgraded_beside_one_of_ours_and_the_clusters_version_rises() {
    let Some(releases) = std::env::var_os("RAFTRING_ETCD_RELEASES").map(PathBuf::from) else {
        return skip(
            Need::EtcdRelease,
            "RAFTRING_ETCD_RELEASES names no directory with 3.5/etcd, 3.6/etcd and 3.7/etcd",
        );
    };
    let mut cluster = Cluster::new(&[Etcd, Etcd, Raftring], &PATIENT);
    let (etcds, ours) = ([0, 1], 2);
    let program = |release: &str| Some(releases.join(release).join("etcd"));
    etcds.iter().for_each(|&etcd| cluster[etcd].released = program("3.5"));
    cluster.start_all();
    cluster.wait_for_leader();
    cluster.wait_for_version("3.5.0");
    let load = Load::new(usize::MAX).with_pause(Duration::from_millis(10));
    let doors = cluster.doors();
    load::run(&load, CLIENTS, &doors, || {
        for (release, leader) in [("3.6", 0), ("3.7", ours)] {
            for etcd in etcds {
                cluster[etcd].terminate();
                cluster[etcd].released = program(release);
                cluster[etcd].start();
                cluster.move_leader(leader);
                load.wait_for(load.acknowledged() + WRITES);
            }
            cluster.wait_for_version(&format!("{release}.0"));
        }
        load.stop();
    });
    print_and_check(&load.finish(&doors));
    let keys = keys::assert_same_on_all(&mut cluster);
    tell(format!("two etcd members are of 3.7, and {keys} keys are on all"));
    cluster.move_leader(ours);
    let enable = json!({ "action": "ENABLE", "version": "3.6" });
    cluster[0].door().ask_etcd("/v3/maintenance/downgrade", &enable).expect("it is valid");
    cluster.wait_for_version("3.6.0");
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
            wait_for_links(&cluster, &ours[..=replaced]);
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
        wait_until("links between today's members alone", || {
            let mut links = cluster[member].door().status().map(|status| status.links).unwrap_or_default();
            links.sort_unstable();
            links == others
        });
    }
}
