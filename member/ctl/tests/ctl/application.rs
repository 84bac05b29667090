//! The commands for the application's state: its version, checks, rebuilds, and a poison write.

use std::fs::{self, File};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc;

use raftring_member::Layout;
use raftring_testkit::{Process, wait_for};
use serde_json::{Value, json};

use crate::fixtures::Site;
use crate::sharded::{Running, start, start_with, status_when};
use crate::spread::remove;

fn has_problem(status: &Value, text: &str) -> bool {
    status["problems"].to_string().contains(text)
}

#[test]
#[ignore = "long"]
fn check_names_a_replica_that_differs_and_a_rebuild_repairs_it() {
    let site = Site::new();
    let members = start_with(&site, "data", 0..3, Layout::spread(4, 3), |_, _| {});
    members[0].write_all();
    site.expect(0, "wait --can-lose-voter");
    assert!(site.expect(0, "check").contains("No difference among 12 replicas of 4 shards."));

    members[2].faults.adds_noise.store(true, SeqCst);
    members[2].write(1, "a");
    wait_for("the replica has the write", || {
        let replica = members[2].shards.all().nth(1)?.local()?;
        replica.read(|_| ()).wait().ok()
    });
    members[2].faults.adds_noise.store(false, SeqCst);
    let odd = site.url(2);
    assert!(site.expect(7, "check").contains(&format!("shard 1: the state differs at {odd};")));
    assert_eq!(site.json(7, "check 1")["checks"][0]["different"], json!([odd]));
    site.expect(0, "check 0 2-3");
    status_when(&site, |status| has_problem(status, &format!("rebuild-replica {odd} 1")));

    assert!(site.expect(2, &format!("rebuild-replica {odd} 4")).contains("give shards from 0 to 3"));
    assert!(site.expect(0, &format!("rebuild-replica {odd} 1")).contains("replaced-shard-*"));
    status_when(&site, |status| status["problems"] == json!([]) && status["can_lose_voter"] == true);
    assert!(site.expect(0, "check").contains("12 replicas"));
}

#[test]
#[ignore = "long"]
fn if_all_replicas_differ_the_operator_chooses_the_one_that_is_copied() {
    let site = Site::new();
    let members = start(&site, "data", 3, 1);
    let write_with_noise_from = |first: usize| {
        for member in &members[first..] {
            member.faults.adds_noise.store(true, SeqCst);
        }
        members[0].write(0, "a");
        for member in &members {
            member.states();
            member.faults.adds_noise.store(false, SeqCst);
        }
    };
    write_with_noise_from(1);
    write_with_noise_from(2);
    assert!(site.expect(7, "check").contains("no majority agrees"));
    status_when(&site, |status| has_problem(status, "choose-replica URL 0"));
    // A member can tell the others of its difference before its own status shows it.
    for member in &members {
        wait_for("the member lists its difference", || {
            member.shards.status().shards?.different.first().copied()
        });
    }
    assert!(site.expect(3, "backup file").contains("differ at each member that responds: 0"));
    assert!(site.expect(3, &format!("rebuild-replica {} 0", site.url(0))).contains("choose-replica"));

    for at in [0, 2] {
        let rebuild = format!("rebuild-replica {} 0 --from {}", site.url(at), site.url(1));
        wait_for("the rebuild begins", || (site.run(&rebuild).code == Some(0)).then_some(()));
        site.expect(0, "wait --can-lose-voter");
    }
    site.expect(0, "check");
    assert_eq!(Vec::from_iter(members.iter().flat_map(Running::states)), [b"a~a"; 3]);
    status_when(&site, |status| status["problems"] == json!([]));
}

