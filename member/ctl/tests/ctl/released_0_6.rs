//! The subcommands, flags, exit codes and JSON fields that 0.6.0 has added. Change these tests only by adding.
//!
//! Most tests run the command against mock members, which respond as those of 0.9.0 do. So each figure is known.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use raftring_member::raftring::{Answer, Config, Cores, CoresConfig, Listen, Reply, Request, RouteServer};
use raftring_member::{Layout, verify_backup};
use raftring_testkit::released_json::{NUMBER, TEXT, assert_has_fields};
use serde_json::{Value, json};

use crate::fixtures::Site;
use crate::released_0_4::{check, check_done, check_error};
use crate::sharded::start_with;

/// Three mock members with two spread shards. Shard 1 has no leader.
pub(crate) struct Mocks {
    pub(crate) site: Site,
    /// The orders that any of the members has got.
    orders: Arc<Mutex<Vec<Value>>>,
    _servers: Vec<RouteServer>,
    _cores: Cores,
}

struct Mock {
    at: usize,
    urls: [String; 3],
    /// Each response with the detail is two seconds later than the previous one.
    details: AtomicU64,
    orders: Arc<Mutex<Vec<Value>>>,
}

impl Mocks {
    pub(crate) fn start() -> Self {
        let mut site = Site::new();
        site.set("USER", "ada");
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
        let urls = [0, 1, 2].map(|at| site.url(at));
        let orders = Arc::default();
        let serve = |at: usize| {
            let mock =
                Mock { at, urls: urls.clone(), details: AtomicU64::new(0), orders: Arc::clone(&orders) };
            let mut config = Config::new(0, 0);
            config.listen = Listen::Address(urls[at]["http://".len()..].parse().expect("an address"));
            config.routes =
                Some(Arc::new(move |request: Request, reply: Reply| reply.answer(mock.respond(&request))));
            RouteServer::start(config, &cores).expect("it listens")
        };
        let servers = (0..3).map(serve).collect();
        Self { site, orders, _servers: servers, _cores: cores }
    }

    #[track_caller]
    fn assert_last_order(&self, released: &Value) {
        let order = self.orders.lock().expect("no panic").pop().expect("an order");
        assert_has_fields(&order, released);
        assert_has_fields(&order, &json!({"cluster": "c1", "user": "ada"}));
    }
}

impl Mock {
    fn respond(&self, request: &Request) -> Answer {
        let body = match (&*request.path, &*request.query) {
            ("/status", "") => self.status(),
            ("/status", "detail") => {
                let mut status = self.status();
                status["detail"] = self.detail();
                status
            }
            ("/events", "after=0") => {
                let started = json!({"number": 1, "time_ms": 1_500, "kind": "member_started", "text": "a"});
                let call =
                    json!({"number": 2, "time_ms": 4_102_444_800_000_u64, "kind": "call", "text": "b"});
                json!({"start": "s1", "events": [started, call]})
            }
            (path, _) if path.ends_with("/close") => json!({}),
            (path, _) if path.starts_with("/operations/") => {
                self.outcome(serde_json::from_slice(&request.body).expect("an order"))
            }
            _ => return Answer::not_found(),
        };
        Answer::json(body.to_string())
    }

    fn status(&self) -> Value {
        let spread = json!({"replicas": 3, "local": [0, 1], "set_aside": [], "bytes_left": 700});
        json!({
            "name": "shop", "url": self.urls[self.at], "cluster": "c1", "release": "0.9.0", "protocol": 4, "app_version": 0,
            "start": "s1", "access": "token", "election_timeout_ms": 1_000, "state": "running", "leader": self.urls[0],
            "role": if self.at == 0 { "leader" } else { "follower" }, "term": 1, "voters": self.urls, "last_event": 2,
            "shards": {"count": 2, "leaderless": [1], "stores_verdicts": true, "spread": spread},
        })
    }

    fn detail(&self) -> Value {
        let seconds = 2 * self.details.fetch_add(1, SeqCst);
        let moving = json!({"from": self.urls[1], "to": self.urls[2], "stage": "sending", "bytes_left": 700});
        let replica = json!({
            "shard": 0, "id": self.at + 1, "bytes": 900, "writes": 30 * seconds, "queries": 4 * seconds,
            "apply_micros": 500_000 * seconds, "query_micros": 250_000 * seconds, "lag": 6,
        });
        json!({
            "uptime_ms": 1_000 * seconds, "settings": {}, "calls": 40 * seconds, "failed_calls": 5 * seconds,
            "timed_calls": 20 * seconds, "call_micros": 60_000 * seconds, "delay_micros": {"cpu": 1_000, "disk": 8_000},
            "urls": self.urls, "replicas": [replica],
            "placements": [
                {"leader": 0, "members": [0, 1, 2], "bytes": 800},
                {"leader": null, "members": [1, 2], "bytes": 0, "move": moving},
            ],
        })
    }

    /// The last member has another digest, and the cluster refuses to store that.
    fn outcome(&self, order: Value) -> Value {
        let outcome = match order["call"].as_str().expect("a call") {
            "digest" => {
                let digest = if self.at == 2 { "0000000000000002" } else { "0000000000000001" };
                json!({"state": "done", "index": 7, "digest": digest, "replica": self.at + 1, "marked": false, "copy": false})
            }
            "judge" => json!({"state": "refused", "message": "try again", "try_another": false}),
            "recover-without" => json!({"state": "done", "url": self.urls[0], "term": 3, "index": 7}),
            _ => json!({"state": "done"}),
        };
        self.orders.lock().expect("no panic").push(order);
        outcome
    }
}

/// Goal: each command line gets past the parser, which exits with 2, and fails only for lack of a cluster.
#[test]
fn every_subcommand_and_flag_is_accepted() {
    let site = Site::new();
    let with_urls = |arguments: &str| arguments.replace("URL", &site.url(0)).replace("OTHER", &site.url(1));
    for arguments in [
        "shards",
        "shards --sort SIZE --limit 3",
        "events",
        "events --since 12h --follow",
        "events --since 30m -f",
        "report page.html",
        "choose-replica URL 3 7-9",
        "recover-shard 3 --lost-replica URL,OTHER --yes",
        "recover-shard 3 --lost-replica URL --lost-replica OTHER",
    ] {
        check_error(&site, 5, &with_urls(arguments), "unreachable");
    }
    for column in ["calls", "shard", "leader", "replicas", "size", "writes", "queries", "busy", "lag", "move"]
    {
        check_error(&site, 5, &format!("shards --sort {column}"), "unreachable");
    }
    site.expect(5, "backup -");
    check_error(&site, 2, "backup -", "usage");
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
