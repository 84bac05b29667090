//! etcd members beside one of ours are replaced by those of later releases.

use std::path::PathBuf;
use std::time::Duration;

use raftring_testkit::{Need, skip};
use serde_json::json;

use crate::alone::print_and_check;
use crate::cluster::{Cluster, PATIENT};
use crate::keys;
use crate::load::{self, Load};
use crate::member::Kind::{Etcd, Raftring};
use crate::rolling_upgrade::{CLIENTS, WRITES};
use crate::tell::tell;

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