/// The answers are equal, so only digests show the difference.
#[test]
#[ignore = "long"]
fn a_rebuild_is_refused_while_the_other_replicas_differ_although_no_check_has_run() {
    let site = Site::new();
    let members = start(&site, "data", 3, 1);
    site.expect(0, "wait --can-lose-voter");
    members[0].faults.adds_noise.store(true, SeqCst);
    members[0].write(0, "a");

    let refusal = site.expect(3, &format!("rebuild-replica {} 0", site.url(2)));
    assert!(
        refusal.contains("not known to agree (their digests are") && refusal.contains("--from"),
        "{refusal}"
    );
    assert_eq!(site.json(7, "check")["checks"][0]["different"], json!([site.url(0)]));
}

/// The answers are equal, so without a check the leaving replicas would be deleted, and a wrong leader would be copied.
#[test]
#[ignore = "long"]
fn a_removal_finds_a_hidden_difference_and_keeps_the_right_replicas() {
    let site = Site::new();
    let members = start_with(&site, "data", 0..4, Layout::spread(4, 3), |_, _| {});
    site.expect(0, "wait --balanced --can-lose-voter");
    members[0].faults.adds_noise.store(true, SeqCst);
    members[0].write_all();

    let report = remove(&site, &site.url(1));
    let odd = site.url(0);
    assert!(report.contains(&format!("the state differs at {odd};")), "{report}");
    wait_for("the removed member keeps a replica", || {
        let mut files = fs::read_dir(site.path("data1")).ok()?.flatten();
        files.find(|file| file.file_name().to_string_lossy().contains("-shard-"))
    });
    let checks = site.json(7, "check")["checks"].take();
    for check in checks.as_array().expect("a list") {
        assert!([json!([]), json!([odd])].contains(&check["different"]), "{check}");
    }
}

#[test]
#[ignore = "long"]
fn a_member_whose_state_machine_hangs_is_removed_without_its_digest() {
    let site = Site::new();
    let members = start_with(&site, "data", 0..4, Layout::spread(1, 3), |_, _| {});
    site.expect(0, "wait --balanced --can-lose-voter");
    members[0].write_all();
    let replica_of = |member: &Running| member.shards.all().next()?.local();
    let (at, replica) =
        members.iter().enumerate().find_map(|(at, it)| Some((at, replica_of(it)?))).expect("a replica");
    let (hangs, has_hung) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let _read = replica.read(move |_| hangs.send(()).map(|()| released.recv().is_ok()).is_ok());
    has_hung.recv().expect("the read begins");

    let notes = File::create(site.path("notes")).expect("a file");
    let _removal = Process::spawn(site.command(&format!("remove --yes {}", site.url(at))).stderr(notes));
    wait_for("the removal goes on", || {
        fs::read_to_string(site.path("notes"))
            .ok()
            .filter(|notes| notes.contains("1 shard could not be compared"))
    });
    drop(release);
}

#[test]
#[ignore = "long"]
fn a_replica_whose_digest_panics_is_named_and_is_no_source_of_a_rebuild() {
    let site = Site::new();
    let members = start(&site, "data", 3, 2);
    site.expect(0, "wait --can-lose-voter");
    members[1].faults.has_broken_digest.store(true, SeqCst);
    let (broken, other) = (site.url(1), site.url(2));

    let report = site.expect(7, "check");
    assert!(report.contains(&format!("shard 1: {broken} was not compared: `digest` has failed")), "{report}");
    assert!(report.contains("No difference among 4 replicas"), "{report}");
    assert!(
        site.expect(3, &format!("rebuild-replica {other} 0")).contains(&format!("{broken} was not compared"))
    );
    site.expect(0, &format!("rebuild-replica {broken} 0"));
}

#[test]
#[ignore = "long"]
fn a_rebuild_of_many_shards_skips_those_that_are_not_at_the_member() {
    let site = Site::new();
    let members = start_with(&site, "data", 0..4, Layout::spread(4, 3), |_, _| {});
    site.expect(0, "wait --balanced --can-lose-voter");
    let local = members[3].shards.all().filter(|shard| shard.local().is_some());
    let local = Vec::from_iter(local.map(|shard| shard.number()));
    assert_eq!(local.len(), 3);
    assert_eq!(site.json(0, &format!("rebuild-replica {} 0-3", site.url(3)))["rebuilding"], json!(local));
    site.expect(0, "wait --balanced --can-lose-voter");
}

