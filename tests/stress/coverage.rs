//! Counts what has happened. A stress test that never fills a queue proves nothing about `Room`.

use std::collections::BTreeMap;

use raftring::{Cores, CoresConfig, Driver, available_cpus};
use raftring_testkit::{Need, skip};

/// What the long test must have seen on any machine.
const REQUIRED: &[&str] = &[
    "members: Thread",
    "members: Tokio",
    "members: BusySelect",
    "members: OnCores",
    "members with epoll",
    "members that fall back to epoll",
    "members with compression",
    "members without compression",
    "runs with TLS",
    "runs without TLS",
    "calm runs",
    "resets",
    "pauses",
    "refusals: Full",
    "refusals: NotConnected",
    "cancelled sends",
    "reports: Room",
    "reports: Loss",
    "reports: Restarted",
    "reports: Unreachable",
    "inputs beside a busy branch",
    "responses",
    "failed requests",
    "closes: Stop, confirmed",
    "closes: Stop, unconfirmed",
    "closes: Removal, confirmed",
    "closes: Removal, unconfirmed",
    "healthy closes",
    "lost messages: Reported",
    "lost messages: Unconfirmed",
    "lost messages: Injected",
];

/// How often each thing has happened.
#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<String, usize>);

impl Tally {
    pub(crate) fn add(&mut self, what: &str, count: usize) {
        *self.0.entry(what.to_owned()).or_default() += count;
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        for (what, &count) in &other.0 {
            self.add(what, count);
        }
    }

    pub(crate) fn get(&self, what: &str) -> usize {
        self.0.get(what).copied().unwrap_or(0)
    }

    pub(crate) fn missing(&self, required: &[&'static str]) -> Vec<&'static str> {
        required.iter().copied().filter(|what| self.get(what) == 0).collect()
    }
}

/// Returns what the long test must see on this machine.
pub(crate) fn required() -> Vec<&'static str> {
    let mut required = REQUIRED.to_vec();
    let mut config = CoresConfig::unpinned(1);
    config.driver = Driver::IoUring;
    match Cores::start(&config) {
        Ok(_) => required.push("members with io_uring"),
        Err(error) => skip(Need::IoUring, error),
    }
    if available_cpus().len() >= 2 {
        required.push("closes: Move, confirmed");
    } else {
        skip(Need::TwoCpus, "a peer cannot move with one core");
    }
    required
}
