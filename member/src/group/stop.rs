//! A graceful stop: the node first finishes the calls that wait, and then transfers the leadership.

use std::time::Duration;

use super::raft_state::Action;
use crate::group::leadership::wish::Cause;
use crate::rules::Rule;

/// The phases of a stop, in their order. None is skipped.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Stop {
    #[default]
    NotAsked,
    /// The member serves on, but the cluster no longer counts on it.
    Announced,
    /// The node takes no new calls. It waits for backups until this time, and each other call has an earlier deadline.
    FinishingCalls(Duration),
    /// A leader transfers its leadership. raft-rs aborts the transfer after an election timeout.
    Transferring,
}

impl Stop {
    pub(super) fn is_announced(self) -> bool {
        self != Self::NotAsked
    }

    pub(super) const fn has_begun(self) -> bool {
        matches!(self, Self::FinishingCalls(_) | Self::Transferring)
    }

    fn enter(&mut self, next: Self) {
        let is_next = matches!(
            (*self, next),
            (Self::NotAsked, Self::Announced)
                | (Self::Announced, Self::FinishingCalls(_))
                | (Self::FinishingCalls(_), Self::Transferring)
        );
        assert!(is_next, "a stop goes from {self:?} to {next:?}");
        *self = next;
    }

    /// Announces the stop. Returns true the first time.
    pub(super) fn announce(&mut self) -> bool {
        let is_first = !self.is_announced();
        if is_first {
            self.enter(Self::Announced);
        }
        is_first
    }

    /// Begins a stop that was announced. Returns true the first time.
    pub(super) fn begin(&mut self, deadline: Duration) -> bool {
        let is_first = !self.has_begun();
        if is_first {
            self.enter(Self::FinishingCalls(deadline));
        }
        is_first
    }

    /// Steps down once no call waits any more.
    pub(super) fn advance(&mut self, now: Duration, has_calls: bool, has_backups: bool) -> Option<Action> {
        let Self::FinishingCalls(deadline) = *self else { return None };
        if (has_calls || has_backups && now < deadline) && Rule::StopFinishesCalls.holds() {
            return None;
        }
        self.enter(Self::Transferring);
        Some(Action::MoveLeadership(Cause::Stop.to_successor()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_calls_without_a_limit_and_for_backups_until_its_deadline() {
        let mut stop = Stop::NotAsked;
        let deadline = Duration::from_secs(5);
        assert!(stop.announce() && !stop.announce());
        assert_eq!(stop.advance(deadline, false, false), None);
        assert!(stop.begin(deadline) && !stop.begin(Duration::MAX) && !stop.announce());
        assert_eq!(stop.advance(Duration::ZERO, false, true), None);
        assert_eq!(stop.advance(deadline, true, false), None);
        assert_eq!(
            stop.advance(deadline, false, true),
            Some(Action::MoveLeadership(Cause::Stop.to_successor()))
        );
        assert_eq!(stop.advance(deadline, false, false), None);
    }
}
