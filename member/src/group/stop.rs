//! A graceful stop: first the calls that wait, then the leadership.

use std::time::Duration;

use super::node::Node;
use crate::StateMachine;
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
}

impl<S: StateMachine> Node<S> {
    /// The applier may still have writes and reads to answer.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stop == Stop::Transferring && self.raft.raft.lead_transferee.is_none()
    }

    pub(super) fn announce_stop(&mut self) {
        if !self.stop.is_announced() {
            self.stop = Stop::Announced;
            self.publish();
            self.raft.ping();
        }
    }

    pub(super) fn begin_stop(&mut self) {
        self.announce_stop();
        if !self.stop.has_begun() {
            self.stop = Stop::FinishingCalls(self.now.elapsed + self.timeout);
            self.waits.is_due = true;
        }
    }

    pub(super) fn continue_stop(&mut self) {
        let Stop::FinishingCalls(deadline) = self.stop else { return };
        let has_calls = !self.writes.is_empty()
            || self.reads.has_callers()
            || !self.removals.is_empty()
            || !self.backups.is_empty() && self.now.elapsed < deadline;
        if !has_calls || !Rule::StopFinishesCalls.holds() {
            self.stop = Stop::Transferring;
            self.transfer_to_successor();
        }
    }
}
