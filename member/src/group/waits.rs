//! Callers that wait, without a timeout, until this member leads or no longer does.

use std::mem;

use super::replica::Replica;
use crate::pending::Reply;

pub(crate) enum Wait {
    Leading(Reply<u64>),
    /// Has the term.
    Deposed(u64, Reply<()>),
}

#[derive(Default)]
pub(super) struct Waits(Vec<Wait>);

impl Waits {
    pub(super) fn add(&mut self, wait: Wait) {
        self.0.push(wait);
    }

    /// Ends the waits that are over, and those that their callers have dropped: a loop may drop one at each of its rounds.
    /// Returns the callers that learn of this member's leadership, once the state machine has applied what is in its queue.
    pub(super) fn advance(&mut self, replica: &Replica, is_stopping: bool) -> Vec<Reply<u64>> {
        let (term, mut leading) = (replica.is_leader().then_some(replica.raft.raft.term), Vec::new());
        let can_write = term == Some(replica.applied.term) && replica.membership.is_bootstrapped();
        for wait in mem::take(&mut self.0) {
            match wait {
                Wait::Leading(reply) if is_stopping || reply.is_abandoned() => {}
                Wait::Leading(reply) if can_write => leading.push(reply),
                Wait::Deposed(led, reply) if term != Some(led) || reply.is_abandoned() => reply.send(Ok(())),
                _ => self.0.push(wait),
            }
        }
        leading
    }
}
