//! The JSON and the exit codes of the commands for any cluster, on which scripts rely.

use std::fs;

use raftring_testkit::json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::expect::{check, check_done, check_error, until_exit};
use crate::fixtures::Site;
use crate::mocks::Mocks;
use crate::sharded::status_when;

#[test]
#[ignore = "long"]
fn the_status_of_members_without_shards() {
    let site = Site::new();
    let mut members = site.cluster(3, |_| {});
    let urls = [0, 1, 2].map(|at| site.url(at));
    check_done(&site, "wait --can-lose-voter", &json!({"can_lose_voter": true}));
    let status = wait_for("the first member leads, and knows the lag of the others", || {
        check_done(&site, &format!("transfer-leadership {}", urls[0]), &json!({"leader": urls[0]}));
        let status = until_exit(&site, 0, "status");
        let has_lags = (1..3).all(|at| status["members"][at]["lag"].is_u64());
        (status["leader"] == urls[0] && has_lags).then_some(status)
    });
    let peer = |at: usize| json!({"url": urls[at], "lag": NUMBER, "silence_ms": NUMBER});
    let own = json!({
        "name": "shop", "url": urls[0], "cluster": TEXT, "release": TEXT, "protocol": NUMBER, "cluster_protocol": NUMBER,
        "start": TEXT, "access": "token", "election_timeout_ms": 1000, "state": "running", "waits_for": null,
        "role": "leader", "leader": urls[0], "term": NUMBER, "committed": NUMBER, "applied": NUMBER, "can_lose_voter": BOOL,
        "listed": urls, "voters": urls, "learners": [], "replicas": [], "leaving": [], "moving": [], "peers": [peer(1), peer(2)],
        "log_bytes": NUMBER, "room_bytes": NUMBER, "snapshot_bytes": NUMBER, "certificate_expiry": null,
    });
    let leader = json!({"url": urls[0], "role": "leader", "lag": null, "silence_ms": null, "status": own});
    let follower = |at: usize| {
        json!({
            "url": urls[at], "role": "follower", "responds": true, "error": null, "release": TEXT, "protocol": NUMBER,
            "lag": NUMBER, "silence_ms": NUMBER, "leaving": false, "moving_to": null, "status": {"url": urls[at]},
        })
    };
    let expected = json!({
        "name": "shop", "cluster": TEXT, "protocol": NUMBER, "leader": urls[0], "term": NUMBER, "committed": NUMBER,
        "can_lose_voter": BOOL, "problems": [], "notes": LIST, "members": [leader, follower(1), follower(2)],
    });
    assert_has_fields(&status, &expected);

    members.truncate(2);
    let silent = json!({"url": urls[2], "responds": false, "error": TEXT, "status": null});
    check(
        &site,
        7,
        "status",
        &json!({"can_lose_voter": false, "problems": LIST, "members": [{}, {}, silent]}),
    );
    let failed = json!({"url": urls[2], "index": null, "error": TEXT});
    assert_has_fields(&until_exit(&site, 7, "snapshot"), &json!({"members": [{}, {}, failed]}));
    check_done(
        &site,
        &format!("remove {} --yes", urls[2]),
        &json!({"removed": urls[2], "voters": urls[..2]}),
    );
}

#[test]
fn the_status_has_a_verdict() {
    check(&Mocks::start().site, 7, "status", &json!({"verdict": TEXT}));
}

