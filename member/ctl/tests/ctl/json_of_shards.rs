//! The JSON and the exit codes of the commands for a cluster with shards, on which scripts rely.

use std::sync::atomic::Ordering::SeqCst;

use raftring_member::{Layout, verify_backup};
use raftring_testkit::json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::expect::{check, check_done, check_error, settle, until_exit};
use crate::fixtures::Site;
use crate::mocks::Mocks;
use crate::sharded::{Running, start, start_with, status_when};

#[test]
fn the_fields_of_a_cluster_with_shards() {
    let site = Site::new();
    let members = start(&site, "", 1, 2);
    let url = site.url(0);
    members[0].write_all();
    let status = status_when(&site, |status| status["members"][0]["status"]["shards"]["led"] == 2);
    let shards = json!({"count": 2, "leaderless": LIST, "under_replicated": LIST, "failed": []});
    assert_has_fields(&status, &json!({"shards": shards, "members": [{"status": {"shards": shards}}]}));
    assert_has_fields(&status["members"][0]["status"]["shards"], &json!({"disk_full": false}));

    let renewed = json!({"url": url, "index": NUMBER, "error": null, "shards": 2, "missing": []});
    check_done(&site, "snapshot", &json!({"members": [renewed]}));
    let saved = json!({
        "file": "file", "name": "shop", "member": url, "index": NUMBER, "bytes": NUMBER, "shards": 2,
        "sources": [{"url": url, "shards": 2}],
    });
    check_done(&site, "backup file", &saved);
    check(
        &site,
        0,
        "verify file",
        &json!({"name": "shop", "index": NUMBER, "last_write": TEXT, "shards": 2}),
    );
    let restored = json!({"name": "shop", "index": NUMBER, "urls": [url], "shards": 2});
    check(&site, 0, &format!("restore --name shop file new {url}"), &restored);
    check_error(&site, 3, "recover-shard 0 --yes", "refused");
}

#[test]
#[ignore = "long"]
fn the_fields_of_a_cluster_with_spread_shards() {
    let site = Site::new();
    let start = |members| {
        start_with(&site, "", members, Layout::spread(2, 3), |at, config| {
            config.zone = Some(format!("rack-{at}"))
        })
    };
    let members = start(0..3);
    members[0].write_all();
    let spread = json!({
        "replicas": 3, "moving": [], "moves_left": 0, "obstacle": null, "absent": [], "suspended_until": null,
    });
    let shards =
        json!({"count": 2, "leaderless": LIST, "under_replicated": LIST, "failed": [], "spread": spread});
    let waited = json!({"balanced": true, "can_lose_voter": true, "shards": shards});
    check_done(&site, "wait --balanced --can-lose-voter", &waited);
    let status = until_exit(&site, 0, "status");
    assert_has_fields(&status, &json!({"balanced": BOOL, "shards": shards}));
    let own = &status["members"][0]["status"]["shards"];
    assert_has_fields(own, &shards);
    assert_has_fields(own, &json!({"spread": {"zone": "rack-0", "local": [0, 1]}}));

    check_done(
        &site,
        "backup part --part 2/2",
        &json!({"file": "part", "part": "2/2", "sources": [{"shards": 1}]}),
    );
    check(
        &site,
        0,
        "verify part --part 2/2",
        &json!({"name": "shop", "shards": 2, "replicas": 3, "part": "2/2"}),
    );
    let urls = [site.url(1), site.url(0)];
    let restored = json!({"name": "shop", "urls": urls, "part": "2/2", "restored": [1]});
    check(&site, 0, &format!("restore --part --name shop part new {}", urls.join(" ")), &restored);

    check_done(&site, "suspend-moves 1h", &json!({"suspended_ms": 3_600_000}));
    let _fourth = start(3..4);
    let status = status_when(&site, |status| status["shards"]["spread"]["obstacle"]["kind"] == "suspended");
    let spread = json!({"moves_left": NUMBER, "obstacle": {"message": TEXT}, "suspended_until": NUMBER});
    assert_has_fields(&status, &json!({"balanced": false, "shards": {"spread": spread}}));
    check_done(&site, "resume-moves", &json!({"suspended_ms": 0}));
    settle(&site);
}

