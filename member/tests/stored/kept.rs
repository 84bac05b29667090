//! The replicas of the [clusters](crate::clusters) that have diverged, that are kept, or that were set aside.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use raftring_member::offline::{fill_backup, read_set_aside, restore};
use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get};
use raftring_member::{Failure, Problem, ShardHealth, Shards};
use raftring_testkit::{PATIENCE, wait_for, wait_until};

use crate::clusters::{Cluster, RELEASES, SPREAD, assert_continues, since};
use crate::words::{Words, local_state, text_of};
use crate::{retry, settle};

/// The shard whose replica at member 2 has diverged.
const SHARD: u16 = 1;
const KEPT_NOISE: u64 = 7;

fn health(member: &Shards<Words>) -> ShardHealth {
    member.status().shards.expect("it has shards")
}

/// The name of the directory that member 2 keeps.
fn kept_name(cluster: &Cluster) -> String {
    let entries = fs::read_dir(cluster.path("2")).expect("a directory").flatten();
    let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.find(|name| name.starts_with("replaced-shard-1-")).expect("a kept replica")
}

fn kept_directory(cluster: &Cluster) -> PathBuf {
    cluster.path("2").join(kept_name(cluster))
}

/// Restores a kept state together with the other shards of the backup, and checks that it is the state of the kept replica.
#[track_caller]
fn check_saved_state(cluster: &Cluster, file: &Path) {
    let backup =
        fill_backup(File::open(file).expect("a file"), cluster.open("backup"), None).expect("two backups");
    restore(cluster.directory(0), &cluster.shards_config(0), backup).expect("a backup");
    let members = cluster.start_shards(SPREAD, [0]);
    let shard = members[0].all().nth(SHARD.into()).expect("a shard");
    let state = wait_for("the replica runs", || local_state(&shard));
    assert_continues(&state.text(), &cluster.lines("kept.txt")[usize::from(SHARD)]);
    assert_eq!(state.header.expect("a header").noise, KEPT_NOISE);
}

#[test]
#[ignore = "long"]
fn a_kept_replica_is_listed_and_a_diverged_one_is_rebuilt() {
    for release in since("0.5.0") {
        let cluster = Cluster::unpack(release, "repaired");
        let kept = kept_name(&cluster);
        let members = cluster.start_shards(SPREAD, 0..3);
        let listed =
            wait_for("a kept replica", || Some(health(&members[2])).filter(|it| !it.kept.is_empty()));
        assert_eq!(Vec::from_iter(listed.kept.iter().map(|(name, _)| name)), [&kept]);
        if release == "0.9.0" {
            assert_eq!(listed.unsaved, [kept.replace("replaced-", "unsaved-")]);
        }

        let shard = members[2].all().nth(SHARD.into()).expect("a shard");
        // 0.5.0 did not store which replicas have diverged. The states here have no digest, so no check can find that again.
        if release != "0.5.0" {
            wait_until("the mark shows", || health(&members[2]).different == [SHARD]);
            retry(|| shard.rebuild(&cluster.urls[2]));
            wait_until("the marked replica is kept too", || health(&members[2]).kept.len() == 2);
        }
        settle(&members);
        for (shard, words) in members[2].all().zip(cluster.lines("words.txt")) {
            assert_continues(&text_of(&shard), &words);
        }
        let state = wait_for("the replica runs", || local_state(&shard));
        assert_eq!(state.header.expect("a header").noise, 0);
    }
}

/// The rebuild is in a snapshot of the root group for 0.7.0 and 0.8.0, and in its log for the others. The member of the diverged
/// replica stays down, because it would report its own mark.
#[test]
fn the_history_and_the_table_remember_a_rebuild_and_a_divergence() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    for release in since("0.6.0") {
        let cluster = Cluster::unpack(release, "repaired");
        let members = cluster.start_shards(SPREAD, [0, 1]);
        let diverged = &cluster.urls[2];
        let is_mark = |problem: &Problem| matches!(problem, Problem::DifferentReplica { shard: Some(SHARD), url, .. } if url == diverged);
        wait_until("the mark shows", || members[0].status().problems.iter().any(is_mark));

        let call = format!("has called `rebuild-replica {diverged} {SHARD}`");
        wait_until("the history has the rebuild", || {
            let events = get(&cores, &GetOptions::within(PATIENCE), &cluster.urls[0], "/events");
            String::from_utf8_lossy(&events.expect("a response").body).contains(&call)
        });
    }
}

#[test]
fn the_state_of_a_kept_replica_is_saved_and_restored() {
    for release in since("0.5.0") {
        let cluster = Cluster::for_restore(release, "repaired", 1);
        let mut config = cluster.shards_config(0);
        config.url = cluster.lines("urls.txt").swap_remove(2);
        let state = cluster.new_shard();
        let saved = Shards::open(kept_directory(&cluster), config, SPREAD, move |_, _| Ok(state.clone()));
        let Err(Failure::KeptReplica(Some(file))) = saved else { panic!("{saved:?}") };
        check_saved_state(&cluster, &file);
    }
}

#[test]
fn a_state_that_a_release_has_saved_is_restored() {
    let cluster = Cluster::for_restore("0.8.0", "repaired", 1);
    check_saved_state(&cluster, &kept_directory(&cluster).join("state.backup"));
    let cluster = Cluster::for_restore("0.9.0", "repaired", 1);
    check_saved_state(&cluster, &cluster.path("state.backup"));
}

#[test]
#[ignore = "long"]
fn a_recovered_shard_goes_on_and_its_former_replicas_have_the_lost_writes() {
    for release in RELEASES {
        let cluster = Cluster::unpack(release, "recovered");
        let members = cluster.check_shards(SPREAD, "words.txt");
        // 0.4.0 deleted such replicas.
        if release == "0.4.0" {
            continue;
        }
        let set_aside = wait_for("two replicas are listed", || {
            let directories = members.iter().enumerate().flat_map(|(at, member)| {
                let directory = cluster.directory(at);
                health(member).set_aside.into_iter().map(move |name| directory.join(name))
            });
            Some(Vec::from_iter(directories)).filter(|directories| directories.len() == 2)
        });
        for directory in set_aside {
            let state = read_set_aside(directory, |_| Ok(cluster.new_shard())).expect("a state");
            assert_continues(&state.text(), &cluster.lines("set-aside.txt")[0]);
        }
    }
}
