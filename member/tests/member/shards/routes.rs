//! The orders and the outcomes of the routes for operators, and the events that they leave. `raftring-ctl` of other releases and
//! scripts rely on them.

use raftring_member::{Layout, Shards};
use raftring_testkit::json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::{eventually, wait_for, wait_until};
use serde_json::{Value, json};

use super::orders::{Orders, open, open_lists};
use super::{List, assert_all_have, health, retry, shard, write_to_all};
use crate::cluster::{Site, together};
use crate::routes::Operator;

#[test]
fn the_operations_of_shards_keep_their_orders_and_outcomes() {
    let site = Site::new(1);
    let member = open_lists(&site, 0, Layout::spread(2, 3));
    write_to_all(&member, "word");
    let operator = Operator::at(site.url(0));
    let done = json!({"state": "done"});
    let suspended_until = || operator.status()["shards"]["spread"]["suspended_until"].take();
    assert_has_fields(
        &operator.call("suspend", &json!({"call": "suspend-moves", "time_ms": 3_600_000})),
        &done,
    );
    eventually(|| suspended_until().is_u64());
    assert_has_fields(&operator.call("resume", &json!({"call": "resume-moves"})), &done);
    eventually(|| suspended_until().is_null());

    for call in ["backup", "snapshot"] {
        assert_eq!(operator.post("no-shard", json!({"call": call})).0, 400);
        let outcome = operator.call(call, &json!({"call": call, "shard": 1}));
        assert_has_fields(&outcome, &json!({"state": "done", "index": NUMBER, "bytes": NUMBER}));
    }
    let outcome = operator.call("recover", &json!({"call": "recover-shard", "shard": 1}));
    assert_has_fields(&outcome, &json!({"state": "refused", "message": TEXT, "try_another": BOOL}));
    let (status, rejection) = operator.post("beyond", json!({"call": "recover-shard", "shard": 2}));
    assert_eq!(status, 400);
    assert_has_fields(&rejection, &json!({"message": TEXT}));
}

#[test]
fn refusals_have_their_cures_and_incomplete_orders_are_rejected() {
    let site = Site::new(1);
    let _member = open(&site, 0);
    let orders = Orders::at(site.url(0));
    let stranger = site.url(1);
    let refused = json!({"state": "refused", "message": TEXT, "try_another": BOOL, "kind": TEXT, "reason": TEXT, "cure": LIST});
    for order in [
        json!({"call": "declare-lost", "urls": [site.url(0)], "unreached": []}),
        json!({"call": "recover-shard", "shard": 1, "unreached": [stranger]}),
        json!({"call": "rebuild-replica", "shard": 1, "url": stranger}),
    ] {
        assert_has_fields(&orders.outcome(&order), &refused);
    }
    for order in [
        json!({"call": "check", "check": 1}),
        json!({"call": "check", "shard": 1}),
        json!({"call": "digest", "shard": 2, "check": 1}),
        json!({"call": "rebuild-replica", "shard": 2, "url": stranger}),
        json!({"call": "declare-lost"}),
    ] {
        assert_eq!(orders.operator.post("rejected", order.clone()).0, 400, "{order}");
    }
}

#[test]
#[ignore = "long"]
fn the_outcome_of_a_recovery_names_the_replica_and_its_last_entry() {
    let site = Site::new(5);
    let mut members = Vec::from(together::<_, 5>(|at| open_lists(&site, at, Layout::spread(1, 3))));
    let has_replica = |member: &Shards<List>| member.of("key").local().is_some();
    write_to_all(&members[0], "word");
    eventually(|| members.iter().filter(|member| has_replica(member)).count() == 3);
    for member in &members {
        assert_all_have(member, "word");
    }
    let mut lost = Vec::new();
    for _ in 0..2 {
        let last = members.iter().rposition(has_replica).expect("a replica");
        lost.push(members.remove(last).status().url);
    }
    let survivor = members.iter().find(|member| has_replica(member)).expect("a replica").status().url;
    let operator = Operator::at(site.url(0));
    let mut outcome = json!(null);
    let mut attempts = 0;
    eventually(|| {
        attempts += 1;
        outcome = operator.call(&attempts.to_string(), &json!({"call": "recover-shard", "shard": 0}));
        operator.post(&format!("{attempts}/close"), json!({}));
        outcome["state"] != "refused"
    });
    assert_has_fields(&outcome, &json!({"state": "done", "url": survivor, "term": NUMBER, "index": NUMBER}));

    // A member that stops without a majority would wait for its last change of the table, so the repair must end first.
    for url in lost {
        retry(|| members[0].remove(&url));
    }
    eventually(|| members.iter().all(|member| has_replica(member) && health(member).moving.is_empty()));
}

