//! Clusters with spread shards.

use std::fs::{self, File};
use std::ops::Range;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use raftring_member::Layout;
use raftring_testkit::{Process, wait_for};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixtures::{Site, has};
use crate::sharded::{Running, begin_held_backup, contents, start, start_with, status_when};

const SHARDS: u16 = 8;
const LAYOUT: Layout = Layout::spread(SHARDS, 3);
pub(crate) const BALANCED: &str = "wait --balanced --timeout 2m";

/// Returns when these members have their shares.
fn spread(site: &Site, prefix: &str, members: Range<usize>) -> Vec<Running> {
    let members = start_with(site, prefix, members, LAYOUT, |_, _| {});
    site.expect(0, BALANCED);
    members
}

fn local(member: &Running) -> Vec<u16> {
    member.shards.status().shards.expect("it has shards").local
}

#[track_caller]
fn await_gauge(member: &Running, name: &str, level: usize) {
    has(include_str!("../../../docs/reference.md"), &format!("`{name}`"));
    let is_it = |line: &str| {
        line.starts_with(&format!("raftring_member_{name}{{")) && line.ends_with(&format!(" {level}"))
    };
    wait_for(name, || member.shards.transport().metrics_text().lines().any(is_it).then_some(()));
}

#[track_caller]
fn await_text(site: &Site, arguments: &str, parts: &[&str]) {
    wait_for(parts.join(", "), || {
        let run = site.run(arguments);
        parts.iter().all(|part| run.out.contains(part) || run.err.contains(part)).then_some(())
    });
}

/// A removal is rightly refused while replicas lag, as on a busy machine. Returns the command's notes.
#[track_caller]
pub(crate) fn remove(site: &Site, arguments: &str) -> String {
    let attempt = || {
        Some(site.run(&format!("remove --yes {arguments}"))).filter(|run| !run.err.contains("no majority"))
    };
    let run = wait_for("the others keep up", attempt);
    assert_eq!(run.code, Some(0), "{run:?}");
    run.err
}

/// Returns when the command has shown its progress.
fn begin_removal(site: &Site, at: usize, flags: &str) -> Process {
    let spawn = || {
        let notes = File::create(site.path("notes")).expect("a file");
        let mut command = site.command(&format!("remove --yes {} {flags}", site.url(at)));
        command.stdout(notes.try_clone().expect("a file")).stderr(notes);
        Process::spawn(&mut command)
    };
    let mut process = spawn();
    let line = format!("draining {}, which has", site.url(at));
    wait_for(&line, || {
        if notes_of_removal(site).contains("no majority") {
            process = spawn();
        }
        notes_of_removal(site).contains(&line).then_some(())
    });
    process
}

fn notes_of_removal(site: &Site) -> String {
    fs::read_to_string(site.path("notes")).expect("a file")
}

#[test]
#[ignore = "long"]
fn status_and_metrics_follow_a_suspension_a_rebalance_and_a_repair() {
    let site = Site::new();
    let start = |members| {
        start_with(&site, "", members, LAYOUT, |at, config| {
            config.zone = Some(format!("rack-{at}"));
            config.replace_after = Duration::from_secs(5);
        })
    };
    let mut members = start(0..3);
    let waited = site.json(0, &format!("{BALANCED} --can-lose-voter"));
    assert!(waited["balanced"] == true && waited["can_lose_voter"] == true, "{waited}");
    members[0].write_all();
    assert_eq!(site.json(0, "suspend-moves 10m")["suspended_ms"], 600_000);
    has(&site.expect(0, &format!("suspend-moves 2h -e {}", site.url(2))), "For 2h no silent member");

    members.extend(start(3..4));
    let status = status_when(&site, |it| it["shards"]["spread"]["obstacle"]["kind"] == "suspended");
    assert!(
        status["balanced"] == false && status["shards"]["spread"]["suspended_until"].is_u64(),
        "{status}"
    );
    await_text(&site, "status", &["rack-3", "REPLICAS", "balanced: no: 6 moves left", "suspended until 2"]);
    await_text(&site, "wait --balanced --timeout 0", &["is not balanced", "run `resume-moves`"]);
    for (name, level) in
        [("moves_left", 6), ("moves_suspended", 1), ("moves_blocked", 0), ("shards_local", 0)]
    {
        await_gauge(&members[3], name, level);
    }

    for _ in 0..2 {
        site.expect(0, "resume-moves");
    }
    site.expect(0, BALANCED);
    members.iter().for_each(|member| await_gauge(member, "shards_local", 6));
    await_text(&site, "status", &["3 replicas each", "balanced: yes", "can lose a voter: yes"]);
    assert_eq!(site.expect(0, "snapshot").matches("6 of 6").count(), 4);

    members.truncate(3);
    assert_eq!(site.json(0, BALANCED)["shards"]["spread"]["absent"], json!([site.url(3)]));
    has(&site.expect(7, "status"), &format!("{} is absent", site.url(3)));
    for (name, level) in [("absent_members", 1), ("shards_local", 8), ("shards_moving", 0)] {
        await_gauge(&members[0], name, level);
    }
    remove(&site, &site.url(3));
    await_gauge(&members[0], "absent_members", 0);
}

