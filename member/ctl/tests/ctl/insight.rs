//! The command `shards`, the metrics of the work, and the progress of replica moves.

use std::fs::{self, File};
use std::sync::atomic::Ordering::SeqCst;

use raftring_member::Layout;
use raftring_testkit::{Process, wait_for, wait_until};
use serde_json::Value;

use crate::fixtures::{Site, has};
use crate::sharded::{metric, start, start_with, under_load};
use crate::spread::BALANCED;

#[track_caller]
fn shards_when(site: &Site, arguments: &str, is_awaited: impl Fn(&Value) -> bool) -> Value {
    wait_for(arguments, || Some(site.run(&format!("shards --json {arguments}")).json()).filter(&is_awaited))
}

#[test]
fn a_member_counts_each_call_once_by_its_kind_and_its_outcome() {
    let site = Site::new();
    let member = site.cluster(1, |_| ()).remove(0);
    for _ in 0..3 {
        member.write("a").wait().expect("a write");
    }
    member.read(|_| ()).wait().expect("a read");
    member.write_in(u64::MAX >> 8, "b").wait().expect_err("that is not its term");
    member.backup().wait().expect("a backup");

    let metric = |name, labels| metric(member.transport(), name, labels);
    assert_eq!(metric("calls_total", r#"Kind="write",Outcome="ok""#), 3.0);
    assert_eq!(metric("calls_total", r#"Kind="write",Outcome="refused""#), 1.0);
    assert_eq!((metric("calls_total", ""), metric("call_seconds_count", "")), (5.0, 5.0));
    wait_until("the writes count as applied", || metric("applied_writes_total", "") == 3.0);
    assert!(metric("apply_seconds_total", "") > 0.0);
    has(&site.expect(3, "shards"), "has no shards");
}

#[test]
#[ignore = "long"]
fn shards_names_the_hot_shard_and_the_one_whose_queries_hold_its_writes() {
    let site = Site::new();
    let mut members = start(&site, "", 3, 4);
    let shard = |number| members[1].shards.all().nth(number).expect("a shard");
    shard(0).submit("a").wait().expect("a write");
    let transport = members[1].shards.transport();
    assert_eq!(
        (metric(transport, "calls_total", ""), metric(transport, "calls_total", "submit")),
        (1.0, 1.0)
    );

    let write = || drop(shard(2).write("b").wait());
    // A follower may apply the first write during the first look.
    let is_only_one_hot =
        |it: &Value| it["shards"][0]["shard"] == 2 && it["shards"][1]["writes_per_second"] == 0.0;
    let hot = under_load(write, || shards_when(&site, "", is_only_one_hot));
    assert!(hot["shards"][0]["writes_per_second"].as_f64() > Some(0.0), "{hot}");
    assert_eq!(hot["shards"][0]["replicas"].as_array().map(Vec::len), Some(3));

    members[1].faults.holds_queries.store(true, SeqCst);
    let query = shard(3).query("nothing");
    let busy =
        shards_when(&site, "--sort busy --limit 1", |it| it["shards"][0]["querying"].as_f64() > Some(0.5));
    assert_eq!((&busy["shards"][0]["shard"], &busy["shards"][1]), (&3.into(), &Value::Null));
    let held = shard(3).write("c");
    wait_until("the write waits", || metric(transport, "unapplied_bytes", "") > 0.0);
    assert!(metric(transport, "query_seconds_total", "") > 0.5);
    members[1].faults.holds_queries.store(false, SeqCst);
    drop((query.wait(), held.wait()));

    drop(members.pop());
    let text = site.expect(0, "shards --sort SHARD");
    has(&text, "WRITES/S");
    has(&text, &format!("the figures of {} are missing", site.url(2)));
}

#[test]
#[ignore = "long"]
fn a_replica_move_shows_its_bytes_and_its_time() {
    let site = Site::new();
    let start = |members| {
        start_with(&site, "", members, Layout::spread(4, 3), |_, config| {
            config.move_bytes_per_second = 64 << 10
        })
    };
    let members = start(0..3);
    site.expect(0, BALANCED);
    for shard in 0..4 {
        for _ in 0..4 {
            members[0].write(shard, vec![0; 1 << 20]);
        }
    }
    let seen = members[0].shards.status();
    let changed = members[0].shards.changed(&seen);
    let _new = start(3..4);
    assert_ne!(changed.wait().expect("a change"), seen);

    let notes = File::create(site.path("notes")).expect("a file");
    let _waiting = Process::spawn(site.command(BALANCED).stderr(notes));
    let sending = |listing: &Value| {
        let moves = listing["shards"].as_array()?.iter().map(|shard| &shard["move"]);
        let mut to_new = moves.filter(|it| it["stage"] == "sending" && it["to"] == site.url(3));
        to_new.next_back()?["bytes_left"].as_u64()
    };
    let first = sending(&shards_when(&site, "--sort move", |it| sending(it).is_some()));
    shards_when(&site, "--sort move", |it| sending(it).is_some_and(|left| Some(left) < first));
    wait_until("a member sends", || {
        members.iter().any(|it| metric(it.shards.transport(), "snapshot_unsent_bytes", "") > 0.0)
    });
    wait_until("`wait` estimates the time", || {
        fs::read_to_string(site.path("notes")).expect("a file").contains(" MiB to send, done in about ")
    });
}