#[test]
fn the_result_of_shards() {
    let mocks = Mocks::start();
    let urls = [0, 1, 2].map(|at| mocks.site.url(at));
    let busy = json!({
        "shard": 0, "leader": urls[0], "replicas": urls, "bytes": 900, "lag": 6, "move": null, "writes_per_second": 30.0,
        "queries_per_second": 12.0, "applying": 0.5, "querying": 0.25,
    });
    let member = json!({
        "calls_per_second": 40.0, "failed_calls_per_second": 5.0, "latency_ms": 3.0, "applying": 0.5, "querying": 0.25,
        "delay_ms": 8.0, "waits_for": "disk",
    });
    let members = json!({&urls[0]: member, &urls[1]: member, &urls[2]: member});
    check(
        &mocks.site,
        0,
        "shards",
        &json!({"shards": [busy, {"shard": 1}], "members": members, "notes": []}),
    );

    let moving = json!({"from": urls[1], "to": urls[2], "stage": "sending", "bytes_left": 700});
    let shard =
        json!({"shard": 1, "leader": null, "replicas": urls[1..], "bytes": 0, "lag": null, "move": moving});
    check(&mocks.site, 0, "shards --sort move --limit 1", &json!({"shards": [shard]}));
}

#[test]
fn a_backup_is_streamed_is_kept_and_fills_another_one() {
    let site = Site::new();
    let members = start_with(&site, "data", 0..1, Layout::spread(4, 3), |_, _| {});
    members[0].write(1, "a");
    check_done(&site, "backup older", &json!({"shards": 4}));
    let streamed = site.command("backup -").output().expect("it starts");
    assert_eq!(streamed.status.code(), Some(0), "{}", String::from_utf8_lossy(&streamed.stderr));
    verify_backup("shop", &*streamed.stdout).expect("it is whole");
    check_error(&site, 3, "backup older --part 1/2", "refused");
    check_done(&site, "backup even --part 1/2", &json!({"part": "1/2"}));
    drop(members);

    let written =
        json!({"shard": 1, "source": "older", "index": NUMBER, "last_write": TEXT, "age_ms": NUMBER});
    let empty = json!({"shard": 3, "source": "older", "index": NUMBER, "last_write": null, "age_ms": null});
    let restore = format!("restore --name shop even new {} --fill-from older", site.url(0));
    check(&site, 0, &restore, &json!({"filled": [written, empty]}));
}

#[test]
#[ignore = "long"]
fn the_results_of_check_and_of_rebuild_replica() {
    let site = Site::new();
    let members = start_with(&site, "", 0..3, Layout::spread(1, 3), |at, config| {
        config.zone = Some(format!("rack-{at}"))
    });
    let urls = [0, 1, 2].map(|at| site.url(at));
    members[0].write(0, "a");
    let status = status_when(&site, |status| status["can_lose_zone"] == true);
    assert_has_fields(&status["members"][0]["status"], &json!({"shards": {"spread": {"set_aside": []}}}));

    // The digest of this state machine is its length.
    let digests =
        json!({&urls[0]: "0000000000000001", &urls[1]: "0000000000000001", &urls[2]: "0000000000000001"});
    let equal = json!({"shard": 0, "index": NUMBER, "digests": digests, "different": [], "unchecked": {}, "error": null});
    check_done(&site, "check", &json!({"equal": true, "complete": true, "silent": [], "checks": [equal]}));

    members[2].faults.adds_noise.store(true, SeqCst);
    members[2].write(0, "b");
    let result = wait_for("all replicas are compared", || {
        Some(until_exit(&site, 7, "check")).filter(|it| it["complete"] == true)
    });
    members[2].faults.adds_noise.store(false, SeqCst);
    assert_has_fields(&result, &json!({"equal": false, "checks": [{"different": [urls[2]]}]}));
    status_when(&site, |status| status["members"][2]["status"]["shards"]["different"] == json!([0]));
    check_error(&site, 2, &format!("rebuild-replica {0} 0 --from {0}", urls[2]), "usage");
    check_done(&site, &format!("rebuild-replica {} 0", urls[2]), &json!({"url": urls[2], "rebuilding": [0]}));
    check_done(&site, "check", &json!({"equal": true}));
    settle(&site);

    members[1].faults.has_broken_digest.store(true, SeqCst);
    let unchecked = json!({"equal": true, "complete": false, "checks": [{"unchecked": {&urls[1]: TEXT}}]});
    let is_named = |result: &Value| result["checks"][0]["unchecked"][&urls[1]].is_string();
    let result = wait_for("the member is named", || Some(until_exit(&site, 7, "check")).filter(is_named));
    assert_has_fields(&result, &unchecked);
}

