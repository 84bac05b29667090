//! Real builds of 0.4.0 beside today's: members with and without shards, their files, and `raftring-ctl`.

use std::fs::File;
use std::path::Path;

use raftring_member::{restore, restore_part};
use raftring_testkit::wait_until;
use serde_json::Value;

use crate::cluster::{Cluster, REPLICA};
use crate::ctl::{Ctl, urls_in};
use crate::sharded_cluster::Placement::{self, Everywhere, Spread};
use crate::sharded_cluster::{SHARDS, ShardedCluster};
use crate::{WRITES_BEYOND_LOG, builds, follow_the_other_release, programs, use_the_calls_of_0_3_0};

pub(crate) const COMMIT: &str = "a152860e";

/// After so many writes of each member to each shard, all shards have snapshots and have truncated their logs.
const WRITES_BEYOND_SHARD_LOG: usize = 12;

/// Starts three members, or four with spread shards so that each relays calls. Returns when the shards have snapshots.
pub(crate) fn start(placement: Placement, program: &Path) -> ShardedCluster {
    let members = if placement == Spread { 4 } else { 3 };
    let mut cluster = ShardedCluster::start(placement, &vec![program; members]);
    cluster.wait_for_writes(WRITES_BEYOND_SHARD_LOG);
    cluster
}

/// Restarts a member with its data directory. Even members stop gracefully, and odd ones are killed.
pub(crate) fn restart(cluster: &mut ShardedCluster, at: usize, program: &Path) {
    if at.is_multiple_of(2) {
        cluster.stop(at);
    } else {
        cluster.kill(at);
    }
    cluster.launch(at, program);
}

fn upgrade_and_roll_back(placement: Placement) {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = start(placement, &old.server);
    for program in [&new.server, &old.server] {
        for at in 0..cluster.initial {
            restart(&mut cluster, at, program);
            cluster.settle();
            cluster.check();
            if at == 0 {
                // This member is the only one of its release, so the other release admits it and sends it all snapshots.
                cluster.lose_disk(at);
                cluster.launch(at, program);
                cluster.settle();
                cluster.check();
            }
        }
        cluster.wait_for_writes(WRITES_BEYOND_SHARD_LOG);
    }
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_with_all_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back(Everywhere);
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back(Spread);
}

/// Goal: one release ends the moves that the other has begun, and then drains the last member of that release.
fn change_the_release_during_moves(from: &Path, to: &Path) {
    let mut cluster = ShardedCluster::start(Spread, &[from; 3]);
    cluster.wait_for_writes(WRITES_BEYOND_SHARD_LOG);
    cluster.launch_with_held_moves(3, from);
    wait_until("a snapshot arrives", || cluster.restored(3) > 0);
    for at in 0..3 {
        restart(&mut cluster, at, to);
        cluster.check();
        wait_until("the member sees the moves", || !cluster.ask(at, "moving").is_empty());
    }
    assert_eq!(cluster.ask(3, "local"), "", "a move has ended");

    restart(&mut cluster, 3, to);
    wait_until("the new member has its share", || cluster.ask(3, "local").split(' ').count() == 3);
    restart(&mut cluster, 2, from);
    cluster.settle();
    cluster.check();
    cluster.remove(0, 2);
    cluster.settle();
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_are_upgraded_while_replicas_move() {
    let Some((old, new)) = builds(COMMIT) else { return };
    change_the_release_during_moves(&old.server, &new.server);
}

#[test]
#[ignore = "long"]
fn members_are_rolled_back_while_replicas_move() {
    let Some((old, new)) = builds(COMMIT) else { return };
    change_the_release_during_moves(&new.server, &old.server);
}

#[test]
#[ignore = "long"]
fn members_of_both_releases_bootstrap_a_cluster_with_shards() {
    let Some((old, new)) = builds(COMMIT) else { return };
    ShardedCluster::start(Everywhere, &[&old.server, &new.server, &new.server]).check();
    ShardedCluster::start(Spread, &[&new.server, &old.server, &old.server, &new.server]).check();
}

/// In 0.4.0 the recovery from a replica that has missed a move leaves its shard without a leader.
#[test]
#[ignore = "long"]
fn no_recovery_begins_beside_0_4_0_and_one_that_it_has_left_unfinished_ends_after_an_upgrade() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = ShardedCluster::start(Spread, &[&*old.server; 6]);
    cluster.wait_for_writes(1);
    let (homes, _) = cluster.homes(0);
    let (survivor, moved, stays) = (homes[0], homes[1], homes[2]);
    let state = cluster.ask(survivor, "read 0");
    cluster.kill(survivor);
    cluster.remove(stays, moved);
    let (dead, others) = cluster.homes(0);
    let upgraded = others[0];
    cluster.kill(upgraded);
    for at in dead {
        cluster.kill(at);
    }
    cluster.launch(survivor, &old.server);
    cluster.launch(upgraded, &new.server);

    wait_until("the member refuses", || cluster.ask(upgraded, "recover 0").contains("of an earlier release"));
    let ctl = Ctl::new(&new.ctl, &cluster.urls[survivor]);
    wait_until("the command refuses", || {
        let (code, json) = ctl.run(&["recover-shard", "0", "--yes"]);
        assert_eq!(code, 3, "{json}");
        json["message"].as_str().is_some_and(|message| message.contains("upgrade it first"))
    });

    wait_until("0.4.0 begins a recovery", || {
        cluster.ask(survivor, "recover 0").contains("outcome is unknown")
    });
    assert!(cluster.ask(survivor, "leaderless").split(' ').any(|shard| shard == "0"));
    cluster.kill(survivor);
    cluster.launch(survivor, &new.server);
    assert!(cluster.ask(survivor, "read 0").starts_with(&state));
}

