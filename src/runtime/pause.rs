//! The length of a core's pause, for its services.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::core::TICK;

/// When a service was last called by `tick` or `resume`.
pub(crate) struct LastTick(Cell<Instant>);

impl LastTick {
    pub(crate) const fn new(now: Instant) -> Self {
        Self(Cell::new(now))
    }

    /// Records a call, and returns how late it is.
    pub(crate) fn advance(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.0.replace(now) + TICK)
    }
}