#[test]
#[ignore = "long"]
fn a_removal_can_be_interrupted_repeated_and_cancelled() {
    let site = Site::new();
    let members = spread(&site, "", 0..4);
    members[0].write_all();
    let states = members[0].states();
    let url = site.url(3);
    has(&site.expect(2, &format!("remove {url}")), "Its replicas move to the other members first");
    // A new replica needs a snapshot.
    members.iter().for_each(|member| member.faults.holds_snapshots.store(true, SeqCst));
    drop(begin_removal(&site, 3, ""));
    await_text(&site, "status", &["`cancel-removal` keeps it", " moving: "]);

    let cancel = format!("cancel-removal {url}");
    has(&site.expect(0, &cancel), "Cancelled the removal");
    await_text(&site, &cancel, &["nothing to cancel"]);
    assert_eq!(site.json(0, &cancel)["stays"], url);
    members.iter().for_each(|member| member.faults.holds_snapshots.store(false, SeqCst));
    site.expect(0, BALANCED);
    await_gauge(&members[3], "shards_local", 6);

    // Its only endpoint is the member that stops.
    remove(&site, &format!("{url} -e {url}"));
    site.expect(0, BALANCED);
    assert!(local(&members[0]).len() == 8 && members[0].states() == states);
    for command in ["remove --yes", "cancel-removal"] {
        has(&site.expect(3, &format!("{command} {url}")), "no member has this URL: `raftring-ctl status`");
    }
}

#[test]
#[ignore = "long"]
fn a_removal_lists_a_voter_that_has_joined_during_the_drain() {
    let site = Site::new();
    let mut members = spread(&site, "", 0..4);
    members[0].write_all();
    members.iter().for_each(|member| member.faults.holds_snapshots.store(true, SeqCst));
    let mut removal = begin_removal(&site, 3, "");
    members.extend(start_with(&site, "", 4..5, LAYOUT, |_, _| {}));
    members.iter().for_each(|member| member.faults.holds_snapshots.store(false, SeqCst));
    removal.wait();
    let notes = notes_of_removal(&site);
    let (_, voters) = notes.split_once("Voters: ").expect(&notes);
    assert!(voters.contains(&site.url(4)) && !voters.contains(&site.url(3)), "{notes}");
    site.expect(0, BALANCED);
}

#[test]
#[ignore = "long"]
fn a_repeated_removal_goes_on_when_its_endpoint_restarts() {
    let site = Site::new();
    let mut members = spread(&site, "", 0..5);
    members[0].write_all();
    members.iter().for_each(|member| member.faults.holds_snapshots.store(true, SeqCst));
    drop(begin_removal(&site, 3, ""));
    let mut removal = begin_removal(&site, 3, &format!("-e {}", site.url(4)));
    members[4].faults.holds_snapshots.store(false, SeqCst);
    members.truncate(4);
    members.extend(start_with(&site, "", 4..5, LAYOUT, |_, _| {}));
    members.iter().for_each(|member| member.faults.holds_snapshots.store(false, SeqCst));
    let exit = removal.wait();
    assert!(exit.success(), "{}", notes_of_removal(&site));
    status_when(&site, |status| status["members"].as_array().is_some_and(|members| members.len() == 4));
}

