//! A token bucket.

use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

/// A token bucket that starts full. Its only state is the time at which it will be full again, so each call decides how
/// fast it fills and how much it holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket {
    /// `None` before the first token was taken.
    full_at: Option<Instant>,
}

impl Bucket {
    /// Takes a token if there is one. The bucket holds the tokens of one second.
    pub(crate) fn take(&mut self, per_second: u32, now: Instant) -> bool {
        let has_token = self.has_token(per_second, now);
        if has_token {
            self.full_at = Some(self.full_at(now) + SECOND / per_second);
        }
        has_token
    }

    pub(super) fn has_token(&self, per_second: u32, now: Instant) -> bool {
        self.full_at(now) + SECOND / per_second <= now + SECOND
    }

    /// Takes the tokens that refill in `cost`, even if that overdraws the bucket. Returns the time to wait
    /// for: `now`, unless the bucket lacks more tokens than refill in `burst`.
    #[must_use = "wait until then"]
    pub(crate) fn reserve(&mut self, cost: Duration, burst: Duration, now: Instant) -> Instant {
        let full_at = self.full_at(now);
        self.full_at = Some(full_at + cost);
        full_at.checked_sub(burst).map_or(now, |at| at.max(now))
    }

    /// Empties the bucket until `now + pause`.
    pub(crate) fn hold(&mut self, now: Instant, pause: Duration) {
        self.full_at = Some(self.full_at(now).max(now + pause));
    }

    /// True if the bucket is full: it can then be forgotten.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.full_at(now) <= now
    }

    fn full_at(&self, now: Instant) -> Instant {
        self.full_at.map_or(now, |full_at| full_at.max(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let (rate, start) = (20, Instant::now());
        let mut bucket = Bucket::default();
        let taken = (0..100).filter(|_| bucket.take(rate, start)).count();
        assert_eq!(taken, 20);
        let mut later = start;
        for _ in 0..5 {
            later += Duration::from_millis(50);
            assert!(bucket.take(rate, later));
            assert!(!bucket.take(rate, later));
        }
    }

    #[test]
    fn an_idle_bucket_holds_at_most_its_burst() {
        let (rate, start) = (20, Instant::now());
        let mut bucket = Bucket::default();
        assert!(bucket.is_full(start));
        assert!(bucket.take(rate, start));
        assert!(!bucket.is_full(start));
        let later = start + Duration::from_secs(3600);
        assert!(bucket.is_full(later));
        assert_eq!((0..100).filter(|_| bucket.take(rate, later)).count(), 20);
    }

    #[test]
    fn time_going_backwards_adds_no_tokens() {
        let (rate, start) = (2, Instant::now() + Duration::from_secs(10));
        let mut bucket = Bucket::default();
        assert!(bucket.take(rate, start));
        assert!(!bucket.take(rate, start - Duration::from_secs(5)));
    }
    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_second_dial_is_immediate_and_then_there_are_ten_a_second() {
        let (mut dials, start) = (Bucket::default(), Instant::now());
        // Every dial fails within 1 ms.
        let mut now = start;
        let next = [(); 4].map(|()| {
            now = dials.reserve(100 * MS, Duration::ZERO, now + MS);
            (now - start).as_millis()
        });
        assert_eq!(next, [1, 101, 201, 301]);
    }

    #[test]
    fn a_long_wait_saves_the_burst_only() {
        let (mut bucket, start) = (Bucket::default(), Instant::now());
        let late = start + 100_000 * MS;
        assert_eq!(bucket.reserve(100 * MS, Duration::ZERO, start), start);
        assert_eq!(bucket.reserve(100 * MS, Duration::ZERO, late), late);
        assert_eq!(bucket.reserve(100 * MS, Duration::ZERO, late), late + 100 * MS);
    }

    #[test]
    fn a_hold_delays_the_next_token() {
        let (mut bucket, start) = (Bucket::default(), Instant::now());
        bucket.hold(start, 10_000 * MS);
        assert_eq!(bucket.reserve(100 * MS, Duration::ZERO, start), start + 10_000 * MS);
        bucket.hold(start, MS);
        let next = bucket.reserve(100 * MS, Duration::ZERO, start);
        assert_eq!(next, start + 10_100 * MS, "a shorter one changes nothing");
    }
}