/// Starts the members of a restored cluster, and checks that they have all writes of the backup.
fn check_restored(mut cluster: ShardedCluster, program: &Path) {
    cluster.launch_all(program);
    cluster.settle();
    cluster.check();
}

/// Lets the `raftring-ctl` of a release restore a backup at one member. With `--part` among the flags it restores only a part.
fn restore_with(ctl: &Ctl, cluster: &ShardedCluster, at: usize, backup: &str, flags: &[&str]) {
    let directory = cluster.directory(at);
    let urls = cluster.urls[..cluster.initial].join(",");
    let arguments = ["restore", "--name=upgrade", backup, &directory, &cluster.urls[at], &urls];
    ctl.until_done(&[&arguments, flags].concat());
}

/// Goal: no running member of 0.4.0 can make up for what today's code fails to read.
fn open_the_files_of_0_4_0(placement: Placement) {
    let Some((old, new)) = builds(COMMIT) else { return };
    let mut cluster = start(placement, &old.server);
    let ctl = Ctl::new(&old.ctl, &cluster.urls[0]);
    let restored_today = cluster.successor();
    let restored_then = cluster.successor();
    let backup = cluster.path("backup");
    ctl.until_done(&["backup", &backup]);

    // The backup has taken snapshots, so these writes are only in the logs and in the journal.
    cluster.wait_for_writes(3);
    for at in 0..cluster.initial {
        cluster.kill(at);
    }
    cluster.launch_all(&new.server);
    cluster.settle();
    cluster.check();

    let file = File::open(&backup).expect("a file");
    restore(restored_today.directory(0), &restored_today.config(0), file).expect("a backup");
    restore_with(&ctl, &restored_then, 0, &backup, &[]);
    drop(cluster);
    check_restored(restored_today, &new.server);
    check_restored(restored_then, &new.server);
}

#[test]
#[ignore = "long"]
fn the_directories_and_the_backup_of_members_with_all_shards_open_whole() {
    open_the_files_of_0_4_0(Everywhere);
}

#[test]
#[ignore = "long"]
fn the_directories_and_the_backup_of_members_with_spread_shards_open_whole() {
    open_the_files_of_0_4_0(Spread);
}