#[test]
#[ignore = "long"]
fn a_backup_finds_shards_that_have_moved_to_members_that_it_did_not_know() {
    let site = Site::new();
    // The first member gives up four shards, which is more than a backup fetches at once.
    let start = |members| start_with(&site, "", members, Layout::spread(16, 3), |_, _| {});
    let mut members = start(0..3);
    site.expect(0, BALANCED);
    let mut backup = begin_held_backup(&site, &members[0]);
    backup.signal(Signal::STOP);
    members[0].faults.holds_snapshots.store(false, SeqCst);
    members.extend(start(3..6));
    for at in [1, 2] {
        remove(&site, &site.url(at));
    }
    site.expect(0, BALANCED);
    backup.signal(Signal::CONT);
    let saved: Value = serde_json::from_reader(backup.stdout.take().expect("a pipe")).expect("JSON");
    assert!(backup.wait().success(), "{saved}");
    assert!((3..6).any(|at| saved["sources"].to_string().contains(&site.url(at))), "{saved}");
    assert_eq!(site.json(0, "verify file")["replicas"], 3);
}

#[test]
#[ignore = "long"]
fn parts_are_saved_while_a_member_is_down_and_restored_only_where_they_belong() {
    let site = Site::new();
    let mut members = spread(&site, "", 0..4);
    members[0].write_all();
    let states = members[0].states();
    members.truncate(3);
    for part in 1..=3 {
        assert_eq!(site.json(0, &format!("backup p{part} --part {part}/3"))["part"], format!("{part}/3"));
        has(&site.expect(0, &format!("verify p{part} --part {part}/3 --name shop")), "is whole");
    }
    has(&site.expect(2, "backup none --part 9/10"), "is empty");
    drop(members);
    has(&site.expect(1, "compare 0"), "`recover-shard`");

    let read = |name: &str| fs::read(site.path(name)).expect("a file");
    let write = |name: &str, bytes: &[u8]| fs::write(site.path(name), bytes).expect("a file");
    write("all", &["p3", "p1", "p2"].map(read).concat());
    site.expect(0, "verify all");
    let second = read("p2");
    write("cut", &second[..second.windows(8).rposition(|it| it == b"RAFTRBAK").expect("a shard")]);
    has(&site.expect(1, "verify cut --part 2/3"), "lacks 1 of 3 shards");
    has(&site.expect(1, "verify p2"), "has the shards of part 2/3: give --part");
    has(&site.expect(1, "verify p2 --part 2/4"), "has the shards of part 2/3");

    let urls = [2, 0, 1].map(|at| site.url(at)).join(",");
    let restore = |code, arguments: &str, at: usize| {
        site.expect(code, &format!("restore {arguments} new{at} {} {urls}", site.url(at)))
    };
    has(&restore(1, "--name shop p2", 1), "give --part");
    has(&restore(1, "--name shop --part p1", 1), "needs part 2/3");
    has(&restore(1, "--name shop --part cut", 1), "lacks 1 of 3 shards");
    has(&restore(1, "--name bank --part p2", 1), "it is of cluster \"shop\"");
    has(&restore(0, "--name shop --part p2", 1), "part 2/3, with 3 shards: 1, 4, 7");
    let before = contents(&site.path("new1"));
    has(&restore(1, "--name shop --part p2", 1), "restore into an empty one");
    for command in ["log new1", "compare new1", &format!("recover --yes new1 {}", site.url(1))] {
        has(&site.expect(1, command), "has a restored part of a backup");
    }
    assert!(contents(&site.path("new1")) == before);
    restore(0, "--name shop --part p1", 0);
    restore(0, "--name shop --part all", 2);
    let members = spread(&site, "new", 0..3);
    assert!(members[2].states() == states);

    site.expect(0, "backup foreign --part 2/3");
    write("mixed", &["p1", "foreign", "p3"].map(read).concat());
    has(&site.expect(1, "verify mixed"), "is of another cluster");
}

