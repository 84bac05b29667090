//! Work that recurs seldom and may block. Each round runs on a new thread.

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

    /// True if the interval has passed, and the last round has finished.
    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.next && self.round.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Starts a round, which must be due. If no thread can be started, the round is skipped.
    pub(super) fn start(&mut self, round: impl FnOnce() + Send + 'static) {
        assert!(self.is_due(), "a round of {} begins too early, or while the last one runs", self.name);
        self.next = Instant::now() + self.interval;
        self.round = spawn(self.name, round).ok();
    }
}
