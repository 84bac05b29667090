//! The time with which a leader stamps writes.
//!
//! Members apply the highest stamp so far, so one stamp from the future would stop the time for all later writes. A leader
//! therefore checks its clock against those of the voters, and continues from the last stamp when the clocks are behind that
//! stamp. All times are microseconds since 1970.

use std::time::Duration;

use crate::group::contacts::Contact;
use crate::group::raft_state::RaftState;
use crate::group::time::{Now, Reading};
use crate::group::warnings::Warning;
use crate::rules::Rule;

/// A leader uses its own clock if that differs by at most this from the majority's clock, which arrives with the network's delay.
const SKEW_MAX: u64 = 2_000_000;

/// Stamps that are ahead of the clocks run slower by 1 / `SLEW_DIVISOR`, which is the rate at which NTP slews a clock.
const SLEW_DIVISOR: u64 = 2_000;

#[derive(Default)]
pub(crate) struct Clock {
    /// The highest stamp that this member has applied or given out. The reading runs on, and each tick slews it back.
    last_stamp: Reading,
}

impl Clock {
    /// Notes the stamp of any leader.
    pub(crate) fn observe(&mut self, stamp: u64, now: Now) {
        self.last_stamp = self.last_stamp.max(Reading::new(stamp, now));
    }

    pub(crate) const fn tick(&mut self, tick: Duration) {
        self.last_stamp.set_back(tick.as_micros() as u64 / SLEW_DIVISOR);
    }

    /// At a leader, what [`Self::next_stamp`] would return. The queries of a shard get their time from this.
    pub(crate) fn preview(&self, state: &RaftState) -> Option<Reading> {
        let now = state.now;
        let majority = state.is_leader().then(|| voters_time(state))??;
        let time = if now.wall.abs_diff(majority) <= SKEW_MAX { now.wall } else { majority };
        Some(self.last_stamp.max(Reading::new(time, now)))
    }

    /// The stamp for a leader's next entries. `None` until a majority has responded to one of its heartbeats.
    pub(crate) fn next_stamp(&mut self, state: &RaftState) -> Option<u64> {
        let now = state.now;
        let mut time = voters_time(state)?;
        match now.wall.abs_diff(time) {
            ..=SKEW_MAX => time = now.wall,
            // The responses may have waited in the inbox, until the first repeated heartbeat brought later ones.
            skew if skew <= 2 * state.tick.as_micros() as u64 => {}
            skew => state.warn(Warning::ClockDiffers, || {
                let seconds = skew / 1_000_000;
                format!(
                    "this leader's clock is {seconds} s from the majority's, and is not used: set the clocks"
                )
            }),
        }
        self.observe(state.progress.time(), now);
        let stamp = self.stamp(time, now);
        if stamp > time.saturating_add(SKEW_MAX) {
            let seconds = (stamp - time) / 1_000_000;
            state.warn(Warning::TimeIsAhead, || {
                format!(
                    "`Entry::time` is {seconds} s ahead of the clocks, which have stepped back: check them"
                )
            });
        }
        Some(stamp)
    }

    /// Returns `time`, or the continuation of the earlier stamps if that is later.
    fn stamp(&mut self, time: u64, now: Now) -> u64 {
        self.observe(time, now);
        if Rule::TimeAdvances.holds() { self.last_stamp.at(now) } else { time }
    }
}

/// At a leader, the [`majority_time`] of the clocks in the heartbeat responses.
fn voters_time(state: &RaftState) -> Option<u64> {
    let now = state.now;
    let voters = || state.membership.voters();
    let clock_of = |id| match state.contacts.contact(id) {
        _ if id == state.id() => Some(now.wall),
        Contact { health: Some(_), clock, .. } if Rule::ClockIsChecked.holds() => Some(clock.at(now)),
        Contact { health: None, .. } => None,
        _ => Some(now.wall),
    };
    majority_time(voters().filter_map(clock_of).collect(), voters().count())
}

/// The latest time that a majority of the voters has reached. `None` until the clocks of a majority are known.
pub(crate) fn majority_time(mut known: Vec<u64>, voters: usize) -> Option<u64> {
    known.sort_unstable();
    known.into_iter().nth_back(voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn at(seconds: u64) -> Now {
        Now { elapsed: Duration::from_secs(seconds), wall: 0 }
    }

    #[test]
    fn stamps_go_on_after_a_step_back_and_return_to_the_clock() {
        let mut clock = Clock::default();
        assert_eq!(clock.stamp(1_001 * SECOND, at(0)), 1_001 * SECOND);
        assert_eq!(clock.stamp(1_005 * SECOND, at(5)), 1_006 * SECOND);
        for _ in 0..30_000 {
            clock.tick(Duration::from_millis(100));
        }
        assert_eq!(clock.stamp(4_000 * SECOND, at(3_000)), 4_000 * SECOND);
    }

    #[test]
    fn a_minority_cannot_move_the_time_forward() {
        assert_eq!(majority_time(vec![99], 3), None);
        assert_eq!(majority_time(vec![99, 5], 3), Some(5));
        assert_eq!(majority_time(vec![0, 99, 5], 3), Some(5));
        assert_eq!(majority_time(vec![99, 98, 5, 6], 4), Some(6));
    }
}
