//! The subcommands, flags, exit codes and JSON fields that 0.5.0 has added. Change these tests only by adding.

use std::sync::atomic::Ordering::SeqCst;

use raftring_member::Layout;
use raftring_testkit::released_json::{NUMBER, TEXT, assert_has_fields};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::fixtures::Site;
use crate::released_0_4::{check, check_done, check_error, settle, until_exit};
use crate::sharded::{Running, start, start_with, status_when};

/// Goal: each command line gets past the parser, which exits with 2, and fails only for lack of a cluster or of a file.
#[test]
fn every_subcommand_and_flag_is_accepted() {
    let site = Site::new();
    let with_urls = |arguments: &str| arguments.replace("URL", &site.url(0)).replace("OTHER", &site.url(1));
    for arguments in [
        "check",
        "check 3 7-9",
        "rebuild-replica URL 3 7-9",
        "rebuild-replica URL 3 --from OTHER",
        "hold-version",
        "release-version",
        "recover-shard 3 --lost URL,OTHER --yes",
        "recover-shard 3 --lost URL --lost OTHER",
        "backup file --skip-failed",
        "backup file --skip-failed --part 2/6",
    ] {
        check_error(&site, 5, &with_urls(arguments), "unreachable");
    }
    for conditions in ["--ready", "--can-lose-voter --skip-failed"] {
        check_error(&site, 7, &format!("wait {conditions} --timeout 0"), "unhealthy");
    }
    for arguments in [
        "log missing --shard 3",
        "restore --name shop missing data URL --shards 6",
        "restore --name shop missing data URL --fill-from older",
        "restore --name shop missing data URL OTHER --part --shards 6 --fill-from older",
    ] {
        check_error(&site, 1, &with_urls(arguments), "failed");
    }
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
