//! Chooses the batches whose stages are timed. Timing each would add a sixth to the instructions of a single message.
//!
//! A batch that is not timed counts with the time of the last one that was.

/// So many batches are timed after each tick, so that a quiet stream has exact times.
const TIMED_AFTER_TICK: u32 = 4;

/// Then one batch in so many is timed. It is a prime, so that it follows no rhythm of the application.
const PERIOD: u32 = 13;

#[derive(Debug, Default)]
pub(in crate::data_path) struct Sampler {
    timed: u32,
    /// So many batches come before the next that is timed.
    skipped: u32,
}

impl Sampler {
    pub(in crate::data_path) const fn is_due(&self) -> bool {
        self.skipped == 0
    }

    /// A batch has ended.
    pub(in crate::data_path) const fn advance(&mut self) {
        if self.skipped > 0 {
            self.skipped -= 1;
        } else if self.timed < TIMED_AFTER_TICK {
            self.timed += 1;
        } else {
            self.skipped = PERIOD - 1;
        }
    }

    pub(in crate::data_path) fn tick(&mut self) {
        *self = Self::default();
    }
}
