//! The clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[cfg(feature = "test-support")]
thread_local! {
    /// The time and the count of preemptions, while the simulator runs on this thread.
    pub(crate) static SIMULATED: std::cell::Cell<Option<(Instant, u64)>> = const { std::cell::Cell::new(None) };
}

/// The clock of all code that the simulator runs.
#[inline]
pub(crate) fn now() -> Instant {
    #[cfg(feature = "test-support")]
    if let Some((now, _)) = SIMULATED.get() {
        return now;
    }
    Instant::now()
}

/// How often the kernel has preempted this thread.
pub(crate) fn preemptions() -> u64 {
    #[cfg(feature = "test-support")]
    if let Some((_, count)) = SIMULATED.get() {
        return count;
    }
    super::driver::count_preemptions()
}

pub(crate) fn now_unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).as_ref().map_or(0, Duration::as_secs)
}

/// Nanoseconds since the Unix epoch; negative before it.
pub(crate) fn now_unix_ns() -> i128 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    }
}
