//! Times the calls that begin while it runs.

use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Stopwatch {
    pub(super) is_running: bool,
    /// When each open call began, by its id.
    open: BTreeMap<u64, u64>,
    times: Vec<u64>,
    failed: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    /// The calls that were refused, have an unknown outcome, or were not answered.
    pub(super) failed: usize,
    pub(super) p99: u64,
}

impl Stopwatch {
    pub(super) fn begin(&mut self, id: u64, now: u64) {
        if self.is_running {
            self.open.insert(id, now);
        }
    }

    pub(super) fn end(&mut self, id: u64, has_succeeded: bool, now: u64) {
        if let Some(began) = self.open.remove(&id) {
            self.times.push(now - began);
            self.failed += usize::from(!has_succeeded);
        }
    }

    pub(super) fn has_open_calls(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn figures(&mut self) -> Figures {
        self.times.sort_unstable();
        let p99 = self.times.get(self.times.len() * 99 / 100).copied().unwrap_or(0);
        Figures { failed: self.failed + self.open.len(), p99 }
    }
}
