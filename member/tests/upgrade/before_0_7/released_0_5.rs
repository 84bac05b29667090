//! Real builds of 0.5.0 beside today's: versions of the application, checks, rebuilds and partial backups.
//!
//! The tests of the Redis example upgrade a shared database, with replicas that were rebuilt or set aside.

use raftring_testkit::release::V0_5;
use raftring_testkit::{Ctl, wait_until};
use serde_json::json;

use crate::builds;
use crate::cluster::Kind::{Everywhere, Spread};
use crate::cluster::{Cluster, SHARDS};
use crate::operations::{
    check_all, check_repaired, find_different, mark_one_replica, rebuild, restore_with, try_restore,
};
use crate::rolling::start;

/// The version of the application at the last write of each shard.
fn versions(cluster: &mut Cluster) -> Vec<String> {
    (0..SHARDS).map(|shard| cluster.ask(0, &format!("version {shard}"))).collect()
}

/// Goal: the hold of 0.5.0 outlasts an upgrade and a rollback, and both releases then switch at the same write.
#[test]
#[ignore = "long"]
fn members_are_upgraded_and_rolled_back_with_a_version_of_the_application() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut cluster = start(Spread, &old);
    let old_ctl = cluster.ctl(&old);
    let new_ctl = cluster.ctl(&new);
    assert_eq!(old_ctl.until_done(&["hold-version"])["app_version"], 1);

    cluster.app_version = 2;
    for at in 0..cluster.initial {
        cluster.restart(at, &new);
        check_all(&mut cluster, &new_ctl);
    }
    cluster.app_version = 1;
    cluster.restart(1, &old);
    check_all(&mut cluster, &old_ctl);
    assert_eq!(versions(&mut cluster), ["1"; SHARDS]);
    assert_eq!(new_ctl.until_done(&["status"])["app_version_held"], true);

    cluster.app_version = 2;
    cluster.restart(1, &old);
    new_ctl.until_done(&["release-version"]);
    wait_until("each shard switches", || versions(&mut cluster) == ["2"; SHARDS]);
    check_all(&mut cluster, &old_ctl);

    // Today's members refuse the lower version, and send all snapshots to a member of 0.5.0 with the present one.
    cluster.lose_disk(1);
    cluster.app_version = 1;
    let failure = cluster.failure(1, &old);
    assert!(failure.contains("version 2"), "{failure}");
    cluster.app_version = 2;
    cluster.launch(1, &old);
    check_all(&mut cluster, &new_ctl);
}

fn repair_one_replica(cluster: &mut Cluster, ctl: &Ctl) {
    mark_one_replica(cluster, ctl);
    rebuild(cluster, ctl, 2, &[]);
    check_repaired(cluster, ctl, "0");
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_5_0_compares_and_rebuilds_todays_replicas() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut cluster = Cluster::start(Everywhere, &[&new; 3]);
    let urls = cluster.urls.clone();
    let ctl = cluster.ctl(&old);
    repair_one_replica(&mut cluster, &ctl);

    // No majority agrees, so the operator must choose the replica to keep.
    cluster.ask(1, "corrupt 1 8");
    cluster.ask(2, "corrupt 1 9");
    assert_eq!(find_different(&ctl), json!(urls[..3]));
    let (code, refusal) = ctl.run(&["rebuild-replica", &urls[0], "1"]);
    assert_eq!(code, 3, "{refusal}");
    for at in [0, 2] {
        rebuild(&cluster, &ctl, at, &["--from", &urls[1]]);
    }
    check_repaired(&mut cluster, &ctl, "8");
}

#[test]
#[ignore = "long"]
fn todays_ctl_compares_and_rebuilds_replicas_of_both_releases() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut cluster = Cluster::start(Spread, &[&new, &old, &old]);
    let ctl = cluster.ctl(&new);
    repair_one_replica(&mut cluster, &ctl);
}

#[test]
#[ignore = "long"]
fn a_partial_backup_of_0_5_0_is_filled_and_restored() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut cluster = Cluster::start(Everywhere, &[&old; 3]);
    let ctl = cluster.ctl(&old);
    cluster.wait_for_writes(1);
    let mut restored = cluster.successor();
    let whole = restored.file("whole");
    let partial = restored.file("partial");
    ctl.until_done(&["backup", &whole]);

    cluster.wait_for_writes(2);
    let later_state = cluster.ask(0, "read 1");
    wait_until("the shard fails, and is skipped", || {
        cluster.ask(0, "poison 2");
        ctl.run(&["backup", &partial, "--skip-failed"]).1["skipped"] == json!([2])
    });
    drop(cluster);

    let (code, refusal) = try_restore(&new, &restored, 0, &partial, &[]);
    assert_eq!(code, 1, "{refusal}");
    restore_with(&new, &restored, 0, &partial, &["--fill-from", &whole]);
    restored.launch_all(&new);
    restored.settle();
    restored.check();
    assert!(restored.ask(0, "read 1").starts_with(&later_state), "a healthy shard has gone back in time");
    assert_eq!(versions(&mut restored), ["1"; SHARDS]);
}
