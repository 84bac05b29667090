//! A graceful stop: first the calls that wait, then the leadership.

use std::time::Duration;

use super::raft_state::Action;
use crate::rules::Rule;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Stop {
    #[default]
    NotAsked,
    /// The member serves on, but the cluster no longer counts on it.
    Announced,
    /// Backups are waited for until this time. Each other call has an earlier deadline.
    FinishingCalls(Duration),
    /// raft-rs gives a transfer up after an election timeout.
    Transferring,
}

impl Stop {
    pub(super) fn is_announced(self) -> bool {
        self != Self::NotAsked
    }

    pub(super) const fn has_begun(self) -> bool {
        matches!(self, Self::FinishingCalls(_) | Self::Transferring)
    }

    /// Returns true the first time.
    pub(super) fn announce(&mut self) -> bool {
        let is_first = !self.is_announced();
        *self = if is_first { Self::Announced } else { *self };
        is_first
    }

    /// Returns true the first time.
    pub(super) const fn begin(&mut self, deadline: Duration) -> bool {
        let is_first = !self.has_begun();
        *self = if is_first { Self::FinishingCalls(deadline) } else { *self };
        is_first
    }

    /// Steps down once no call waits any more.
    pub(super) fn advance(&mut self, now: Duration, has_calls: bool, has_backups: bool) -> Option<Action> {
        let Self::FinishingCalls(deadline) = *self else { return None };
        if (has_calls || has_backups && now < deadline) && Rule::StopFinishesCalls.holds() {
            return None;
        }
        *self = Self::Transferring;
        Some(Action::StepDown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_calls_without_a_limit_and_for_backups_until_its_deadline() {
        let (mut stop, deadline) = (Stop::NotAsked, Duration::from_secs(5));
        assert!(stop.announce() && !stop.announce());
        assert_eq!(stop.advance(deadline, false, false), None);
        assert!(stop.begin(deadline) && !stop.begin(Duration::MAX) && !stop.announce());
        assert_eq!(stop.advance(Duration::ZERO, false, true), None);
        assert_eq!(stop.advance(deadline, true, false), None);
        assert_eq!(stop.advance(deadline, false, true), Some(Action::StepDown));
        assert_eq!(stop.advance(deadline, false, false), None);
    }
}
