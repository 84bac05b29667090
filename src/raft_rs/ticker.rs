//! When a raft node gets its next tick.

use std::ops::Add;
use std::time::Duration;

/// The schedule of a node's ticks. `T` is the time: an `Instant`, or the `Duration` since a start.
///
/// Missed ticks are dropped. After a long pause the leader was not silent for several ticks: its messages were just not
/// read. So two ticks are at least half an interval apart.
#[derive(Clone, Copy, Debug)]
pub struct Ticker<T> {
    interval: Duration,
    deadline: T,
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Ticker<T> {
    /// The first tick is due one `interval` after `now`.
    pub fn new(now: T, interval: Duration) -> Self {
        Self { interval, deadline: now + interval }
    }

    /// When the next tick is due.
    pub const fn deadline(&self) -> T {
        self.deadline
    }

    /// Returns true if a tick is due, and then schedules the next tick.
    #[must_use]
    pub fn take_tick(&mut self, now: T) -> bool {
        let is_due = now >= self.deadline;
        if is_due {
            self.deadline = (self.deadline + self.interval).max(now + self.interval / 2);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the ticks, in milliseconds, of a loop that looks at the clock at these times.
    fn ticks(times: &[u64]) -> Vec<u64> {
        let mut ticker = Ticker::new(Duration::ZERO, Duration::from_millis(100));
        times.iter().copied().filter(|time| ticker.take_tick(Duration::from_millis(*time))).collect()
    }

    #[test]
    fn a_late_tick_does_not_delay_the_next_one() {
        assert_eq!(ticks(&[99, 130, 199, 200, 300]), [130, 200, 300]);
    }

    #[test]
    fn ticks_that_were_missed_in_a_pause_are_dropped() {
        assert_eq!(ticks(&[5_000, 5_001, 5_049, 5_050, 5_149, 5_150]), [5_000, 5_050, 5_150]);
    }
}