#[test]
#[ignore = "long"]
fn a_poison_write_is_listed_and_the_other_shards_are_backed_up() {
    let site = Site::new();
    let members = start(&site, "data", 3, 4);
    members[0].write_all();
    site.expect(0, "backup old");
    members[0].write_all();
    for member in &members {
        member.faults.panics.store(true, SeqCst);
    }
    drop(members[0].shards.all().nth(2).expect("a shard").write("poison"));
    let status = status_when(&site, |status| {
        let members = status["members"].as_array().into_iter().flatten().map(|it| &it["status"]["shards"]);
        let is_down = |shards: &Value| shards["failed"] == json!([2]) || shards["leaderless"] == json!([2]);
        members.clone().all(is_down)
            && members.filter(|it| it["failed"] == json!([2])).count() >= 2
            && has_problem(status, "a bad write")
    });
    assert!(has_problem(&status, "a bad write"), "{status}");
    status_when(&site, |status| has_problem(status, "shard 2 has failed"));
    assert!(site.expect(3, &format!("rebuild-replica {} 2", site.url(0))).contains("a bad write"));
    assert!(site.expect(3, "backup new").contains("--skip-failed"));
    site.expect(7, "wait --can-lose-voter --timeout 1s");
    site.expect(0, "wait --can-lose-voter --skip-failed");
    assert_eq!(site.json(0, "backup new --skip-failed")["skipped"], json!([2]));
    let failed = members
        .iter()
        .position(|it| it.shards.status().shards.is_some_and(|it| it.failed == [2]))
        .expect("a member");
    assert!(site.expect(1, &format!("log data{failed} --shard 2")).contains("in use"));
    drop(members);
    assert!(site.expect(0, &format!("log data{failed} --shard 2")).contains("poison"));
    assert!(site.expect(1, "log data0 --shard 4").contains("no replica of shard 4"));

    let name = site.config(0, 1).name;
    let restore = format!("restore --name {name} new restored0 {}", site.url(0));
    assert!(site.expect(1, &restore).contains("--fill-from"));
    site.expect(0, &format!("{restore} --fill-from old"));
    assert_eq!(start(&site, "restored", 1, 4)[0].states(), [&b"0;0;"[..], b"1;1;", b"2;", b"3;3;"]);
}

#[test]
fn a_backup_is_restored_into_more_shards() {
    let site = Site::new();
    let members = start(&site, "data", 1, 2);
    members[0].shards.of("key").write("key").wait().expect("a write");
    site.expect(0, "backup file");
    drop(members);
    let restore = format!("restore --name {} file restored0 {}", site.config(0, 1).name, site.url(0));
    assert!(site.expect(1, &format!("{restore} --shards 5")).contains("give a multiple of 2"));
    site.expect(0, &format!("{restore} --shards 6"));
    let members = start(&site, "restored", 1, 6);
    assert_eq!(members[0].states().concat(), b"key");
    assert_eq!(members[0].shards.of("key").query("").wait(), Ok(b"key".into()));
}

#[test]
#[ignore = "long"]
fn status_shows_the_versions_and_the_switch_waits_for_its_release() {
    let site = Site::new();
    let start = |version: u16| {
        start_with(&site, "data", 0..2, Layout::everywhere(1), |_, config| config.app_version = version)
    };
    let members = start(1);
    assert!(site.expect(0, "hold-version").contains("stays at version 1"));
    drop(members);
    let _members = start(2);
    let status =
        status_when(&site, |status| status["problems"] == json!([]) && status["app_version_held"] == true);
    assert_eq!(
        (&status["app_version"], &status["members"][1]["status"]["app_version"]),
        (&json!(1), &json!(2))
    );
    assert!(site.run("status").out.contains("application version: 1, held until `release-version`"));
    site.expect(0, "release-version");
    status_when(&site, |status| status["app_version"] == 2);
}
