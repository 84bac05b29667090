//! Callers that wait, without a timeout, until this member leads or no longer does.

use std::mem;

use crate::group::raft_state::RaftState;
use crate::pending::Reply;

pub(crate) enum Wait {
    /// Waits until this member leads and can accept writes. The answer is the term.
    Leading(Reply<u64>),
    /// Waits until this member no longer leads in this term.
    Deposed(u64, Reply<()>),
}

#[derive(Default)]
pub(crate) struct Waits(Vec<Wait>);

impl Waits {
    pub(crate) fn add(&mut self, wait: Wait) {
        self.0.push(wait);
    }

    pub(crate) fn take(&mut self) -> Vec<Wait> {
        mem::take(&mut self.0)
    }

    /// Ends the waits that are over, and the waits that their callers have dropped: a `select` loop may drop one in
    /// each iteration. Returns the callers that must learn of this member's leadership, once the state machine has
    /// applied what is in its queue.
    pub(crate) fn advance(&mut self, state: &RaftState, is_stopping: bool) -> Vec<Reply<u64>> {
        let term = state.is_leader().then_some(state.raft.raft.term);
        let mut leading = Vec::new();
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
        let mut waits = Waits::default();
        let mut state = RaftState::leader();
        let calls = Arc::<Calls>::default();
        let [(leading, _pending), (dropped, _)] = [(); 2].map(|()| calls.begin(0, Error::Unknown));
        let [(former, is_over), (current, goes_on)] = [(); 2].map(|()| calls.begin(0, Error::Unknown));
        waits.add(Wait::Leading(leading.expect("room")));
        waits.add(Wait::Leading(dropped.expect("room")));
        waits.add(Wait::Deposed(1, former.expect("room")));
        waits.add(Wait::Deposed(2, current.expect("room")));
        assert!(waits.advance(&state, false).is_empty());
        assert_eq!(is_over.wait(), Ok(()));
        state.applied.term = 2;
        assert_eq!((waits.advance(&state, false).len(), waits.0.len()), (1, 1));
        assert!(waits.advance(&RaftState::follower(), false).is_empty());
        assert_eq!(goes_on.wait(), Ok(()));
    }
}