#[test]
#[ignore = "long"]
fn a_replica_is_checked_marked_and_rebuilt() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| open(&site, at));
    let url = site.url(0);
    let orders = Orders::at(url.clone());
    let different = || orders.operator.status()["shards"]["different"].take();
    eventually(|| {
        members.iter().all(|member| health(member).local == [0, 1] && member.status().can_lose_voter)
    });
    retry(|| shard(&members[0], 1).write("word"));

    let digest = orders.check();
    assert_has_fields(&digest, &json!({"index": NUMBER, "digest": "0000000000000abc", "marked": false}));
    let missed = orders.until_done(&json!({"call": "digest", "shard": 1, "check": u64::MAX}));
    assert_has_fields(&missed, &json!({"index": 0, "digest": null, "marked": false}));

    let mark_different = json!({"call": "mark-different", "shard": 1, "index": digest["index"]});
    orders.until_done(&mark_different);
    eventually(|| different() == json!([1]));
    assert_eq!(orders.check()["marked"], true);
    let problem = wait_for("the problem", || {
        let status = orders.operator.status();
        status["problems"].as_array()?.iter().find(|it| it["kind"] == "different_replica").cloned()
    });
    assert_has_fields(&problem, &json!({"message": TEXT, "reason": TEXT, "cure": LIST}));
    let cure = json!({"action": "rebuild_replica", "shard": 1, "url": url});
    assert!(problem["cure"].as_array().is_some_and(|it| it.contains(&cure)), "{problem}");
    eventually(|| {
        let metrics = String::from_utf8(orders.operator.get("/metrics").1).expect("text");
        metrics.lines().any(|it| {
            it.starts_with("raftring_member_problems{") && it.ends_with(r#"Kind="different_replica"} 1"#)
        })
    });
    #[cfg(feature = "serde")]
    eventually(|| {
        let status = json!(members[0].status());
        let problem = json!({"DifferentReplica": {"shard": 1, "url": url, "index": digest["index"]}});
        status["shards"]["different"] == json!([1])
            && status["problems"].as_array().is_some_and(|it| it.contains(&problem))
    });

    // The command sends the index with each verdict of a check, and none with `--from`.
    orders.until_done(&json!({"call": "mark-equal", "shard": 1, "index": orders.check()["index"]}));
    eventually(|| different() == json!([]) && orders.check()["marked"] == false);
    orders.until_done(&json!({"call": "mark-different", "shard": 1}));
    eventually(|| different() == json!([1]));
    orders.until_done(&json!({"call": "mark-trusted", "shard": 1}));
    eventually(|| different() == json!([]));
    orders.until_done(&json!({"call": "mark-equal", "shard": 1, "index": orders.check()["index"]}));
    eventually(|| orders.check()["marked"] == false);

    orders.until_done(&json!({"call": "rebuild-replica", "shard": 1, "url": url}));
    eventually(|| {
        let mut entries = std::fs::read_dir(site.dir(0)).expect("a directory").flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with("replaced-shard-1-"))
    });
    // A member that stops without a majority would wait for its last change of the table, so the repair must end first.
    eventually(|| {
        members.iter().map(health).all(|it| it.local == [0, 1] && it.moving.is_empty() && it.moves_left == 0)
    });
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
        let history = orders.get_json("/events");
        let is_call = |event: &&Value| event["text"].as_str().is_some_and(|text| text.contains("\"ada\""));
        history["events"].as_array()?.iter().find(is_call).cloned()
    });
    assert_has_fields(&call, &json!({"number": NUMBER, "time_ms": NUMBER, "kind": "call", "text": TEXT}));
    let number = call["number"].as_u64().expect("a number");
    let status = orders.operator.status();
    assert!(status["last_event"].as_u64() >= Some(number), "{status}");
    let page = orders.get_json(&format!("/events?after={}", number - 1));
    assert_has_fields(&page, &json!({"start": status["start"], "events": LIST}));
    assert_eq!(page["events"][0], call);
    assert_has_fields(
        &orders.get_json("/events?after=0")["events"][0],
        &json!({"number": 1, "kind": "member_started"}),
    );
    assert_eq!(orders.operator.get("/events?after=last").0, 400);
}

#[test]
fn the_history_has_the_reported_outcomes_and_a_metric_has_the_last_backup() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let orders = Orders::at(site.url(0));
    retry(|| shard(&member, 1).write("word"));
    assert_has_fields(&orders.operator.status(), &json!({"records_outcomes": true}));

    for (order, kind, text) in [
        (json!({"call": "end", "command": "snapshot", "lack": null}), "call_ended", "`snapshot`"),
        (json!({"call": "end", "command": "check", "error": "a cause"}), "call_ended", "a cause"),
        (json!({"call": "end", "command": "backup", "lack": "a gap"}), "call_ended", "a gap"),
        (json!({"call": "end", "command": "backup", "lack": null}), "backup_saved", "backup"),
    ] {
        orders.until_done(&order);
        wait_until(&order, || {
            let history: Value = serde_json::from_slice(&orders.operator.get("/events").1).expect("JSON");
            let mut events = history["events"].as_array().into_iter().flatten();
            events.any(|event| event["kind"] == kind && event["text"].to_string().contains(text))
        });
    }
    eventually(|| {
        member.transport().metrics_text().contains("\nraftring_member_last_backup_timestamp_seconds{Local=")
    });

    assert_eq!(orders.check().get("source"), Some(&Value::Null), "this replica is no copy");
    orders.until_done(&json!({"call": "vouch", "shard": 1, "source": 2}));
}
