//! When a stream is dialled again.
//!
//! etcd dials at a fixed rate forever. For a dead peer that doubles the CPU time of an idle process, so a
//! peer that accepts no connection is dialled less often while nothing needs it. A member that restarts dials
//! first, so its return is not delayed.
//!
//! After a connection has closed, a few quick dials find out whether the peer's process has exited. The kernel closes its
//! sockets in any order, so the listener may still accept a dial, and then reset it.

use std::time::{Duration, Instant};

use crate::proto::limiter::Bucket;

/// A peer that has accepted no connection for this long, and is not needed, is dialled once in this time.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The pauses before the quick dials, in milliseconds.
const QUICK_PAUSES_MS: &[u64] = &[0, 2, 4, 8, 16, 32];

/// Quick dials begin at most once in this time, however often connections close.
const QUICK_INTERVAL: Duration = Duration::from_secs(1);

/// Paces the dials of one stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Redial {
    interval: Duration,
    dials: Bucket,
    /// The first and the last of the consecutive dials that could not connect.
    outage: Option<(Instant, Instant)>,
    /// The rest of [`QUICK_PAUSES_MS`].
    quick_pauses: &'static [u64],
    quick_since: Option<Instant>,
}

impl Redial {
    /// Dials are at least `interval` apart, except for the first two.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, dials: Bucket::default(), outage: None, quick_pauses: &[], quick_since: None }
    }

    /// An established connection has closed.
    pub(crate) fn handle_closed(&mut self, now: Instant) {
        if self.quick_since.is_none_or(|since| now >= since + QUICK_INTERVAL) {
            (self.quick_pauses, self.quick_since) = (QUICK_PAUSES_MS, Some(now));
        }
    }

    /// A dial has shown whether the peer runs.
    pub(crate) const fn end_quick_dials(&mut self) {
        self.quick_pauses = &[];
    }

    /// A dial could not connect.
    pub(crate) fn handle_unreachable(&mut self, now: Instant) {
        self.outage = Some((self.outage.map_or(now, |(first, _)| first), now));
    }

    /// Allows no dial for `pause`.
    pub(crate) fn hold(&mut self, now: Instant, pause: Duration) {
        self.dials.hold(now, pause);
    }

    /// The earliest time of the next dial. Call it once per dial.
    #[must_use = "wait until then"]
    pub(crate) fn reserve(&mut self, now: Instant) -> Instant {
        let Some((pause, rest)) = self.quick_pauses.split_first() else {
            return self.dials.reserve(self.interval, Duration::ZERO, now);
        };
        self.quick_pauses = rest;
        let at = now + Duration::from_millis(*pause);
        self.dials.hold(at, self.interval);
        at
    }

    /// The end of the idle back-off, if the next dial must wait for it.
    pub(crate) fn idle_until(&self) -> Option<Instant> {
        let (first, last) = self.outage?;
        (last.saturating_duration_since(first) >= IDLE_INTERVAL).then(|| last + IDLE_INTERVAL)
    }

    /// Returns to the full rate, because a dial has connected, the peer has dialled, or the application needs a stream.
    /// True if that ends a wait for [`Redial::idle_until`].
    pub(crate) fn reset(&mut self) -> bool {
        let was_idle = self.idle_until().is_some();
        self.outage = None;
        was_idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    /// Lets dials fail for `time`, and returns their number. `between` runs after each.
    fn fail_for(redial: &mut Redial, now: &mut Instant, time: Duration, between: fn(&mut Redial)) -> usize {
        let end = *now + time;
        let mut dials = 0;
        while *now < end {
            redial.handle_unreachable(*now);
            between(redial);
            *now = redial.reserve(*now).max(redial.idle_until().unwrap_or(*now));
            dials += 1;
        }
        dials
    }

    #[test]
    fn a_dead_peer_is_dialled_once_a_second_unless_it_is_needed() {
        let mut redial = Redial::new(INTERVAL);
        let mut now = Instant::now();
        assert_eq!(fail_for(&mut redial, &mut now, IDLE_INTERVAL, |_| ()), 11);
        assert_eq!(fail_for(&mut redial, &mut now, 10 * IDLE_INTERVAL, |_| ()), 10);
        assert_eq!(fail_for(&mut redial, &mut now, IDLE_INTERVAL, |redial| _ = redial.reset()), 11);
    }

    #[test]
    fn a_closed_connection_is_followed_by_a_few_quick_dials() {
        let (mut redial, start) = (Redial::new(INTERVAL), Instant::now());
        let mut now = start;
        let mut dial = |redial: &mut Redial| {
            redial.handle_closed(now);
            now = redial.reserve(now);
            (now - start).as_millis()
        };
        assert_eq!([(); 8].map(|()| dial(&mut redial)), [0, 2, 6, 14, 30, 62, 162, 262]);
        assert_eq!([(); 9].map(|()| dial(&mut redial))[6..], [962, 1_062, 1_062], "again after a second");
        redial.end_quick_dials();
        assert_eq!(dial(&mut redial), 1_162);
    }

    #[test]
    fn a_reset_ends_the_longer_wait() {
        let mut redial = Redial::new(INTERVAL);
        fail_for(&mut redial, &mut Instant::now(), 2 * IDLE_INTERVAL, |_| ());
        assert!(redial.reset() && !redial.reset());
        assert_eq!(redial.idle_until(), None);
    }
}
