//! What 0.5.0 has promised beyond signatures: the orders and the outcomes of the routes for operators, the probes, and the JSON of
//! a `Status`. Change these tests only by adding.

use std::cell::Cell;
use std::io::{self, BufRead, Write};

use raftring_member::{Entry, KEPT_ANSWER_BYTES_MAX, Layout, Sharded, Shards, StateMachine};
use raftring_testkit::released_json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use raftring_testkit::{eventually, wait_for};
use serde_json::{Value, json};

use super::{config, health, retry, shard};
use crate::cluster::{Site, together};
use crate::erased::ErasedShard;
use crate::released_routes::{Operator, TOKEN};

const _: () = assert!(KEPT_ANSWER_BYTES_MAX >= 64 << 10);

/// A state that never changes, so its digest is known.
pub(super) struct Constant;

impl StateMachine for Constant {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        Vec::new()
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }

    fn digest(&self) -> Option<u64> {
        Some(0xabc)
    }
}

impl Sharded for Constant {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
}

pub(super) fn open(site: &Site, at: usize) -> Shards<ErasedShard> {
    let mut config = config(site, at);
    config.admin_token = Some(TOKEN.to_owned());
    config.app_version = 3;
    config.zone = Some(format!("rack-{at}"));
    Shards::open(site.dir(at), config, Layout::spread(2, 3), |_, _| Ok(ErasedShard::shard(Constant)))
        .expect("a member")
}

/// Sends each order under a new id.
pub(super) struct Orders {
    pub(super) operator: Operator,
    sent: Cell<u64>,
}

impl Orders {
    pub(super) fn at(url: String) -> Self {
        Self { operator: Operator::at(url), sent: Cell::new(0) }
    }

    pub(super) fn outcome(&self, order: &Value) -> Value {
        let id = self.sent.replace(self.sent.get() + 1).to_string();
        let outcome = self.operator.call(&id, order);
        self.operator.post(&format!("{id}/close"), json!({}));
        assert!(outcome["state"].is_string(), "{order} is rejected: {outcome}");
        outcome
    }

    /// Repeats the order until it is done. A busy machine may cause refusals.
    #[track_caller]
    pub(super) fn until_done(&self, order: &Value) -> Value {
        wait_for(order, || Some(self.outcome(order)).filter(|outcome| outcome["state"] == "done"))
    }

    /// Begins a check of shard 1, and returns the outcome of `digest`.
    #[track_caller]
    pub(super) fn check(&self) -> Value {
        wait_for("the replica meets a check", || {
            let id = self.sent.get();
            self.until_done(&json!({"call": "check", "shard": 1, "check": id}));
            Some(self.until_done(&json!({"call": "digest", "shard": 1, "check": id})))
                .filter(|it| it["index"] != 0)
        })
    }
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
fn the_status_has_zones_and_a_version_that_is_held_and_released() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let orders = Orders::at(site.url(0));
    orders.until_done(&json!({"call": "hold-version"}));
    eventually(|| orders.operator.status()["app_version_held"] == true);
    let released =
        json!({"app_version": 3, "cluster_app_version": 3, "cluster_protocol": 4, "leader_priority": 0});
    assert_has_fields(&orders.operator.status(), &released);
    let zones = || orders.operator.status()["shards"]["spread"]["zones"].take();
    eventually(|| zones() == json!({site.url(0): "rack-0"}));
    let spread = json!({"set_aside": [], "can_lose_zone": false});
    assert_has_fields(&orders.operator.status(), &json!({"shards": {"spread": spread}}));
    #[cfg(feature = "serde")]
    {
        let shards = json!({"set_aside": [], "zones": [[site.url(0), "rack-0"]], "can_lose_zone": false});
        let released = json!({"app_version": 3, "is_app_version_held": true, "shards": shards});
        assert_has_fields(&json!(member.status()), &released);
    }
    orders.until_done(&json!({"call": "release-version"}));
    eventually(|| !member.status().is_app_version_held);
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
fn the_probes_keep_their_paths_and_statuses() {
    let site = Site::new(1);
    let member = open(&site, 0);
    let operator = Operator::at(site.url(0));
    eventually(|| operator.get("/readyz").0 == 200);
    member.announce_stop();
    eventually(|| operator.get("/readyz").0 == 503);
    assert_eq!(operator.get("/livez").0, 200);
}
