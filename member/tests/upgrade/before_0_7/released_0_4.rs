//! Real builds of 0.4.0 beside today's: members with and without shards, their files, and `raftring-ctl`.

use std::fs::File;

use raftring_member::{restore, restore_part};
use raftring_testkit::release::{Build, V0_4};
use raftring_testkit::{Ctl, wait_until};

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::{self, Everywhere, Spread};
use crate::operations::{
    check_restored, operate_members_with_spread_shards, operate_members_without_shards, restore_with,
};
use crate::rolling::{start, upgrade_and_roll_back_with_shards, upgrade_and_roll_back_without_shards};

#[test]
#[ignore = "long"]
fn members_with_all_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_with_shards(V0_4, Everywhere);
}

#[test]
#[ignore = "long"]
fn members_with_spread_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_with_shards(V0_4, Spread);
}

/// Goal: one release ends the moves that the other has begun, and then drains the last member of that release.
fn change_the_release_during_moves(from: &Build, to: &Build) {
    let mut cluster = Cluster::start(Spread, &[from; 3]);
    cluster.wait_for_snapshots();
    // No move of a replica to this member ends.
    cluster.launch_with(3, from, &[("HOLD_RESTORES", "1")]);
    wait_until("a snapshot arrives", || cluster.restored(3) > 0);
    for at in 0..3 {
        cluster.restart(at, to);
        cluster.check();
        wait_until("the member sees the moves", || !cluster.ask(at, "moving").is_empty());
    }
    assert_eq!(cluster.ask(3, "local"), "", "a move has ended");

    cluster.restart(3, to);
    wait_until("the new member has its share", || cluster.ask(3, "local").split(' ').count() == 3);
    cluster.restart(2, from);
    cluster.settle();
    cluster.check();
    cluster.remove(0, 2);
    cluster.settle();
    cluster.check();
}

#[test]
#[ignore = "long"]
fn members_are_upgraded_while_replicas_move() {
    let Some((old, new)) = builds(V0_4) else { return };
    change_the_release_during_moves(&old, &new);
}

#[test]
#[ignore = "long"]
fn members_are_rolled_back_while_replicas_move() {
    let Some((old, new)) = builds(V0_4) else { return };
    change_the_release_during_moves(&new, &old);
}

#[test]
#[ignore = "long"]
fn members_of_both_releases_bootstrap_a_cluster_with_shards() {
    let Some((old, new)) = builds(V0_4) else { return };
    Cluster::start(Everywhere, &[&old, &new, &new]).check();
    Cluster::start(Spread, &[&new, &old, &old, &new]).check();
}

/// The members that run, with a replica of shard 0 and without one.
fn homes(cluster: &mut Cluster) -> (Vec<usize>, Vec<usize>) {
    let running = cluster.running();
    running.into_iter().partition(|at| cluster.ask(*at, "local").split(' ').any(|shard| shard == "0"))
}

/// In 0.4.0 the recovery from a replica that has missed a move leaves its shard without a leader.
#[test]
#[ignore = "long"]
fn no_recovery_begins_beside_0_4_0_and_one_that_it_has_left_unfinished_ends_after_an_upgrade() {
    let Some((old, new)) = builds(V0_4) else { return };
    let mut cluster = Cluster::start(Spread, &[&old; 6]);
    cluster.wait_for_writes(1);
    let [survivor, moved, stays] = homes(&mut cluster).0[..] else { panic!("shard 0 has three replicas") };
    let state = cluster.ask(survivor, "read 0");
    cluster.kill(survivor);
    cluster.remove(stays, moved);
    let (dead, others) = homes(&mut cluster);
    let upgraded = others[0];
    cluster.kill(upgraded);
    for at in dead {
        cluster.kill(at);
    }
    cluster.launch(survivor, &old);
    cluster.launch(upgraded, &new);

    wait_until("the member refuses", || {
        cluster.ask(upgraded, "recover 0").contains("runs an earlier release")
    });
    let ctl = Ctl::new(&new.ctl, &cluster, survivor);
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
    cluster.launch(survivor, &new);
    assert!(cluster.ask(survivor, "read 0").starts_with(&state));
}

/// Goal: no running member of 0.4.0 can make up for what today's code fails to read.
fn open_the_files(kind: Kind) {
    let Some((old, new)) = builds(V0_4) else { return };
    let mut cluster = start(kind, &old);
    let restored_today = cluster.successor();
    let restored_then = cluster.successor();
    let backup = cluster.file("backup");
    cluster.ctl(&old).until_done(&["backup", &backup]);

    // The backup has taken snapshots, so these writes are only in the logs and in the journal.
    cluster.wait_for_writes(3);
    cluster.kill_all();
    cluster.launch_all(&new);
    cluster.settle();
    cluster.check();

    let file = File::open(&backup).expect("a file");
    restore(restored_today.directory(0), &restored_today.config(0), file).expect("a backup");
    restore_with(&old, &restored_then, 0, &backup, &[]);
    drop(cluster);
    check_restored(restored_today, &new);
    check_restored(restored_then, &new);
}

#[test]
#[ignore = "long"]
fn the_directories_and_the_backup_of_members_with_all_shards_open_whole() {
    open_the_files(Everywhere);
}

#[test]
#[ignore = "long"]
fn the_directories_and_the_backup_of_members_with_spread_shards_open_whole() {
    open_the_files(Spread);
}

#[test]
#[ignore = "long"]
fn the_parts_of_a_backup_and_restored_parts_open_whole() {
    let Some((old, new)) = builds(V0_4) else { return };
    let cluster = start(Spread, &old);
    let ctl = cluster.ctl(&old);
    let restored_today = cluster.successor();
    let restored_then = cluster.successor();
    for at in 0..3 {
        let part = cluster.file(&format!("part-{at}"));
        ctl.until_done(&["backup", &part, &format!("--part={}/3", at + 1)]);
        let file = File::open(&part).expect("a file");
        restore_part(restored_today.directory(at), &restored_today.config(at), file).expect("a part");
        restore_with(&old, &restored_then, at, &part, &["--part"]);
    }
    drop(cluster);
    check_restored(restored_today, &new);
    check_restored(restored_then, &new);
}

#[test]
#[ignore = "long"]
fn members_without_shards_are_upgraded_and_rolled_back_under_writes() {
    upgrade_and_roll_back_without_shards(V0_4);
}

#[test]
#[ignore = "long"]
fn todays_ctl_operates_members_of_0_4_0() {
    let Some((old, new)) = builds(V0_4) else { return };
    operate_members_without_shards(&new, &old, &new);
    operate_members_with_spread_shards(&new, &old, &new);
}

#[test]
#[ignore = "long"]
fn the_ctl_of_0_4_0_operates_todays_members() {
    let Some((old, new)) = builds(V0_4) else { return };
    operate_members_without_shards(&old, &new, &new);
    operate_members_with_spread_shards(&old, &new, &new);
}