#[test]
#[ignore = "long"]
fn only_shards_without_a_majority_are_recovered_and_only_after_a_confirmation() {
    let site = Site::new();
    let mut members = spread(&site, "", 0..5);
    members[0].write_all();
    let states = members[0].states();
    // So every replica has its write.
    members.iter().for_each(|member| assert!(member.states() == states));
    let has_replica = |at: usize, shard: u16| local(&members[at]).contains(&shard);
    let dying = Vec::from_iter((1..5).rev().filter(|at| has_replica(*at, 0)).take(2));
    let (lost, healthy): (Vec<_>, Vec<_>) =
        (0..SHARDS).partition(|shard| dying.iter().all(|at| has_replica(*at, *shard)));
    let survivor = (0..5).find(|at| has_replica(*at, 0)).expect("a replica");
    dying.iter().for_each(|at| drop(members.remove(*at)));
    status_when(&site, |status| {
        status["shards"]["leaderless"] == json!(lost) && status["leader"].is_string()
    });

    let unconfirmed = site.expect(2, &format!("recover-shard {}", lost[0]));
    has(&unconfirmed, "are lost, even acknowledged ones");
    has(&unconfirmed, &format!("{} has a replica of 1 shard", site.url(survivor)));
    has(&site.expect(2, "recover-shard --yes 0-8"), "from 0 to 7");
    has(
        &site.expect(3, &format!("recover-shard --yes {}", healthy[0])),
        "a majority of the shard's replicas",
    );

    let result = site.json(7, "recover-shard --yes 0-7");
    let shards = |list: &str| {
        Value::from_iter(result[list].as_array().expect("a list").iter().map(|it| it["shard"].clone()))
    };
    assert_eq!([shards("recovered"), shards("failed")], [json!(lost), json!(healthy)], "{result}");
    assert_eq!(result["recovered"][0]["url"], site.url(survivor));
    site.expect(3, &format!("recover-shard --yes {}", lost[0]));
    for at in dying {
        remove(&site, &site.url(at));
    }
    site.expect(0, BALANCED);
    assert!(members[0].states() == states);
}

#[test]
#[ignore = "long"]
fn other_clusters_refuse_what_is_for_spread_shards() {
    let refuse = |site: &Site, cause| {
        for command in
            ["suspend-moves 1h", "resume-moves", "recover-shard --yes 0", BALANCED, "backup file --part 1/2"]
        {
            has(&site.expect(3, command), cause);
        }
        assert_eq!(site.files(), [""; 0]);
        site.expect(0, "backup file");
        has(&site.expect(1, "verify file --part 1/1"), "verify it whole");
        has(
            &site.expect(1, &format!("restore --part --name shop file new {}", site.url(0))),
            "restore it whole",
        );
    };
    let site = Site::new();
    let _members = site.cluster(1, |_| {});
    refuse(&site, "has no shards");
    let site = Site::new();
    let _members = start(&site, "", 1, 2);
    // A shard that has no leader yet would be refused for another reason.
    status_when(&site, |status| status["members"][0]["status"]["shards"]["leaderless"] == json!([]));
    refuse(&site, "has every shard on every member");
}

#[test]
#[ignore = "long"]
fn status_names_a_mistyped_zone_and_the_zone_of_a_member_that_is_down() {
    let site = Site::new();
    let zones = ["a", "b", "c", "A"];
    let mut members =
        start_with(&site, "m", 0..4, LAYOUT, |at, config| config.zone = Some(zones[at].to_owned()));
    let reason = "the zones A and a differ only in case";
    await_text(&site, "status", &[&format!("can lose a zone: no: {reason}"), "restart the members"]);
    assert_eq!(site.run("status --json").json()["can_lose_zone"], false);
    wait_for("the metric", || {
        let text = members[0].shards.transport().metrics_text();
        text.lines()
            .any(|line| line.starts_with("raftring_member_problems") && line.contains("similar_zones"))
            .then_some(())
    });

    drop(members.remove(2));
    wait_for("the zone of the stopped member", || {
        let out = site.run("status").out;
        let row = out.lines().find(|line| line.starts_with(&site.url(2)) && line.contains("no response"))?;
        (row.split_whitespace().nth(1) == Some("c")).then_some(())
    });
    assert_eq!(site.json(0, "suspend-moves 1D")["suspended_ms"], 86_400_000);
}
