//! Statistics of cores.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::driver::Driver;
use crate::buf::PoolStats;

/// A snapshot of one core's statistics. Counters start at zero when the core starts.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CoreStats {
    /// How the core waits for sockets.
    pub driver: Driver,
    /// Running tasks.
    pub tasks: usize,
    /// I/O operations in flight.
    pub operations: usize,
    /// Memory blocks in use and idle.
    pub blocks: PoolStats,
    /// Peers on this core.
    pub peers: usize,
    /// The fraction of recent time for which the core was busy, 0 to 1: neither sleeping nor
    /// polling without result.
    pub busy: f64,
    /// Iterations of the core's main loop, which handles everything except I/O.
    pub turns: u64,
    /// How often the core slept.
    pub parks: u64,
    /// Polling rounds that found no work.
    pub spins: u64,
    /// How often another thread woke the core from sleep.
    pub rung: u64,
    /// How often another thread had work for the core and found it awake.
    pub suppressed: u64,
    /// Iterations of the main loop that found messages from other threads.
    pub letter_batches: u64,
    /// Messages from other threads to the core, such as notifications of non-empty queues. These
    /// are not raft messages.
    pub letters: u64,
    /// Calls of `Raft::process` for messages from streams, and of `Raft::process_ref` if it accepted any.
    pub process_calls: u64,
    /// Raft messages given to `Raft::process`, or accepted by `Raft::process_ref`, in these calls.
    pub processed: u64,
    /// How often reading a `msgapp` stream paused because the application did not accept its
    /// messages.
    pub host_full_waits: u64,
    /// The maximum delay of a deadline check; deadlines are checked every 100 ms.
    pub late_max: Duration,
    /// Caught panics of application callbacks and of tasks.
    pub panics: u64,
}

#[derive(Debug, Default)]
pub(crate) struct IdleTime {
    since: Cell<Option<Instant>>,
    sum: Cell<Duration>,
}

impl IdleTime {
    /// Marks the core as idle, unless it is idle already.
    pub(crate) fn begin(&self, now: Instant) {
        self.since.set(self.since.get().or(Some(now)));
    }

    /// Marks the core as busy, unless it is busy already.
    pub(crate) fn end(&self, now: Instant) {
        if let Some(since) = self.since.take() {
            self.sum.set(self.sum.get() + now.saturating_duration_since(since));
        }
    }

    /// The fraction of `time`, which has passed since the last call, for which the core was busy.
    pub(crate) fn busy_part(&self, now: Instant, time: Duration) -> f64 {
        if self.since.get().is_some() {
            self.end(now);
            self.begin(now);
        }
        1.0 - self.sum.take().div_duration_f64(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_busy_when_it_is_not_idle() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let idle = IdleTime::default();
        idle.begin(at(10));
        idle.begin(at(20));
        idle.end(at(40));
        idle.end(at(90));
        assert_eq!(idle.busy_part(at(100), at(100) - at(0)), 0.7);
        idle.begin(at(150));
        assert_eq!(idle.busy_part(at(200), at(200) - at(100)), 0.5, "still idle");
        assert_eq!(idle.busy_part(at(300), at(300) - at(200)), 0.0);
    }
}
