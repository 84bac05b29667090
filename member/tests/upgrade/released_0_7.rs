//! Real builds of 0.7.0 beside today's. The tests of the Redis example open its trees and its history.

use std::fs;
use std::process::Command;

use raftring_testkit::release::{Build, V0_7};
use raftring_testkit::released_json::assert_has_fields;
use raftring_testkit::wait_until;
use serde_json::Value;

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::Spread;
use crate::operations::{
    check_repaired, mark_one_replica, operate_members_with_spread_shards, operate_members_without_shards,
    rebuild, upgrade_with_a_marked_replica,
};
use crate::rolling::{upgrade_and_roll_back_with_shards, upgrade_and_roll_back_without_shards};

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_without_shards(V0_7);
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_with_shards(V0_7, Spread);
}

#[test]
#[ignore = "long"]
fn todays_ctl_operates_members_of_0_7_0() {
    let Some((old, new)) = builds(V0_7) else { return };
    operate_members_with_spread_shards(&new, &old, &new);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_7_0_operates_todays_members() {
    let Some((old, new)) = builds(V0_7) else { return };
    operate_members_without_shards(&old, &new, &new);
    operate_members_with_spread_shards(&old, &new, &new);
}

#[test]
#[ignore = "long"]
fn a_kept_replica_stays_readable_after_the_upgrade_and_a_marked_one_is_rebuilt() {
    let Some((old, new)) = builds(V0_7) else { return };
    let read_log = |build: &Build, kept: &std::path::Path| {
        let output = Command::new(&build.ctl).arg("log").arg(kept).arg("--json").output().expect("it starts");
        assert!(output.status.success(), "{output:?}");
        let lines = String::from_utf8(output.stdout).expect("UTF-8");
        Vec::from_iter(lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")))
    };
    // A snapshot just before the rebuild leaves an empty log, which would prove nothing.
    let keep_replica_with_entries = |_| {
        let mut cluster = Cluster::start(Spread, &[&old; 3]);
        let old_ctl = cluster.ctl(&old);
        mark_one_replica(&mut cluster, &old_ctl);
        rebuild(&cluster, &old_ctl, 2, &[]);
        check_repaired(&mut cluster, &old_ctl, "0");
        let names = fs::read_dir(cluster.directory(2)).expect("a directory").flatten();
        let mut names = names.filter_map(|entry| entry.file_name().into_string().ok());
        let name = names.find(|name| name.starts_with("replaced-shard-1-")).expect("a kept replica");
        let log = read_log(&old, &cluster.directory(2).join(&name));
        (!log.is_empty()).then_some((cluster, old_ctl, name, log))
    };
    let (mut cluster, old_ctl, name, log) =
        (0..10).find_map(keep_replica_with_entries).expect("a log with entries");

    upgrade_with_a_marked_replica(&mut cluster, &old, &new);
    let upgraded = read_log(&new, &cluster.directory(2).join(&name));
    assert_eq!(upgraded.len(), log.len());
    assert_has_fields(&upgraded.into(), &log.into());
    for ctl in [old_ctl, cluster.ctl(&new)] {
        wait_until("the status lists the kept replica", || {
            ctl.run(&["status"]).1.to_string().contains(&name)
        });
    }
}