#[test]
#[ignore = "long"]
fn the_parts_of_a_backup_and_restored_parts_open_whole() {
    let Some((old, new)) = builds(COMMIT) else { return };
    let cluster = start(Spread, &old.server);
    let ctl = Ctl::new(&old.ctl, &cluster.urls[0]);
    let restored_today = cluster.successor();
    let restored_then = cluster.successor();
    for at in 0..3 {
        let part = cluster.path(&format!("part-{at}"));
        ctl.until_done(&["backup", &part, &format!("--part={}/3", at + 1)]);
        let file = File::open(&part).expect("a file");
        restore_part(restored_today.directory(at), &restored_today.config(at), file).expect("a part");
        restore_with(&ctl, &restored_then, at, &part, &["--part"]);
    }
    drop(cluster);
    check_restored(restored_today, &new.server);
    check_restored(restored_then, &new.server);
}

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    let Some((old, new)) = programs(COMMIT) else { return };
    let mut cluster = Cluster::start([&old, &old, &old]);
    cluster.wait_for_writes(WRITES_BEYOND_LOG);
    wait_until("the cluster packs writes", || (0..3).all(|at| cluster.protocol(at) == 2));
    let backup = cluster.backup(0);
    for (program, other) in [(&new, &old), (&old, &new)] {
        cluster.stop(0);
        cluster.launch(0, program);
        cluster.check();
        follow_the_other_release(&mut cluster, 0, program);
        use_the_calls_of_0_3_0(&mut cluster, 0, program, other);
        for at in 1..3 {
            cluster.kill(at);
            cluster.launch(at, program);
            cluster.check();
        }
    }
    cluster.restore(backup, &new);
    cluster.check();
}

/// Checks that `status` lists exactly these members, each with its own report.
pub(crate) fn check_status(ctl: &Ctl, urls: &[String]) -> Value {
    let mut status = Value::Null;
    wait_until("the status lists the members", || {
        status = ctl.until_done(&["status"]);
        urls_in(&status) == urls
    });
    assert_eq!(status["name"], "upgrade");
    assert!(urls.iter().any(|url| status["leader"] == *url), "{status}");
    for (at, url) in urls.iter().enumerate() {
        assert_eq!(status["members"][at]["status"]["url"], *url, "{status}");
    }
    status
}

/// The backup is restored by today's crate, for the program `today`.
fn operate_members_without_shards(ctl: &Path, server: &Path, today: &Path) {
    let mut cluster = Cluster::start([server; 3]);
    cluster.launch(REPLICA, server);
    cluster.check();
    let ctl = Ctl::new(ctl, &cluster.urls[0]);
    check_status(&ctl, &cluster.urls);
    ctl.until_done(&["transfer-leadership", &cluster.urls[1]]);
    ctl.remove(&cluster.urls[REPLICA]);
    cluster.wait_for_removal(REPLICA);
    check_status(&ctl, &cluster.urls[..REPLICA]);
    let backup = cluster.backup_with(&ctl);
    cluster.restore(backup, today);
    cluster.check();
}

fn operate_members_with_spread_shards(ctl: &Path, server: &Path) {
    let mut cluster = ShardedCluster::start(Spread, &[server; 4]);
    cluster.check();
    let ctl = Ctl::new(ctl, &cluster.urls[0]);
    let status = check_status(&ctl, &cluster.urls[..4]);
    assert_eq!(status["shards"]["count"], SHARDS);
    assert_eq!(status["shards"]["spread"]["replicas"], 3);
    ctl.until_done(&["suspend-moves", "1h"]);
    wait_until("the suspension shows", || {
        ctl.until_done(&["status"])["shards"]["spread"]["suspended_until"].is_u64()
    });
    ctl.until_done(&["resume-moves"]);

    // No member has all shards, so the command must find each one.
    let restored = cluster.successor();
    let backup = restored.path("backup");
    assert_eq!(ctl.until_done(&["backup", &backup])["shards"], SHARDS);
    ctl.remove(&cluster.urls[3]);
    cluster.wait_for_removal(3);
    ctl.until_done(&["wait", "--balanced", "--can-lose-voter", "--timeout=1m"]);
    check_status(&ctl, &cluster.urls[..3]);
    cluster.check();
    drop(cluster);
    restore_with(&ctl, &restored, 0, &backup, &[]);
    check_restored(restored, server);
}

#[test]
#[ignore = "long"]
fn todays_ctl_operates_members_of_0_4_0() {
    let Some((old, new)) = builds(COMMIT) else { return };
    operate_members_without_shards(&new.ctl, &old.server, &new.server);
    operate_members_with_spread_shards(&new.ctl, &old.server);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_4_0_operates_todays_members() {
    let Some((old, new)) = builds(COMMIT) else { return };
    operate_members_without_shards(&old.ctl, &new.server, &new.server);
    operate_members_with_spread_shards(&old.ctl, &new.server);
}
