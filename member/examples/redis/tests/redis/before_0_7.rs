//! Real builds of 0.5.0 and 0.6.0 beside today's: `tests/run.sh old_upgrades`.

use std::time::Duration;
use std::{fs, thread};

use raftring_testkit::release::{V0_5, V0_6};
use raftring_testkit::{Ctl, wait_for, wait_until};

use crate::cluster::Cluster;
use crate::mixed::{Kept, Mixed, builds, directories, key_of, read_database};
use crate::released_0_7::upgrade_all_and_roll_one_back;
use crate::resources::{Volume, fill};

#[test]
#[ignore = "long"]
fn the_trees_and_the_history_of_0_6_0_open_whole_and_a_member_is_rolled_back() {
    upgrade_all_and_roll_one_back(V0_6);
}

/// Goal: no sweep of either release deletes rows of a replica that runs, or that either release has rebuilt.
#[test]
#[ignore = "long"]
fn members_are_upgraded_and_one_is_rolled_back_without_losing_a_row() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut mixed = Mixed::start(&old, &[0, 1, 2], 4);
    mixed.check(0, &old);
    mixed.ctl(&old, "hold-version");
    let mut kept = Vec::new();
    let replaced = mixed.rebuild(0, &old);
    mixed.cluster.stop(0);
    kept.push(Kept::read(&mixed.cluster, 0, replaced));
    mixed.launch(0, &new);
    mixed.check(0, &new);
    for (command, note) in [("shards", "reports no load"), ("events", "so the history lacks")] {
        let output = Ctl::new(&new.ctl, &mixed.cluster, 0).command(&[command]).output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert!(output.status.success() && text.contains(note), "{text}");
    }
    for at in [1, 2] {
        mixed.increment(at);
        mixed.cluster.kill(at);
        mixed.launch(at, &new);
        mixed.check(at, &new);
    }

    let replaced = mixed.rebuild(1, &new);
    mixed.cluster.stop(0);
    kept.push(Kept::read(&mixed.cluster, 0, replaced));
    mixed.launch(0, &new);

    // Release 0.5.0 refuses a converted database, and leaves it as it is. So a member goes back with an empty directory.
    mixed.cluster.stop(1);
    let converted = read_database(&mixed.cluster, 1);
    let refused = mixed.cluster.command_of(&old.server, 1).output().expect("it starts");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("rejoin with an empty directory"),
        "{refused:?}"
    );
    assert_eq!(read_database(&mixed.cluster, 1), converted);
    mixed.cluster.lose_disk(1);
    mixed.launch(1, &old);
    mixed.check(1, &old);
    mixed.cluster.stop(1);
    mixed.launch(1, &new);
    mixed.ctl(&new, "release-version");
    mixed.check(1, &new);

    // A replica moves to a new member. The deletion of its rows shows that a sweep has run.
    let keys =
        Vec::from_iter(directories(&mixed.cluster, 0, "shard-").into_iter().map(|it| (key_of(&it), it)));
    mixed.launch(3, &new);
    let (moved, _) = wait_for("a replica leaves", || keys.iter().find(|(_, directory)| !directory.exists()));
    mixed.check(3, &new);
    let mut uptime = Duration::from_millis(500);
    wait_until("its rows are deleted", || {
        thread::sleep(uptime);
        uptime *= 2;
        mixed.cluster.stop(0);
        for kept in &kept {
            kept.check(&mixed.cluster);
        }
        let is_swept = !read_database(&mixed.cluster, 0).contains_key(moved);
        mixed.launch(0, &new);
        is_swept
    });
    mixed.check(0, &new);
}

/// Goal: the writes that a recovery of 0.5.0 has lost are kept, whichever release has set their replica aside.
#[test]
#[ignore = "long"]
fn replicas_that_are_set_aside_keep_their_rows() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut mixed = Mixed::start(&old, &[0, 1, 2, 3, 4], 1);
    mixed.check(0, &old);
    let homes = Vec::from_iter((0..5).filter(|at| !directories(&mixed.cluster, *at, "shard-").is_empty()));
    let [survivor, first, second] = homes[..] else { panic!("the replicas are at {homes:?}") };
    // Otherwise a slow test would see the replicas of the stopped members replaced.
    mixed.ctl(&old, "suspend-moves 1h");
    mixed.cluster.stop(survivor);
    mixed.increment(first);
    let lost_value = mixed.value;
    mixed.cluster.kill(first);
    mixed.cluster.kill(second);
    mixed.launch(survivor, &old);
    mixed.ctl(&old, "recover-shard 0 --yes");
    mixed.value -= 1;
    mixed.increment(survivor);

    let mut kept = Vec::new();
    for (at, build) in [(first, &old), (second, &new)] {
        mixed.launch(at, build);
        let directory = wait_for("the replica is set aside", || {
            directories(&mixed.cluster, at, "set-aside-shard-0-").pop()
        });
        mixed.cluster.stop(at);
        kept.push((at, directory));
        mixed.launch(at, &new);
    }
    mixed.ctl(&new, "resume-moves");
    mixed.check(first, &new);
    // After the kills, the lost writes may be only in the logs. The saved state must have them too.
    for (at, directory) in kept {
        assert!(mixed.save(at, &directory).contains("is saved in"));
        Kept::read(&mixed.cluster, at, directory).check_counters(lost_value);
    }
}

#[test]
#[ignore = "long"]
fn keys_that_have_expired_in_0_5_are_deleted_after_the_last_member_is_upgraded() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut mixed = Mixed::start(&old, &[0, 1, 2], 2);
    mixed.cluster.exchange(0, &String::from_iter((0..10).map(|key| format!("SET old{key} x EX 1;"))));
    mixed.check(0, &old);
    for at in 0..3 {
        mixed.cluster.kill(at);
        mixed.launch(at, &new);
        mixed.check(at, &new);
    }
    wait_until("the backup has no expired key", || {
        mixed.ctl(&new, "backup file");
        !fs::read(mixed.cluster.path("file")).expect("a file").windows(3).any(|bytes| bytes == b"old")
    });
    mixed.check(0, &new);
}

#[test]
#[ignore = "long"]
fn a_conversion_without_room_names_both_numbers_and_leaves_the_disk_as_it_was() {
    let Some((old, new)) = builds(V0_5) else { return };
    let mut cluster = Cluster::new(1, 2);
    let Some(_volume) = Volume::mount(cluster.directory(0), 256) else { return };
    cluster.start_program(&old.server, &[0]);
    assert_eq!(fill(&cluster, 24, ""), Ok(()));
    cluster.stop(0);
    let volume = rustix::fs::statvfs(cluster.directory(0)).expect("a volume");
    let other_data = vec![1; (volume.f_bavail * volume.f_frsize - (20 << 20)) as usize];
    fs::write(cluster.path("0/other"), other_data).expect("a file");

    let refused = cluster.command_of(&new.server, 0).output().expect("it starts");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(text.contains("MiB, and the disk has") && !cluster.path("0/database/trees").exists(), "{text}");
    cluster.start_program(&old.server, &[0]);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), ":384\r\n");
    cluster.stop(0);

    fs::remove_file(cluster.path("0/other")).expect("it is deleted");
    cluster.start(&[0]);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), ":384\r\n");
}
