//! When an engine yields its CPU, or its worker, because more input is about to come. Time is an argument.

use std::time::{Duration, Instant};

/// A thread yields this often before it sleeps. The threads that it has just woken then run first, and their answers need no
/// wake-up. That adds 11 % to the rate in `perf/run.sh engine --design thread --clients 1`.
const YIELDS_MAX: u32 = 4;

/// A yield of this length has given the CPU to another program for a whole time slice. A thread that sleeps would have been woken.
const LONG_YIELD: Duration = Duration::from_millis(2);

/// After a long yield the thread makes none for this many times as long.
const PAUSE_PER_LONG_YIELD: u32 = 16;

/// A thread that was stopped during a yield yields again after this time.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The yields of a thread before it sleeps.
#[derive(Debug)]
pub(super) struct ThreadYields {
    /// The yields since the last input.
    count: u32,
    paused_until: Instant,
}

impl ThreadYields {
    pub(super) const fn new(now: Instant) -> Self {
        Self { count: 0, paused_until: now }
    }

    /// The thread has no input. Returns true if it should yield instead of sleeping.
    pub(super) fn should_yield(&self, now: Instant) -> bool {
        self.count < YIELDS_MAX && now >= self.paused_until
    }

    pub(super) fn handle_yield(&mut self, began: Instant, now: Instant) {
        self.count += 1;
        let took = now.saturating_duration_since(began);
        if took >= LONG_YIELD {
            self.paused_until = now + PAUSE_MAX.min(took * PAUSE_PER_LONG_YIELD);
        }
    }

    pub(super) const fn handle_input(&mut self) {
        self.count = 0;
    }
}

/// A flusher whose yields bring nothing still tries one in this many flushes.
#[cfg(feature = "tokio")]
const FLUSHES_PER_TRIAL_MAX: u32 = 64;

/// Whether a flusher lets the other ready tasks run first, which may have more input for the engine.
///
/// A yield wakes another worker of the runtime. With one client, `perf/run.sh engine --design task --work 0` has 0.6 of its rate
/// without any yield, and 0.75 with one before each flush.
#[cfg(feature = "tokio")]
#[derive(Debug, Default)]
pub(super) struct TaskYields {
    /// So many flushes come before the next yield.
    skipped: u32,
    /// The same after the next yield that brings nothing.
    skipped_next: u32,
}

#[cfg(feature = "tokio")]
impl TaskYields {
    pub(super) const fn should_yield(&mut self) -> bool {
        let is_due = self.skipped == 0;
        self.skipped = self.skipped.saturating_sub(1);
        is_due
    }

    /// `has_gathered` is true if a message has joined the unflushed ones during the yield.
    pub(super) fn handle_yield(&mut self, has_gathered: bool) {
        if has_gathered {
            *self = Self::default();
        } else {
            self.skipped = self.skipped_next;
            self.skipped_next = (2 * self.skipped_next + 1).min(FLUSHES_PER_TRIAL_MAX - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_yields_a_few_times_for_each_input_and_not_beside_a_busy_program() {
        let now = Instant::now();
        let mut yields = ThreadYields::new(now);
        for _ in 0..YIELDS_MAX {
            assert!(yields.should_yield(now));
            yields.handle_yield(now, now);
        }
        assert!(!yields.should_yield(now));

        yields.handle_input();
        yields.handle_yield(now, now + LONG_YIELD);
        assert!(!yields.should_yield(now + LONG_YIELD * PAUSE_PER_LONG_YIELD));
        assert!(yields.should_yield(now + LONG_YIELD * (PAUSE_PER_LONG_YIELD + 1)));
    }

    #[cfg(feature = "tokio")]
    #[test]
    fn a_flusher_yields_while_that_gathers_messages_and_otherwise_seldom() {
        let mut yields = TaskYields::default();
        let mut count_yields = |has_gathered| {
            let mut count = 0;
            for _ in 0..100 * FLUSHES_PER_TRIAL_MAX {
                if yields.should_yield() {
                    yields.handle_yield(has_gathered);
                    count += 1;
                }
            }
            count
        };
        assert!((100..110).contains(&count_yields(false)));
        assert!(count_yields(true) > 99 * FLUSHES_PER_TRIAL_MAX);
    }
}
