//! Work that recurs seldom and may block, so it gets a thread for each round.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::host::spawn;

pub(super) struct Periodic {
    name: &'static str,
    interval: Duration,
    next: Instant,
    round: Option<JoinHandle<()>>,
}

impl Periodic {
    pub(super) fn new(name: &'static str, interval: Duration) -> Self {
        Self { name, interval, next: Instant::now(), round: None }
    }

    /// False while the last round runs.
    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.next && self.round.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Without a thread the round is left out.
    pub(super) fn start(&mut self, round: impl FnOnce() + Send + 'static) {
        self.next = Instant::now() + self.interval;
        self.round = spawn(self.name, round).ok();
    }
}
