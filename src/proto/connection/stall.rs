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

/// The kernel repeats a lost SYN after this time, so a dial that takes as long has met an outage.
const TRIAL_MAX: Duration = Duration::from_secs(1);

/// What the kernel says about a connection that it is retransmitting on.
#[derive(Clone, Copy, Debug)]
pub struct Retransmitting {
    /// The time since the last acknowledgement of any kind.
    pub unacknowledged_for: Duration,
    /// The smoothed round-trip time.
    pub round_trip: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Stall {
    since: Option<Instant>,
    /// Since when a second connection is being dialled.
    trial_began: Option<Instant>,
    /// A second connection has failed or waited during this stall, so it is an outage. When that ends, a new connection is quicker than
    /// the next retransmission, and would replace a connection that still works.
    is_outage: bool,
}

impl Stall {
    pub(crate) const fn begin_connection(&mut self) {
        self.since = None;
        self.is_outage = false;
    }

    pub(crate) const fn is_retransmitting(&self) -> bool {
        self.since.is_some()
    }

    /// Call this every 100 ms while the kernel retransmits, and otherwise a few times a second. Returns true if a second connection must be dialled now.
    pub(crate) fn poll_trial(&mut self, now: Instant, state: Option<Retransmitting>) -> bool {
        let is_due = self.has_stalled(now, state) && self.trial_began.is_none() && !self.is_outage;
        let begins = is_due && Rule::StalledLinkHasTrial.holds();
        if begins {
            self.trial_began = Some(now);
        }
        begins
    }

    /// That dial has ended. Returns true if the first connection is dead.
    pub(crate) fn handle_trial(
        &mut self,
        now: Instant,
        is_connected: bool,
        state: Option<Retransmitting>,
    ) -> bool {
        debug_assert!(self.trial_began.is_some(), "a trial has begun");
        let is_prompt = self.trial_began.take().is_some_and(|began| now < began + TRIAL_MAX);
        let has_succeeded = is_connected && is_prompt;
        let has_stalled = self.has_stalled(now, state);
        self.is_outage = has_stalled && !has_succeeded;
        has_stalled && (has_succeeded || !Rule::LinkOutlastsFailedTrial.holds())
    }

    fn has_stalled(&mut self, now: Instant, state: Option<Retransmitting>) -> bool {
        let Some(Retransmitting { unacknowledged_for, round_trip }) = state else {
            self.begin_connection();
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

    #[test]
    fn an_outage_gets_one_trial_and_the_next_stall_another() {
        let mut stall = Stall::default();
        let began = Instant::now();
        let stalled = Some(Retransmitting { unacknowledged_for: 9_000 * MS, round_trip: MS });
        let mut trials = Vec::new();
        for tick in 0..50 {
            let now = began + tick * 100 * MS;
            if stall.poll_trial(now, stalled.filter(|_| tick != 30)) {
                assert!(!stall.handle_trial(now, false, stalled));
                trials.push(tick);
            }
        }
        assert_eq!(trials, [6, 37]);
    }

    #[test]
    fn a_dial_that_succeeds_only_after_an_outage_replaces_nothing() {
        let stalled = Some(Retransmitting { unacknowledged_for: 9_000 * MS, round_trip: MS });
        let replaces = |dial_ms: u32| {
            let mut stall = Stall::default();
            let began = Instant::now();
            assert!(!stall.poll_trial(began, stalled) && stall.poll_trial(began + 600 * MS, stalled));
            stall.handle_trial(began + (600 + dial_ms) * MS, true, stalled)
        };
        assert_eq!([250, 1_000].map(replaces), [true, false]);
    }
}
