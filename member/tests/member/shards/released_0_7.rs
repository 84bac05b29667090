//! What 0.7.0 has promised beyond signatures: the orders `end` and `vouch`, and the outcomes in the history. Change these tests only
//! by adding.

use raftring_testkit::released_json::assert_has_fields;
use raftring_testkit::{eventually, wait_until};
use serde_json::{Value, json};

use super::released_0_5::{Orders, open};
use super::{retry, shard};
use crate::cluster::Site;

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
