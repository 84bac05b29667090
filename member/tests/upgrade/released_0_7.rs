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
    let mut cluster = Cluster::start(Spread, &[&old; 3]);
    let old_ctl = cluster.ctl(&old);
    mark_one_replica(&mut cluster, &old_ctl);
    rebuild(&cluster, &old_ctl, 2, &[]);
    check_repaired(&mut cluster, &old_ctl, "0");
    let names = fs::read_dir(cluster.directory(2)).expect("a directory").flatten();
    let mut names = names.filter_map(|entry| entry.file_name().into_string().ok());
    let name = names.find(|name| name.starts_with("replaced-shard-1-")).expect("a kept replica");
    let kept = cluster.directory(2).join(&name);
    let read_log = |build: &Build| {
        let output =
            Command::new(&build.ctl).arg("log").arg(&kept).arg("--json").output().expect("it starts");
        assert!(output.status.success() && !output.stdout.is_empty(), "{output:?}");
        let lines = String::from_utf8(output.stdout).expect("UTF-8");
        Value::from_iter(lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")))
    };
    let log = read_log(&old);

    upgrade_with_a_marked_replica(&mut cluster, &old, &new);
    assert_has_fields(&read_log(&new), &log);
    for ctl in [old_ctl, cluster.ctl(&new)] {
        wait_until("the status lists the kept replica", || {
            ctl.run(&["status"]).1.to_string().contains(&name)
        });
    }
}
