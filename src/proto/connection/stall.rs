//! Notices a connection whose packets vanish, as after a firewall has lost its state.
//!
//! That looks like an outage, which a connection should survive. Only a second connection can tell the two apart, so this decides
//! when to dial one.

use std::time::{Duration, Instant};

use crate::rules::Rule;

/// The kernel retransmits after 0.2, 0.4 and 0.8 s, and has reported the second of those when this time begins. Fewer losses in a
/// row would be too common on a lossy path.
const STALL_MIN: Duration = Duration::from_millis(600);

/// On a long path the time grows with the round trip. From 250 ms on the read timeout comes first.
const ROUND_TRIPS: u32 = 20;

/// What the kernel says about a connection that it is retransmitting on.
#[derive(Clone, Copy, Debug)]
pub struct Retransmitting {
    /// The time since the last acknowledgement of any kind.
    pub unacknowledged_for: Duration,
    pub round_trip: Duration,
}

#[derive(Debug, Default)]
pub struct Stall {
    since: Option<Instant>,
    /// A second connection is being dialled.
    has_trial: bool,
}

impl Stall {
    pub const fn begin_connection(&mut self) {
        self.since = None;
    }

    pub const fn is_retransmitting(&self) -> bool {
        self.since.is_some()
    }

    /// Call this every 100 ms while the kernel retransmits, and otherwise a few times a second. Returns true if a second connection must be dialled now.
    pub fn poll_trial(&mut self, now: Instant, state: Option<Retransmitting>) -> bool {
        let begins = self.has_stalled(now, state) && !self.has_trial && Rule::StalledLinkHasTrial.holds();
        self.has_trial |= begins;
        begins
    }

    /// That dial has ended. Returns true if the first connection is dead.
    pub fn handle_trial(&mut self, now: Instant, is_connected: bool, state: Option<Retransmitting>) -> bool {
        debug_assert!(self.has_trial, "a trial has begun");
        self.has_trial = false;
        (is_connected || !Rule::LinkOutlastsFailedTrial.holds()) && self.has_stalled(now, state)
    }

    fn has_stalled(&mut self, now: Instant, state: Option<Retransmitting>) -> bool {
        let Some(Retransmitting { unacknowledged_for, round_trip }) = state else {
            self.since = None;
            return false;
        };
        let stalled_for = now.saturating_duration_since(*self.since.get_or_insert(now));
        stalled_for.min(unacknowledged_for) >= STALL_MIN.max(round_trip * ROUND_TRIPS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the first tick at which a connection counts as stalled.
    fn stalls_at(round_trip: Duration, unacknowledged_for: impl Fn(u32) -> Option<Duration>) -> Option<u32> {
        let mut stall = Stall::default();
        let began = Instant::now();
        (0..50).find(|&tick| {
            let state = unacknowledged_for(tick)
                .map(|unacknowledged_for| Retransmitting { unacknowledged_for, round_trip });
            stall.poll_trial(began + tick * 100 * MS, state)
        })
    }

    #[test]
    fn only_a_connection_without_any_acknowledgement_for_many_round_trips_has_stalled() {
        let silent = |tick| Some((1_000 + tick * 100) * MS);
        assert_eq!(stalls_at(MS, silent), Some(6), "the idle time before does not count");
        assert_eq!(stalls_at(100 * MS, silent), Some(20));
        assert_eq!(stalls_at(300 * MS, silent), None);
        assert_eq!(stalls_at(MS, |_| Some(500 * MS)), None, "other packets arrive");
        assert_eq!(
            stalls_at(MS, |tick| silent(tick).filter(|_| tick % 6 > 0)),
            None,
            "each loss is repaired"
        );
    }
}
