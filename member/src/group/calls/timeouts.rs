//! The deadlines of calls, and whether a pause of this member explains that a call has missed its deadline.

use std::time::Duration;

use crate::limits::LAST_CHANCE_DIVISOR;

pub(crate) struct Timeouts {
    /// How long a call may wait.
    timeout: Duration,
    /// A call that times out before this time has waited through a long pause of this member.
    pause_counts_until: Duration,
}

impl Timeouts {
    pub(crate) const fn new(timeout: Duration) -> Self {
        Self { timeout, pause_counts_until: Duration::ZERO }
    }

    /// The deadline of a call that begins now.
    pub(crate) fn deadline(&self, now: Duration) -> Duration {
        now + self.timeout
    }

    /// A write with an earlier deadline than this would probably not be answered in time if it were proposed now.
    pub(crate) fn last_chance(&self, now: Duration) -> Duration {
        now + self.timeout / LAST_CHANCE_DIVISOR
    }

    /// Records the start of a turn. A turn that is late by more than half the timeout follows a long pause.
    pub(crate) fn note_turn(&mut self, now: Duration, was_due: Duration) {
        if now > was_due + self.timeout / 2 {
            self.pause_counts_until = self.deadline(now);
        }
    }

    /// True if a call that times out now has waited through a long pause.
    pub(crate) fn is_after_pause(&self, now: Duration) -> bool {
        now < self.pause_counts_until
    }
}
