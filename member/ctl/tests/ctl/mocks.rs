//! Mock members, which respond as those of 0.9.0 do. So each figure in the output of a command is known.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use raftring_member::raftring::{Answer, Config, Cores, CoresConfig, Listen, Reply, Request, RouteServer};
use raftring_testkit::json::assert_has_fields;
use serde_json::{Value, json};

use crate::fixtures::Site;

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
    release: &'static str,
    urls: [String; 3],
    /// Each response with the detail is two seconds later than the previous one.
    details: AtomicU64,
    orders: Arc<Mutex<Vec<Value>>>,
}

impl Mocks {
    pub(crate) fn start() -> Self {
        Self::of_releases(["0.9.0"; 3])
    }

    pub(crate) fn of_releases(releases: [&'static str; 3]) -> Self {
        let mut site = Site::new();
        site.set("USER", "ada");
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
        let urls = [0, 1, 2].map(|at| site.url(at));
        let orders = Arc::default();
        let serve = |at: usize| {
            let mock = Mock {
                at,
                release: releases[at],
                urls: urls.clone(),
                details: AtomicU64::new(0),
                orders: Arc::clone(&orders),
            };
            let mut config = Config::new(0, 0);
            config.listen = Listen::Address(urls[at]["http://".len()..].parse().expect("an address"));
            config.routes =
                Some(Arc::new(move |request: Request, reply: Reply| reply.answer(mock.respond(&request))));
            RouteServer::start(config, &cores).expect("it listens")
        };
        let servers = (0..3).map(serve).collect();
        Self { site, orders, _servers: servers, _cores: cores }
    }

    pub(crate) fn order_count(&self) -> usize {
        self.orders.lock().expect("no panic").len()
    }

    /// Checks the last order, apart from the reports of how a command has ended.
    #[track_caller]
    pub(crate) fn assert_last_order(&self, expected: &Value) {
        let orders = self.orders.lock().expect("no panic");
        let order = orders.iter().rfind(|order| order["call"] != "end").expect("an order");
        assert_has_fields(order, expected);
        assert_has_fields(order, &json!({"cluster": "c1", "user": "ada"}));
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
            "name": "shop", "url": self.urls[self.at], "cluster": "c1", "release": self.release, "protocol": 4, "app_version": 0,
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
