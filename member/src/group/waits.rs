//! Callers that wait, without a timeout, until this member leads or no longer does.

use std::mem;

use super::raft_state::RaftState;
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

    pub(super) fn take(&mut self) -> Vec<Wait> {
        mem::take(&mut self.0)
    }

    /// Ends the waits that are over, and those that their callers have dropped: a loop may drop one at each of its rounds.
    /// Returns the callers that learn of this member's leadership, once the state machine has applied what is in its queue.
    pub(super) fn advance(&mut self, state: &RaftState, is_stopping: bool) -> Vec<Reply<u64>> {
        let (term, mut leading) = (state.is_leader().then_some(state.raft.raft.term), Vec::new());
        let can_write = term == Some(state.applied.term) && state.membership.is_bootstrapped();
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Error;
    use crate::pending::Calls;

    #[test]
    fn a_leader_is_reported_once_it_has_applied_its_term_and_dropped_waits_go() {
        let (mut waits, mut state, calls) = (Waits::default(), RaftState::leader(), Arc::<Calls>::default());
        let [(leading, _pending), (dropped, _)] = [(); 2].map(|()| calls.begin(0, Error::Unknown));
        let [(former, is_over), (current, goes_on)] = [(); 2].map(|()| calls.begin(0, Error::Unknown));
        [leading, dropped].into_iter().flatten().for_each(|reply| waits.add(Wait::Leading(reply)));
        [former, current]
            .into_iter()
            .flatten()
            .zip(1..)
            .for_each(|(reply, term)| waits.add(Wait::Deposed(term, reply)));
        assert!(waits.advance(&state, false).is_empty());
        assert_eq!(is_over.wait(), Ok(()));
        state.applied.term = 2;
        assert_eq!((waits.advance(&state, false).len(), waits.0.len()), (1, 1));
        assert!(waits.advance(&RaftState::follower(), false).is_empty());
        assert_eq!(goes_on.wait(), Ok(()));
    }
}
