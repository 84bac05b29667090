//! The subcommands, flags, variables, exit codes and JSON fields of 0.4.0, on which scripts rely. Change these tests only by adding.

use std::fs;

use raftring_member::Layout;
use raftring_testkit::released_json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::faults::{Proxied, is_order, response};
use crate::fixtures::{Site, TOKEN};
use crate::sharded::{Running, start, start_with, status_when};

/// Checks the exit code and the JSON of a command.
#[track_caller]
pub(crate) fn check(site: &Site, code: i32, arguments: &str, released: &Value) {
    assert_has_fields(&site.json(code, arguments), released);
}

#[track_caller]
pub(crate) fn check_error(site: &Site, code: i32, arguments: &str, error: &str) {
    check(site, code, arguments, &json!({"error": error, "message": TEXT}));
}

/// Repeats a command until it exits with this code. On a busy machine it may first be refused, or find the cluster unhealthy.
#[track_caller]
pub(crate) fn until_exit(site: &Site, code: i32, arguments: &str) -> Value {
    wait_for(arguments, || {
        let run = site.run(&format!("{arguments} --json"));
        assert!([Some(code), Some(3), Some(7)].contains(&run.code), "{arguments}: {run:?}");
        (run.code == Some(code)).then(|| run.json())
    })
}

#[track_caller]
pub(crate) fn check_done(site: &Site, arguments: &str, released: &Value) {
    assert_has_fields(&until_exit(site, 0, arguments), released);
}

/// Waits until no replica moves. A member that stops without a majority would wait for its last change of the table.
#[track_caller]
pub(crate) fn settle(site: &Site) {
    until_exit(site, 0, "wait --balanced");
}

/// Goal: each command line gets past the parser, which exits with 2, and fails only for lack of a cluster or of a file.
#[test]
fn every_subcommand_and_flag_is_accepted() {
    let site = Site::new();
    let url = site.url(0);
    for arguments in [
        "status",
        "remove URL",
        "remove URL --yes",
        "remove URL -y",
        "cancel-removal URL",
        "allow URL",
        "transfer-leadership URL",
        "move-leader URL",
        "move URL URL",
        "suspend-moves 1h30m",
        "suspend-moves 90",
        "resume-moves",
        "recover-shard 3",
        "recover-shard 3 7-9 --yes",
        "recover-shard 3 -y",
        "backup file",
        "backup file --part 2/6",
        "snapshot",
    ] {
        check_error(&site, 5, &arguments.replace("URL", &url), "unreachable");
    }
    for conditions in ["--can-lose-voter", "--balanced", "--balanced --can-lose-voter"] {
        check_error(&site, 7, &format!("wait {conditions} --timeout 0"), "unhealthy");
    }
    for arguments in [
        "verify missing",
        "verify -",
        "verify missing --name shop --part 2/6",
        "log missing",
        "log missing --from 3 --limit 4 --full",
        "compare missing other",
        "recover missing URL --yes",
        "recover missing URL -y",
        "restore --name shop missing data URL",
        "restore --name shop --part missing data URL URL",
    ] {
        check_error(&site, 1, &arguments.replace("URL", &url), "failed");
    }
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        check(&site, 0, &format!("completions {shell}"), &json!({"script": TEXT}));
    }
    for arguments in ["--help", "-h", "status --help", "--version", "-V"] {
        site.expect(0, arguments);
    }
    site.expect(2, "no-such-command");
}

#[test]
fn every_flag_and_variable_of_the_connection_is_read() {
    let mut site = Site::new();
    let url = site.url(0);
    // Certificates are read only for such a URL.
    let secure = url.replace("http:", "https:");
    site.issue_certificate("own");
    site.variables.clear();
    fs::write(site.path("token"), TOKEN).expect("a file");
    let certificate = "--cert own.crt --key own.key";
    for flags in [
        format!("--endpoints {url},{}", site.url(1)),
        format!("--endpoint {url}"),
        format!("-e {url} --token {TOKEN}"),
        format!("-e {url} --token-file token"),
        format!("-e {secure} {certificate} --cacert own.ca"),
        format!("-e {secure} {certificate} --insecure-skip-tls-verify"),
        format!("-e {url} --response-timeout 30s"),
    ] {
        check_error(&site, 5, &format!("status {flags}"), "unreachable");
        check_error(&site, 5, &format!("{flags} status"), "unreachable");
    }

    let variables = [
        ("RAFTRING_ENDPOINTS", &*secure),
        ("RAFTRING_TOKEN_FILE", "token"),
        ("RAFTRING_CERT", "own.crt"),
        ("RAFTRING_KEY", "own.key"),
        ("RAFTRING_CACERT", "own.ca"),
    ];
    for (wrong, _) in variables {
        site.variables = variables.map(|(name, value)| (name, value.to_owned())).into();
        check_error(&site, 5, "status", "unreachable");
        site.set(wrong, "no://such/thing");
        check_error(&site, 2, "status", "usage");
    }
}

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
    let released = json!({
        "name": "shop", "cluster": TEXT, "protocol": NUMBER, "leader": urls[0], "term": NUMBER, "committed": NUMBER,
        "can_lose_voter": BOOL, "problems": [], "notes": LIST, "members": [leader, follower(1), follower(2)],
    });
    assert_has_fields(&status, &released);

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
fn an_unknown_outcome_has_its_own_exit_code() {
    let proxied = Proxied::start();
    proxied.inject(|request, bytes| {
        if is_order(request) {
            *bytes = response(200, r#"{"state": "unknown"}"#);
        }
    });
    check_error(&proxied.site, 4, &format!("allow {}", proxied.site.url(1)), "unknown");
}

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
