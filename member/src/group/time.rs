//! Time, as a node gets it and passes it on.

use std::time::Duration;

/// No message that carries a reading is later than this many microseconds, because its connection would have timed out.
const LATENESS_MAX: u64 = 30_000_000;

/// One message moves the reading of another member's clock back by at most this many microseconds.
const STEP_BACK_MAX: u64 = 10_000;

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

    /// Takes the next reading of another member's clock. A message that was late shows an earlier time although no clock has
    /// changed, so this reading moves back only in small steps, unless no message could have been that late.
    pub(crate) fn follow(&mut self, next: Self) {
        let may_be_late = self.at_zero < next.at_zero.saturating_add(LATENESS_MAX);
        self.set_back(STEP_BACK_MAX);
        *self = if may_be_late { next.max(*self) } else { next };
    }

    pub(crate) const fn set_back(&mut self, micros: u64) {
        self.at_zero = self.at_zero.saturating_sub(micros);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reading_moves_a_clock_back_by_little_and_a_step_by_all() {
        let follow = |at_zero| {
            let mut reading = Reading { at_zero: 100_000_000 };
            reading.follow(Reading { at_zero });
            reading.at_zero
        };
        assert_eq!([101_000_000, 97_000_000, 40_000_000].map(follow), [101_000_000, 99_990_000, 40_000_000]);
    }
}
