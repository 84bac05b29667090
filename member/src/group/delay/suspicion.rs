//! Remembers that this member was late, so that no leadership returns to it too soon.
//!
//! Some faults show only while a member leads, like a narrow uplink, and others come and go. So the member goes on reporting the
//! longest delay of its last episode for a while, and that time doubles with each episode.

use std::time::Duration;

use super::recent_waits::WINDOW_SLOTS;
use crate::rules::Rule;

/// The first suspicion lasts as long as the window of the percentiles, after which it begins. The longest one lasts 32 minutes.
const DOUBLINGS_MAX: u32 = 6;

/// The episodes are forgotten after this many slots without suspicion. That is twice the longest one.
const CALM_SLOTS: u64 = WINDOW_SLOTS << (DOUBLINGS_MAX + 1);

#[derive(Default)]
pub(super) struct Suspicion {
    /// The longest delay of the present episode, or zero between episodes.
    delay: Duration,
    /// The slot at which the present or the last episode ends.
    until: u64,
    earlier_episodes: u32,
}

impl Suspicion {
    /// `late_by` is this member's delay, if that is far longer than the others'.
    pub(super) fn tick(&mut self, late_by: Option<Duration>, slot: u64) {
        if let Some(delay) = late_by {
            self.delay = self.delay.max(delay);
            self.until = slot + (WINDOW_SLOTS << self.earlier_episodes);
        } else if slot >= self.until + CALM_SLOTS {
            *self = Self::default();
        } else if (slot >= self.until || !Rule::LateMemberStaysSuspect.holds()) && !self.delay.is_zero() {
            self.delay = Duration::ZERO;
            self.earlier_episodes = DOUBLINGS_MAX.min(self.earlier_episodes + 1);
        }
    }

    pub(super) const fn delay(&self) -> Duration {
        self.delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suspicion_doubles_up_to_its_limit_and_is_forgotten_after_a_calm() {
        let mut suspicion = Suspicion::default();
        let mut slot = 0;
        let mut windows_of_episode_after = |calm| {
            slot += calm;
            suspicion.tick(None, slot);
            suspicion.tick(Some(Duration::from_secs(1)), slot);
            let began = slot;
            while !suspicion.delay().is_zero() {
                slot += 1;
                suspicion.tick(None, slot);
            }
            (slot - began) / WINDOW_SLOTS
        };
        assert_eq!([1; 8].map(&mut windows_of_episode_after), [1, 2, 4, 8, 16, 32, 64, 64]);
        assert_eq!(windows_of_episode_after(CALM_SLOTS), 1);
    }
}
