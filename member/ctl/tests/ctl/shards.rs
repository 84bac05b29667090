//! Clusters with shards.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{fs, thread};

use raftring_member::{Layout, Shards};
use raftring_testkit::wait_for;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixtures::{Run, Site, has};
use crate::sharded::{Part, begin_held_backup, contents, start, start_with, status_when};

const SHARDS: u16 = 12;

#[test]
#[ignore = "long"]
fn status_shows_the_member_with_a_priority_leading_all_shards() {
    let site = Site::new();
    let _members = start_with(&site, "", 0..2, Layout::everywhere(4), |at, config| {
        config.election_timeout = Duration::from_millis(300);
        config.leader_priority = [0, 7][at];
    });
    status_when(&site, |status| {
        let mut members = status["members"].as_array().into_iter().flatten().map(|it| &it["status"]);
        members.any(|it| it["leader_priority"] == 7 && it["shards"]["led"] == 4 && it["role"] == "leader")
    });
    wait_for("the column", || {
        let out = site.run("status").out;
        let row = out.lines().find(|line| line.starts_with(&site.url(1)))?;
        (out.contains("PRIORITY") && row.split_whitespace().nth(1) == Some("7")).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn status_names_the_shards_that_have_failed_or_lack_a_replica_or_a_leader() {
    let site = Site::new();
    let mut members = start(&site, "", 3, SHARDS);
    assert_eq!(site.json(0, "wait --can-lose-voter")["shards"]["count"], SHARDS);
    let healthy = json!({"count": SHARDS, "leaderless": [], "under_replicated": [], "failed": []});
    status_when(&site, |status| {
        let led = (0..3).filter_map(|at| status["members"][at]["status"]["shards"]["led"].as_u64());
        led.sum::<u64>() == u64::from(SHARDS)
            && status["shards"] == healthy
            && status["problems"] == json!([])
    });
    let text = wait_for("it is healthy", || Some(site.run("status")).filter(|run| run.code == Some(0))).out;
    ["LEADS", "root group: term", "12 shards: 0 leaderless"].into_iter().for_each(|part| has(&text, part));

    members[2].faults.panics.store(true, SeqCst);
    // The outcome is unknown if that member leads the shard.
    let _write = members[0].shards.all().nth(7).expect("a shard").write("poison");
    let lacking = json!({"count": SHARDS, "leaderless": [], "under_replicated": [7], "failed": [7]});
    status_when(&site, |status| status["shards"] == lacking);
    let failed = format!("1 shard failed at {}: 7", site.url(2));
    has(&site.expect(7, "status"), &failed);
    wait_for("`wait` names it", || {
        site.expect(7, "wait --can-lose-voter --timeout 0").contains(&failed).then_some(())
    });

    let metrics = members[2].shards.transport().metrics_text();
    let gauges = metrics.lines().filter_map(|line| line.strip_prefix("raftring_member_")?.split_once('{'));
    let gauges = BTreeMap::from_iter(gauges.filter(|(name, _)| name.starts_with("shards")));
    assert!(gauges.len() == 5 && gauges["shards"].ends_with(" 12"), "{gauges:?}");
    gauges.keys().for_each(|name| has(include_str!("../../../docs/reference.md"), &format!("`{name}`")));

    let snapshots = site.json(7, "snapshot");
    let missing = [0, 1, 2].map(|at| snapshots["members"][at]["missing"].clone());
    assert_eq!(missing, [json!([]), json!([]), json!([7])], "{snapshots}");
    let saved = site.json(0, &format!("backup file -e {},{}", site.url(2), site.url(1)));
    assert_eq!(
        saved["sources"],
        json!([{"url": site.url(1), "shards": 1}, {"url": site.url(2), "shards": 11}])
    );

    members.truncate(1);
    status_when(&site, |status| status["shards"]["leaderless"] == json!(Vec::from_iter(0..SHARDS)));
    has(&site.expect(7, "status"), &format!("12 shards leaderless at {}: 0-11", site.url(0)));
}

#[test]
#[ignore = "long"]
fn a_backup_goes_on_at_other_members_and_restores_all_shards() {
    let site = Site::new();
    let mut members = start(&site, "", 3, SHARDS);
    site.expect(0, "wait --can-lose-voter");
    // Several chunks.
    (0..2).for_each(|byte| members[0].write(5, vec![byte; 3 << 20]));
    members[0].write_all();
    members[0].faults.refuses_snapshots.store(true, SeqCst);
    let Run { code, out, err } = site.run("backup file");
    assert_eq!((code, err.matches("no snapshots today").count()), (Some(0), 1), "{err}");
    has(&out, &format!("the 12 shards of \"shop\", 12 from {}", site.url(1)));
    has(&out, "no consistent cut");

    members[0].faults.refuses_snapshots.store(false, SeqCst);
    let mut backup = begin_held_backup(&site, &members[0]);
    let (states, first) = (members[1].states(), members.remove(0));
    let stopped = first.shards.stop();
    first.faults.holds_snapshots.store(false, SeqCst);
    stopped.wait().expect("it stops");
    let saved: Value = serde_json::from_reader(backup.stdout.take().expect("a pipe")).expect("JSON");
    assert!(backup.wait().success() && saved["member"] != site.url(0), "{saved}");
    assert_eq!(saved["bytes"], fs::metadata(site.path("file")).expect("a file").len());
    let verified = site.json(0, "verify file --name shop");
    assert_eq!((&verified["shards"], &verified["index"]), (&json!(SHARDS), &saved["index"]));
    has(&site.expect(0, "verify file"), "no consistent cut");

    members[0].write_all();
    members.iter().for_each(|member| member.faults.refuses_snapshots.store(true, SeqCst));
    let whole = fs::read(site.path("file")).expect("a file");
    has(&site.expect(3, &format!("backup file -e {}", site.url(1))), "no member has delivered shard");
    assert!(site.files() == ["file"] && fs::read(site.path("file")).expect("a file") == whole);
    drop((first, members));

    let last = whole.windows(8).rposition(|part| part == b"RAFTRBAK").expect("a shard");
    fs::write(site.path("cut"), &whole[..last]).expect("a file");
    let urls = format!("{} {}", site.url(0), site.url(1));
    has(&site.expect(1, "verify cut"), "lacks 1 of 12 shards");
    has(&site.expect(1, &format!("restore --name shop cut new0 {urls}")), "lacks 1 of 12 shards");
    has(&site.expect(0, &format!("restore --name shop file new0 {urls}")), "Each member must open 12 shards");
    assert_eq!(site.json(0, &format!("restore --name shop file other {urls}"))["shards"], SHARDS);
    assert!(start(&site, "new", 2, SHARDS)[1].states() == states);
}

#[test]
#[ignore = "long"]
fn an_interrupted_backup_leaves_nothing_and_several_share_a_member() {
    let site = Site::new();
    let member = start(&site, "", 1, SHARDS).remove(0);
    // Together they open more backups than a member allows, so each must be closed.
    for signal in [Signal::TERM; 5] {
        let mut backup = begin_held_backup(&site, &member);
        backup.signal(signal);
        assert_eq!(backup.wait().signal(), Some(signal.as_raw()));
        assert_eq!(site.files(), [""; 0]);
        member.faults.holds_snapshots.store(false, SeqCst);
    }
    thread::scope(|scope| {
        for file in ["a", "b", "c"] {
            let site = &site;
            scope.spawn(move || assert_eq!(site.json(0, &format!("backup {file}"))["shards"], SHARDS));
        }
    });
}

#[test]
#[ignore = "long"]
fn commands_that_shards_lack_are_refused_and_change_nothing() {
    let site = Site::new();
    let members = start(&site, "", 3, SHARDS);
    site.expect(0, "wait --can-lose-voter");
    members[0].write_all();
    has(&site.expect(3, &format!("transfer-leadership {}", site.url(1))), "spread by themselves");
    has(&site.expect(3, &format!("cancel-removal {}", site.url(1))), "is final");
    assert_eq!(site.json(0, &format!("remove --yes {}", site.url(2)))["removed"], site.url(2));

    let names = fs::read_dir(site.path("0")).expect("a directory").flatten().map(|entry| entry.file_name());
    let shard = names.flat_map(|name| name.into_string()).find(|name| name.starts_with("shard-7-"));
    let shard = format!("0/{}", shard.expect("a replica"));
    let refuse = |directory: &str| {
        has(&site.expect(1, &format!("compare {directory}")), "restore a backup");
        has(&site.expect(1, &format!("recover --yes {directory} {}", site.url(0))), "restore a backup");
        if ["0", "0/journal"].contains(&directory) {
            has(&site.expect(1, &format!("log {directory}")), "each with its own log");
        }
    };
    // No member has to be stopped to learn that.
    ["0", "0/journal", &shard].into_iter().for_each(refuse);
    drop(members);
    let before = contents(&site.path("0"));
    ["0", "0/journal", "0/root", &shard].into_iter().for_each(refuse);
    has(&site.expect(0, "log 0/root"), "add-learner");
    has(&site.expect(0, &format!("log {shard}")), "election");
    assert!(contents(&site.path("0")) == before);
    fs::rename(site.path(&shard), site.path("moved")).expect("a directory");
    has(&site.expect(1, "log moved"), "inside its whole data directory");
    refuse("moved");
}

#[test]
#[ignore = "long"]
fn the_most_shards_are_backed_up_and_shown_in_a_few_lines() {
    let site = Site::new();
    let mut config = site.config(0, 1);
    // Without optimizations, more frequent ticks of so many shards take all the time of their thread.
    config.election_timeout = Duration::from_secs(20);
    let new = |_, _: &Path| Ok(Part(Vec::new(), Arc::default()));
    let _member = Shards::open(site.path("0"), config, Layout::everywhere(1024), new).expect("it starts");
    assert_eq!(site.json(0, "backup file")["sources"], json!([{"url": site.url(0), "shards": 1024}]));
    assert_eq!(site.json(0, "snapshot")["members"][0]["shards"], 1024);
    let status = site.run("status").out;
    assert!(status.contains("1024 shards") && status.len() < 1000, "{status}");
}
