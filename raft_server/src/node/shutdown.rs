//! Graceful shutdown of the loop, after this member was stopped or removed.

use std::time::Instant;

use super::{End, Node};
use crate::logging;

impl Node {
    pub(super) fn begin_to_stop(&mut self, now: Instant) {
        logging::info("shutting down on request");
        self.stopping = Some(now + self.election_timeout());
        self.give_leadership_away();
    }

    /// This member was removed. It continues briefly, so that the other members and its clients learn of the
    /// removal.
    pub(super) fn leave(&mut self, now: Instant) {
        if self.removed.is_none() {
            logging::warn("this member was removed from the cluster, and shuts down");
            self.removed = Some(now + self.election_timeout());
            self.give_leadership_away();
        }
    }

    fn give_leadership_away(&mut self) {
        if self.is_leader()
            && let Some(to) = self.successor(|_| true)
        {
            logging::info(format!("leadership goes to {to:x}"));
            self.raft.transfer_leader(to);
        }
    }

    /// Whether the loop stops now.
    pub(super) fn end(&self, now: Instant) -> Option<End> {
        if self.removed.is_some_and(|ends| now >= ends) {
            return Some(End::Removed);
        }
        let ends = self.stopping?;
        let is_done = !self.is_leader() || self.raft.raft.lead_transferee.is_none();
        (is_done || now >= ends).then_some(End::Stopped)
    }
}
