//! The wait before a transfer doubles while transfers follow each other closely.

use std::time::Duration;

/// The wait grows to 32 times its first value, which is under a minute for an impaired leader. Without a limit, a member that has
/// flapped for a while would keep its leadership through a later, lasting fault.
const DOUBLINGS_MAX: u32 = 5;

/// A backoff keeps members that are slow in turn from passing the leadership around.
#[derive(Default)]
pub(super) struct Backoff {
    doublings: u32,
    /// The time of the last transfer, or of the last trouble after it.
    calm_since: Duration,
}

impl Backoff {
    /// The first wait is multiplied by this.
    pub(super) const fn factor(&self) -> u32 {
        1 << self.doublings
    }

    pub(super) fn note_transfer(&mut self, now: Duration) {
        self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
        self.calm_since = now;
    }

    pub(super) const fn note_trouble(&mut self, now: Duration) {
        self.calm_since = now;
    }

    /// Returns to the first wait if it has been calm for this time.
    pub(super) fn reset_after(&mut self, calm: Duration, now: Duration) {
        if now >= self.calm_since + calm {
            self.doublings = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_its_limit_and_resets_only_after_a_calm() {
        let second = Duration::from_secs(1);
        let mut backoff = Backoff::default();
        let factors = [0; 7].map(|_| {
            backoff.note_transfer(second);
            backoff.factor()
        });
        assert_eq!(factors, [2, 4, 8, 16, 32, 32, 32]);
        backoff.note_trouble(5 * second);
        backoff.reset_after(10 * second, 14 * second);
        assert_eq!(backoff.factor(), 32);
        backoff.reset_after(10 * second, 15 * second);
        assert_eq!(backoff.factor(), 1);
    }
}