#[test]
fn the_results_of_changes_and_of_offline_commands() {
    let mut site = Site::new();
    let members = site.cluster(1, |_| {});
    let url = site.url(0);
    let other = site.url(1);
    members[0].write("milk").wait().expect("a write");
    check_done(&site, &format!("allow {other}"), &json!({"allowed": other}));
    check_done(&site, &format!("remove {other} --yes"), &json!({"removed": other, "voters": [url]}));
    check_done(&site, &format!("cancel-removal {url}"), &json!({"stays": url, "was_pending": false}));
    check_done(&site, &format!("move {url} {other}"), &json!({"from": url, "to": other}));
    let status = status_when(&site, |status| status["members"][0]["moving_to"] == other);
    assert_has_fields(&status["members"][0]["status"], &json!({"moving": [{"from": url, "to": other}]}));
    check_done(&site, &format!("move {url} {url}"), &json!({"from": url, "to": url}));
    check_done(&site, "snapshot", &json!({"members": [{"url": url, "index": NUMBER, "error": null}]}));
    let saved = json!({"file": "file", "name": "shop", "member": url, "index": NUMBER, "bytes": NUMBER});
    check_done(&site, "backup file", &saved);
    check_error(&site, 2, &format!("remove {url}"), "usage");
    check_error(&site, 3, &format!("remove {url} --yes"), "refused");
    site.set("RAFTRING_TOKEN", "the-token-of-another-cluster");
    check_error(&site, 6, &format!("allow {other}"), "unauthorized");

    let client = members[0].new_client().wait().expect("a client");
    let text = members[0].write_once(client, 7, "tea").wait().expect("a write");
    let binary = members[0].write([0xff]).wait().expect("a write");
    drop(members);
    let entry = json!({
        "index": text, "raft_index": NUMBER, "term": NUMBER, "committed": BOOL, "time": TEXT, "kind": "write",
        "client": client.0, "number": 7, "text": "tea", "hex": null,
    });
    check(&site, 0, &format!("log 0 --from {text} --limit 1"), &entry);
    let entry = json!({"client": null, "number": null, "text": null, "hex": "ff"});
    check(&site, 0, &format!("log 0 --from {binary} --limit 1"), &entry);

    check(&site, 0, "verify file", &json!({"name": "shop", "index": NUMBER, "last_write": TEXT}));
    let restored = json!({"name": "shop", "index": NUMBER, "urls": [url, other]});
    check(&site, 0, &format!("restore --name shop file new {url} {other}"), &restored);
    let directory = json!({
        "directory": "0", "name": "shop", "cluster": TEXT, "url": url, "last_term": NUMBER, "last_index": NUMBER,
    });
    check(&site, 0, "compare 0", &json!({"latest": "0", "directories": [directory]}));
    let recovered = json!({"name": "shop", "url": other, "last_term": NUMBER, "last_index": NUMBER, "uncommitted": NUMBER});
    check(&site, 0, &format!("recover 0 {other} --yes"), &recovered);
}

#[test]
fn the_fields_of_versions_and_of_readiness() {
    let site = Site::new();
    let _members = site.cluster(1, |config| {
        config.app_version = 3;
        config.leader_priority = 7;
    });
    check_done(&site, "wait --ready", &json!({"ready": true}));
    check_done(&site, "hold-version", &json!({"app_version": 3, "app_version_held": true}));
    let status = status_when(&site, |status| status["app_version_held"] == true);
    let own =
        json!({"app_version": 3, "cluster_app_version": 3, "app_version_held": true, "leader_priority": 7});
    assert_has_fields(&status, &json!({"app_version": 3, "protocol": 4, "members": [{"status": own}]}));
    check_done(&site, "release-version", &json!({"app_version": 3, "app_version_held": false}));

    // This state machine has no digest, and this cluster has no shards.
    check_error(&site, 3, "check", "refused");
    check_error(&site, 2, "check 1", "usage");
    check_error(&site, 3, &format!("rebuild-replica {} 0", site.url(0)), "refused");
}

#[test]
fn the_results_of_events_and_of_report() {
    let mocks = Mocks::start();
    let site = &mocks.site;
    let started =
        json!({"time": "1970-01-01T00:00:01Z", "time_ms": 1_500, "kind": "member_started", "text": "a"});
    let call = json!({"time": "2100-01-01T00:00:00Z", "time_ms": 4_102_444_800_000_u64, "kind": "call", "text": "b"});
    let run = site.run("events --json");
    assert_eq!(run.code, Some(0), "{run:?}");
    let events = run.out.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    assert_has_fields(&events.collect(), &json!([started, call]));
    check(site, 0, "events --since 12h", &call);

    // The exit code is 0 although a shard has no leader.
    let saved = site.json(0, "report page.html");
    assert_has_fields(&saved, &json!({"file": "page.html", "problems": NUMBER}));
    assert_ne!(saved["problems"], 0);
    assert!(site.path("page.html").is_file());
    fs::write(site.path("notes"), "a").expect("a file");
    check_error(site, 1, "report notes", "failed");
}