#[test]
fn the_results_of_the_commands_for_a_failed_shard() {
    let site = Site::new();
    let members = start(&site, "data", 1, 2);
    let url = site.url(0);
    members[0].write_all();
    until_exit(&site, 0, "backup whole");
    members[0].faults.panics.store(true, SeqCst);
    drop(members[0].shards.all().nth(1).expect("a shard").write("poison"));
    status_when(&site, |status| {
        let problems = status["members"][0]["status"]["problems"].as_array();
        problems.into_iter().flatten().any(|problem| problem["kind"] == "failed_shard")
    });
    check(&site, 7, "status", &json!({"shards": {"failed": [1]}}));
    check_error(&site, 3, "backup partial", "refused");
    let saved =
        json!({"file": "partial", "shards": 2, "skipped": [1], "sources": [{"url": url, "shards": 1}]});
    check_done(&site, "backup partial --skip-failed", &saved);
    drop(members);

    let writes = site.expect(0, "log data0 --shard 1 --json");
    assert!(writes.contains(r#""text":"poison""#), "{writes}");
    let restore = format!("restore --name shop partial new {url}");
    check_error(&site, 1, &restore, "failed");
    let restored = json!({"name": "shop", "index": NUMBER, "urls": [url], "shards": 4});
    check(&site, 0, &format!("{restore} --fill-from whole --shards 4"), &restored);
}

#[test]
fn the_orders_and_the_results_of_repairs() {
    let mocks = Mocks::start();
    let site = &mocks.site;
    let urls = [0, 1, 2].map(|at| site.url(at));

    check(
        site,
        7,
        "check 0",
        &json!({"equal": false, "checks": [{"different": [urls[2]], "unstored": TEXT}]}),
    );
    mocks.assert_last_order(
        &json!({"call": "judge", "shard": 0, "index": 7, "different": [3], "equal": [1, 2]}),
    );

    check(site, 0, &format!("choose-replica {} 0-1", urls[1]), &json!({"url": urls[1], "chosen": [0, 1]}));
    mocks.assert_last_order(&json!({"call": "choose-replica", "shard": 1, "url": urls[1]}));

    let rebuild = format!("rebuild-replica {} 0 --from {}", urls[2], urls[1]);
    check(site, 0, &rebuild, &json!({"url": urls[2], "rebuilding": [0]}));
    mocks.assert_last_order(&json!({"call": "rebuild-from", "shard": 0, "url": urls[2], "from": urls[1]}));

    let recovered = json!({"shard": 1, "url": urls[0], "last_term": 3, "last_index": 7});
    let recover = format!("recover-shard 1 --yes --lost-replica {},{}", urls[1], urls[2]);
    check(site, 0, &recover, &json!({"recovered": [recovered], "failed": [], "lost": []}));
    mocks.assert_last_order(
        &json!({"call": "recover-without", "shard": 1, "urls": urls[1..], "unreached": []}),
    );
}

#[test]
#[ignore = "long"]
fn the_results_of_recover_shard() {
    let site = Site::new();
    let mut members = start_with(&site, "", 0..5, Layout::spread(1, 3), |_, _| {});
    settle(&site);
    members[0].write_all();
    assert_eq!(until_exit(&site, 2, "recover-shard 0")["error"], "usage");
    let result = wait_for("the root group has a leader", || {
        Some(site.json(3, "recover-shard 0 --yes")).filter(|result| result.get("error").is_none())
    });
    let refused = json!({"recovered": [], "failed": [{"shard": 0, "error": "refused", "message": TEXT}]});
    assert_has_fields(&result, &refused);

    // The first member stays, because it is the endpoint.
    let has_replica = |member: &Running| member.shards.of("key").local().is_some();
    let mut lost = Vec::new();
    for _ in 0..2 {
        let last = members.iter().rposition(has_replica).expect("a replica");
        lost.push(members.remove(last).shards.status().url);
    }
    let survivor = members.iter().find(|member| has_replica(member)).expect("a replica").shards.status().url;
    status_when(&site, |status| status["shards"]["leaderless"] == json!([0]) && status["leader"].is_string());
    let recovered = json!({"shard": 0, "url": survivor, "last_term": NUMBER, "last_index": NUMBER});
    check_done(&site, "recover-shard 0 --yes", &json!({"recovered": [recovered], "failed": []}));
    for url in lost {
        until_exit(&site, 0, &format!("remove {url} --yes"));
    }
    settle(&site);
}

#[test]
#[ignore = "long"]
fn the_result_of_recover_shard_names_the_lost_members() {
    let site = Site::new();
    let mut members = start_with(&site, "", 0..5, Layout::spread(1, 3), |_, _| {});
    settle(&site);
    members[0].write_all();
    // The first member stays, because it is the endpoint.
    let has_replica = |member: &Running| member.shards.of("key").local().is_some();
    let mut lost = Vec::new();
    for _ in 0..2 {
        let last = members.iter().rposition(has_replica).expect("a replica");
        lost.insert(0, members.remove(last).shards.status().url);
    }
    status_when(&site, |status| status["shards"]["leaderless"] == json!([0]) && status["leader"].is_string());
    let recovered = json!({"recovered": [{"shard": 0}], "failed": [], "lost": lost});
    check_done(&site, &format!("recover-shard 0 --yes --lost {}", lost.join(",")), &recovered);
    settle(&site);
}
