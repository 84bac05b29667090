//! Members that accept the orders of an operator, and the operator who sends them.

use std::cell::Cell;
use std::io::{self, BufRead, Write};

use raftring_member::{Entry, Layout, Sharded, Shards, StateMachine};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use super::{List, config, try_open};
use crate::cluster::Site;
use crate::erased::ErasedShard;
use crate::routes::{Operator, TOKEN};

/// A state that never changes, so its digest is known.
struct Constant;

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

/// Opens a member with two spread shards that have a known digest.
pub(super) fn open(site: &Site, at: usize) -> Shards<ErasedShard> {
    let mut config = config(site, at);
    config.admin_token = Some(TOKEN.to_owned());
    config.app_version = 3;
    config.zone = Some(format!("rack-{at}"));
    Shards::open(site.dir(at), config, Layout::spread(2, 3), |_, _| Ok(ErasedShard::shard(Constant)))
        .expect("a member")
}

pub(super) fn open_lists(site: &Site, at: usize, layout: Layout) -> Shards<List> {
    let mut config = config(site, at);
    config.admin_token = Some(TOKEN.to_owned());
    config.zone = Some(format!("rack-{at}"));
    try_open(site, at, config, layout).expect("a member")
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

    pub(super) fn get_json(&self, path: &str) -> Value {
        let (status, body) = self.operator.get(path);
        assert_eq!(status, 200, "{path}");
        serde_json::from_slice(&body).expect("JSON")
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
