//! Wakes a core: at once if it sleeps, or at a given time.
//!
//! This handshake prevents lost wake-ups:
//!
//! ```text
//!   producer: publish the work          consumer: set "asleep"
//!             -- fence --                         -- fence --
//!             read "asleep"                       check for work again
//!             if set: wake the consumer           if there is none: sleep
//! ```
//!
//! One of the two sequentially consistent fences comes first, and what was written before it is visible to
//! the read after the other: either the producer sees the sleeping consumer, or the consumer sees the work.
//! No other ordering is needed, so the accesses themselves are relaxed.

use std::io;
use std::time::Instant;

use super::wake_fd::WakeFd;
use crate::primitives::Mutex;
use crate::primitives::atomic::{AtomicBool, AtomicU64, Ordering, fence};

/// Wakes one core, with a system call only if it sleeps.
#[derive(Debug)]
pub(crate) struct Doorbell {
    pub(crate) event: WakeFd,
    /// Cleared by the core, or by the thread that wakes it.
    is_asleep: AtomicBool,
    rung: AtomicU64,
    suppressed: OwnLine,
}

/// A counter whose increments leave the cache line of `is_asleep` alone.
#[derive(Debug, Default)]
#[repr(align(128))]
struct OwnLine(AtomicU64);

impl Doorbell {
    pub(crate) fn new() -> io::Result<Self> {
        let (rung, suppressed) = Default::default();
        Ok(Self { event: WakeFd::event()?, is_asleep: AtomicBool::new(false), rung, suppressed })
    }

    /// The core is about to sleep. It must check its mailbox once more after this call.
    pub(crate) fn set_asleep(&self) {
        self.is_asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// The core is awake, and checks its mailbox before it sleeps again.
    pub(crate) fn set_awake(&self) {
        self.is_asleep.store(false, Ordering::Relaxed);
    }

    /// Wakes the core if it sleeps. Call this after putting a message into the mailbox.
    pub(crate) fn ring(&self) {
        fence(Ordering::SeqCst);
        // Usually only the load runs: the cache line is written only to wake the core.
        if self.is_asleep.load(Ordering::Relaxed) && self.is_asleep.swap(false, Ordering::Relaxed) {
            self.rung.fetch_add(1, Ordering::Relaxed);
            self.event.signal();
        } else {
            self.suppressed.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[cfg(all(feature = "io", feature = "test-support"))]
    pub(crate) fn is_asleep(&self) -> bool {
        self.is_asleep.load(Ordering::Relaxed)
    }

    /// How many calls woke a sleeping core, and how many found it awake.
    pub(crate) fn counters(&self) -> (u64, u64) {
        (self.rung.load(Ordering::Relaxed), self.suppressed.0.load(Ordering::Relaxed))
    }
}

/// Wakes one core at its next deadline, or soon after a message that need not be handled at once. Most sleeps end before
/// it fires, so it is not set for each of them, and sometimes fires for a deadline that no longer exists.
#[derive(Debug)]
pub(crate) struct WakeTimer {
    pub(crate) timer: WakeFd,
    /// `None` if the timer is not set.
    fires_at: Mutex<Option<Instant>>,
}

impl WakeTimer {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { timer: WakeFd::timer()?, fires_at: Mutex::new(None) })
    }

    /// Wakes the core at `time` or earlier. Other threads call this after putting a message into the mailbox.
    pub(crate) fn fire_by(&self, time: Instant) {
        let mut fires_at = self.fires_at.lock();
        if fires_at.is_none_or(|at| time < at) {
            *fires_at = Some(time);
            self.timer.signal_after(time.saturating_duration_since(Instant::now()));
        }
    }

    #[cfg(all(feature = "io", feature = "test-support"))]
    pub(crate) fn fires_at(&self) -> Option<Instant> {
        *self.fires_at.lock()
    }

    /// The timer has fired. The core must check its mailbox after this call, because a thread that found the timer set
    /// relies on that.
    pub(crate) fn clear(&self) {
        let mut fires_at = self.fires_at.lock();
        self.timer.clear();
        *fires_at = None;
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::time::Duration;

    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn it_fires_at_the_nearest_deadline_and_can_be_set_again() {
        let wake_timer = WakeTimer::new().expect("a timer");
        let descriptor = wake_timer.timer.duplicate().expect("a descriptor");
        let wait = || poll(&mut [PollFd::new(&descriptor, PollFlags::IN)], None).expect("it fires");
        let (now, hour) = (Instant::now(), Duration::from_secs(3600));
        wake_timer.fire_by(now + hour);
        let near = now + Duration::from_millis(5);
        wake_timer.fire_by(near);
        wake_timer.fire_by(now + hour);
        wait();
        assert!(Instant::now() >= near);
        wake_timer.clear();
        // A deadline in the past fires at once.
        wake_timer.fire_by(now);
        wait();
    }
}
