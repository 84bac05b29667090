//! The routes for operators, as `raftring-ctl` of other releases and scripts use them.

use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get, post};
use raftring_member::{Config, Member, verify_backup};
use raftring_testkit::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::{Site, Words};

pub(crate) const TOKEN: &str = "0123456789abcdef";

pub(crate) struct Operator {
    cores: Cores,
    options: GetOptions,
    url: String,
}

impl Operator {
    fn start(site: &Site, token: Option<&str>) -> (Self, Member<Words>) {
        let mut config = Config::new("shop", site.url(0), [site.url(0)]);
        (config.admin_token, config.timeout) = (token.map(str::to_owned), PATIENCE);
        let member = Member::open(site.dir(0), config, Words::default()).expect("it starts");
        member.write("milk").wait().expect("a write");
        (Self::at(site.url(0)), member)
    }

    pub(crate) fn at(url: String) -> Self {
        let mut options = GetOptions::within(PATIENCE);
        options.bearer_token = Some(TOKEN.to_owned());
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a thread");
        Self { cores, options, url }
    }

    pub(crate) fn get(&self, path: &str) -> (u16, Vec<u8>) {
        let reply = get(&self.cores, &self.options, &self.url, path).expect("a response");
        (reply.status, reply.body)
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::from_slice(&self.get("/status").1).expect("JSON")
    }

    pub(crate) fn post(&self, id: &str, mut order: Value) -> (u16, Value) {
        if order["cluster"].is_null() {
            order["cluster"] = self.status()["cluster"].take();
        }
        let (path, body) = (format!("/operations/{id}"), order.to_string());
        let reply = post(&self.cores, &self.options, &self.url, &path, body.as_bytes()).expect("a response");
        (reply.status, serde_json::from_slice(&reply.body).expect("JSON"))
    }

    /// Repeats the order until it has an outcome.
    pub(crate) fn call(&self, id: &str, order: &Value) -> Value {
        let outcomes = std::iter::repeat_with(|| self.post(id, order.clone()).1);
        outcomes.into_iter().find(|outcome| outcome["state"] != "running").expect("it is endless")
    }
}

#[test]
fn status_and_metrics_need_no_token_and_nothing_else_works_without_one() {
    let site = Site::new(1);
    let ((operator, member), url) = (Operator::start(&site, None), site.url(0));
    let status = operator.status();
    let fixed = json!({
        "name": "shop", "url": url, "listed": [url], "access": "none", "election_timeout_ms": 1000, "state": "running",
        "waits_for": null, "role": "leader", "leader": url, "can_lose_voter": false, "voters": [url], "learners": [],
        "replicas": [], "leaving": [], "moving": [], "peers": [], "certificate_expiry": null,
    });
    fixed
        .as_object()
        .expect("fields")
        .iter()
        .for_each(|(name, value)| assert_eq!(status.get(name), Some(value), "{name}"));
    let numbers = "protocol cluster_protocol term committed applied log_bytes room_bytes snapshot_bytes";
    numbers.split(' ').for_each(|name| assert!(status[name].is_u64(), "{name}: {status}"));
    assert!(status["release"].is_string() && status["cluster"].is_string());
    assert!(String::from_utf8_lossy(&operator.get("/metrics").1).contains("raftring_member_log_bytes"));
    assert_eq!(operator.post("1", json!({"call": "backup"})).0, 403);
    assert_eq!(
        (operator.get("/operations/1/bytes?offset=0&length=1").0, operator.get("/other").0),
        (403, 404)
    );
    member.announce_stop();
    assert_eq!(operator.status()["state"], "stopping");
}

#[test]
fn an_operation_is_begun_once_polled_and_closed() {
    let site = Site::new(1);
    let (mut operator, _member) = Operator::start(&site, Some(TOKEN));
    let (done, url, other) = (json!({"state": "done"}), site.url(0), site.url(1));
    for call in ["allow", "remove", "remove"] {
        assert_eq!(operator.call(call, &json!({"call": call, "url": other})), done);
    }
    let refused = operator.call("again", &json!({"call": "remove", "url": other}));
    assert!(
        refused["state"] == "refused" && refused["try_another"] == false && refused["message"].is_string()
    );
    for call in ["cancel-removal", "transfer-leadership"] {
        assert_eq!(operator.call(call, &json!({"call": call, "url": url})), done);
    }
    assert_eq!(operator.call("move", &json!({"call": "move", "url": url, "to": other})), done);
    eventually(|| operator.status()["moving"] == json!([{"from": url, "to": other}]));
    assert_eq!(operator.get("/operations/allow"), (200, done.to_string().into_bytes()));
    for (id, order, status) in [
        ("allow", json!({"call": "backup"}), 409),
        ("1", json!({"call": "backup", "cluster": "1"}), 412),
        ("1", json!({"call": "later"}), 400),
        ("", json!({"call": "backup"}), 400),
        ("allow/close", json!({}), 200),
    ] {
        assert_eq!(operator.post(id, order).0, status, "{id}");
    }
    assert_eq!(operator.get("/operations/allow").0, 410);
    let (allow, start) = (json!({"call": "allow", "url": site.url(2)}), operator.status()["start"].take());
    assert_eq!(operator.post("allow", allow.clone()).0, 410, "a closed id begins no call");
    let repeated = |start| json!({"call": "allow", "url": allow["url"], "start": start});
    assert_eq!(operator.post("repeated", repeated(json!("earlier"))).0, 410);
    assert!(start.is_string() && operator.call("repeated", &repeated(start)) == done);
    operator.options.bearer_token = None;
    assert_eq!(operator.get("/operations/remove").0, 401);
}

#[test]
fn open_backups_are_fetched_in_chunks_are_limited_and_keep_no_member_alive() {
    let site = Site::new(1);
    let ((operator, member), backup) = (Operator::start(&site, Some(TOKEN)), json!({"call": "backup"}));
    let outcomes = ["1", "2", "3", "4", "5"].map(|id| operator.call(id, &backup));
    assert!(
        outcomes[3]["index"].is_u64()
            && outcomes[4]["state"] == "refused"
            && outcomes[4]["try_another"] == true
    );
    let mut bytes = Vec::new();
    while outcomes[0]["bytes"] != bytes.len() {
        let (status, chunk) = operator.get(&format!("/operations/1/bytes?offset={}&length=50", bytes.len()));
        assert!(status == 200 && (1..=50).contains(&chunk.len()));
        bytes.extend(chunk);
    }
    verify_backup("shop", &*bytes).expect("it is whole");
    assert_eq!(operator.get("/operations/1/bytes?offset=0&length=50").0, 409);
    operator.post("1/close", json!({}));
    eventually(|| operator.call("5", &backup)["state"] == "done");
    let snapshot = |number: usize| operator.call(&format!("s{number}"), &json!({"call": "snapshot"}));
    assert_eq!((0..13).filter(|number| snapshot(*number)["state"] == "done").count(), 12);
    assert_eq!(snapshot(13)["full"], true);

    drop(member);
    let (operator, _member) = Operator::start(&site, Some(TOKEN));
    assert_eq!(operator.get("/operations/2").0, 410);
}
