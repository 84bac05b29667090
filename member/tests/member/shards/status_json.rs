//! The JSON of a `Status` and of `GET /status`, the probes, and the labels of the metrics. Scripts and alerts rely on them.

use raftring_member::Layout;
use raftring_testkit::json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::{eventually, wait_for};
use serde_json::json;

use super::orders::{Orders, open, open_lists};
use super::{retry, shard};
use crate::cluster::Site;
use crate::routes::Operator;

#[cfg(feature = "serde")]
#[test]
fn a_serialized_status_keeps_its_fields() {
    use raftring_member::{LocalCluster, MoveObstacle};

    use crate::cluster::Words;

    let site = Site::new(1);
    let member = open_lists(&site, 0, Layout::spread(2, 3));
    let url = site.url(0);
    let shards = json!({
        "count": 2, "led": NUMBER, "leaderless": LIST, "under_replicated": LIST, "failed": [], "is_disk_full": false,
        "replicas": 3, "local": LIST, "zone": "rack-0", "moving": [], "moves_left": 0, "obstacle": null, "absent": [],
        "suspended_until": null,
    });
    let expected = json!({
        "url": url, "is_running": true, "leader": url, "voters": [url], "learners": [], "replicas": [], "leaving": [],
        "moving": [], "term": NUMBER, "committed": NUMBER, "applied": NUMBER, "can_lose_voter": false, "peers": [],
        "shards": shards,
    });
    assert_has_fields(&json!(member.status()), &expected);

    let cluster = LocalCluster::start(2, |_| Words::default()).expect("a cluster");
    let mut peers = Vec::new();
    eventually(|| {
        peers = cluster.member(cluster.leader()).status().peers;
        !peers.is_empty()
    });
    let peer = json!({"url": TEXT, "lag": NUMBER, "is_lag_known": BOOL, "silence": {"secs": NUMBER, "nanos": NUMBER}});
    assert_has_fields(&json!(peers), &json!([peer]));

    for (obstacle, name) in [
        (MoveObstacle::Suspended, "Suspended"),
        (MoveObstacle::ManySilent, "ManySilent"),
        (MoveObstacle::Silent, "Silent"),
        (MoveObstacle::NoRoom, "NoRoom"),
        (MoveObstacle::NoSnapshot, "NoSnapshot"),
        (MoveObstacle::NoLeader, "NoLeader"),
    ] {
        assert_eq!(json!(obstacle), name);
    }
}

#[test]
fn the_status_route_describes_shards() {
    let site = Site::new(1);
    let _member = open_lists(&site, 0, Layout::spread(2, 3));
    let operator = Operator::at(site.url(0));
    eventually(|| operator.status()["shards"]["led"] == 2);
    let spread = json!({
        "replicas": 3, "zone": "rack-0", "local": [0, 1], "moving": [], "moves_left": 0, "obstacle": null, "absent": [],
        "suspended_until": null,
    });
    let shards = json!({
        "count": 2, "leaderless": [], "under_replicated": LIST, "failed": [], "disk_full": false, "spread": spread,
    });
    assert_has_fields(&operator.status(), &json!({"access": "token", "shards": shards}));
}

#[test]
fn the_status_has_zones_and_a_version_that_is_held_and_released() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let orders = Orders::at(site.url(0));
    orders.until_done(&json!({"call": "hold-version"}));
    eventually(|| orders.operator.status()["app_version_held"] == true);
    let expected =
        json!({"app_version": 3, "cluster_app_version": 3, "cluster_protocol": 4, "leader_priority": 0});
    assert_has_fields(&orders.operator.status(), &expected);
    let zones = || orders.operator.status()["shards"]["spread"]["zones"].take();
    eventually(|| zones() == json!({site.url(0): "rack-0"}));
    let spread = json!({"set_aside": [], "can_lose_zone": false});
    assert_has_fields(&orders.operator.status(), &json!({"shards": {"spread": spread}}));
    #[cfg(feature = "serde")]
    {
        let shards = json!({"set_aside": [], "zones": [[site.url(0), "rack-0"]], "can_lose_zone": false});
        let expected = json!({"app_version": 3, "is_app_version_held": true, "shards": shards});
        assert_has_fields(&json!(member.status()), &expected);
    }
    orders.until_done(&json!({"call": "release-version"}));
    eventually(|| !member.status().is_app_version_held);
}

#[test]
fn the_detail_and_the_metrics_describe_the_work() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let orders = Orders::at(site.url(0));
    for number in [0, 1] {
        retry(|| shard(&member, number).write("word"));
    }

    let status = wait_for("the detail is complete", || {
        let status = orders.get_json("/status?detail");
        let detail = &status["detail"];
        let is_running =
            |at: usize| detail["placements"][at]["leader"] == 0 && detail["replicas"][at]["writes"] == 1;
        (is_running(0) && is_running(1) && detail["delay_micros"] != json!({})).then_some(status)
    });
    let settings = json!({
        "members": site.url(0), "timeout": TEXT, "election_timeout": TEXT, "log_bytes": TEXT, "require_allow": "false",
        "votes": "true", "leader_priority": "0", "app_version": "3", "tls": "not set", "admin_token": "set", "zone": "rack-0",
        "replace_after": TEXT, "move_bytes_per_second": TEXT,
    });
    let placement = json!({"leader": 0, "members": [0], "bytes": NUMBER});
    let replica = |shard: u16| {
        json!({
            "shard": shard, "id": 1, "bytes": NUMBER, "writes": 1, "queries": 0, "apply_micros": NUMBER,
            "query_micros": NUMBER, "lag": null,
        })
    };
    let detail = json!({
        "uptime_ms": NUMBER, "settings": settings, "calls": NUMBER, "failed_calls": NUMBER, "timed_calls": NUMBER,
        "call_micros": NUMBER, "delay_micros": {"network": NUMBER, "disk": NUMBER, "cpu": NUMBER, "state_machine": NUMBER},
        "urls": [site.url(0)], "placements": [placement, placement], "replicas": [replica(0), replica(1)],
    });
    let shards = json!({"stores_verdicts": true, "spread": {"bytes_left": NUMBER}});
    assert_has_fields(&status, &json!({"last_event": NUMBER, "shards": shards, "detail": detail}));

    let metrics = member.transport().metrics_text();
    let assert_sample = |name: &str, labels: &str| {
        let start = format!("raftring_member_{name}{{Local=");
        let is_sample = |line: &str| line.starts_with(&start) && line.contains(labels);
        assert!(metrics.lines().any(is_sample), "no {name} with {labels} in:\n{metrics}");
    };
    for kind in ["write", "submit", "read"] {
        for outcome in ["ok", "refused", "unknown"] {
            assert_sample("calls_total", &format!(r#",Kind="{kind}",Outcome="{outcome}"}} "#));
        }
    }
    assert_sample("calls_total", r#",Kind="write",Outcome="ok"} 2"#);
    assert_sample("call_seconds_count", r#",Kind="write"} "#);
    for part in ["network", "disk", "cpu", "state_machine"] {
        assert_sample("delay_seconds", &format!(r#",Part="{part}"}} "#));
    }
}

#[test]
fn the_probes_keep_their_paths_and_statuses() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let operator = Operator::at(site.url(0));
    eventually(|| operator.get("/readyz").0 == 200);
    member.announce_stop();
    eventually(|| operator.get("/readyz").0 == 503);
    assert_eq!(operator.get("/livez").0, 200);
}
