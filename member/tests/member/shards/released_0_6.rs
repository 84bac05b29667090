//! What 0.6.0 has promised beyond signatures: the routes for the history and for the detail, the new orders, and the labels of the
//! metrics of the work. Change these tests only by adding.

use raftring_testkit::released_json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::{eventually, wait_for};
use serde_json::{Value, json};

use super::released_0_5::{Orders, open};
use super::{retry, shard};
use crate::cluster::Site;

fn get_json(orders: &Orders, path: &str) -> Value {
    let (status, body) = orders.operator.get(path);
    assert_eq!(status, 200, "{path}");
    serde_json::from_slice(&body).expect("JSON")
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
        let status = get_json(&orders, "/status?detail");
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
fn a_replica_is_judged_and_chosen_and_the_history_has_the_calls() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let url = site.url(0);
    let orders = Orders::at(url.clone());
    let different = || orders.operator.status()["shards"]["different"].take();
    retry(|| shard(&member, 1).write("word"));

    let digest = orders.check();
    assert_has_fields(&digest, &json!({"replica": 1, "marked": false, "copy": false}));
    orders.until_done(
        &json!({"call": "judge", "shard": 1, "index": digest["index"], "different": [1], "equal": []}),
    );
    eventually(|| different() == json!([1]));
    let problem = wait_for("the problem", || {
        let status = orders.operator.status();
        status["problems"].as_array()?.iter().find(|it| it["kind"] == "different_replica").cloned()
    });
    assert_has_fields(&problem, &json!({"severity": "unhealthy"}));
    orders.until_done(&json!({"call": "choose-replica", "shard": 1, "url": url, "user": "ada"}));
    eventually(|| different() == json!([]));

    let stranger = site.url(1);
    let refused = json!({"state": "refused", "message": TEXT, "try_another": BOOL, "kind": TEXT, "reason": TEXT, "cure": LIST});
    for order in [
        json!({"call": "choose-replica", "shard": 1, "url": stranger}),
        json!({"call": "rebuild-from", "shard": 1, "url": url, "from": stranger}),
        json!({"call": "recover-without", "shard": 1, "urls": [stranger], "unreached": []}),
    ] {
        assert_has_fields(&orders.outcome(&order), &refused);
    }

    let call = wait_for("the history has the call", || {
        let history = get_json(&orders, "/events");
        let is_call = |event: &&Value| event["text"].as_str().is_some_and(|text| text.contains("\"ada\""));
        history["events"].as_array()?.iter().find(is_call).cloned()
    });
    assert_has_fields(&call, &json!({"number": NUMBER, "time_ms": NUMBER, "kind": "call", "text": TEXT}));
    let number = call["number"].as_u64().expect("a number");
    let status = orders.operator.status();
    assert!(status["last_event"].as_u64() >= Some(number), "{status}");
    let page = get_json(&orders, &format!("/events?after={}", number - 1));
    assert_has_fields(&page, &json!({"start": status["start"], "events": LIST}));
    assert_eq!(page["events"][0], call);
    assert_has_fields(
        &get_json(&orders, "/events?after=0")["events"][0],
        &json!({"number": 1, "kind": "member_started"}),
    );
    assert_eq!(orders.operator.get("/events?after=last").0, 400);
}
