//! Time, as a node gets it and passes it on.

use std::time::Duration;

#[derive(Clone, Copy, Default)]
pub(crate) struct Now {
    /// The monotonic time since any fixed moment.
    pub(crate) elapsed: Duration,
    /// The wall clock, in microseconds since 1970.
    pub(crate) wall: u64,
}

/// A reading of a clock, which is continued by this member's monotonic clock.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Reading {
    /// What the clock would have shown when `Now::elapsed` was zero, in microseconds.
    at_zero: u64,
}

impl Reading {
    pub(crate) const fn new(time: u64, now: Now) -> Self {
        Self { at_zero: time.saturating_sub(now.elapsed.as_micros() as u64) }
    }

    pub(crate) const fn at(self, now: Now) -> u64 {
        self.at_zero.saturating_add(now.elapsed.as_micros() as u64)
    }

    pub(crate) const fn set_back(&mut self, micros: u64) {
        self.at_zero = self.at_zero.saturating_sub(micros);
    }
}
