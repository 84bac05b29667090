//! Moves the leadership away from an [impaired](crate::group::impairment) member, to a voter that is clearly better.
//!
//! So a slow disk delays only the calls at its own member. And a broken link between two members costs no call: neither of them
//! leads, and both reach the leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backoff::Backoff;
use super::successors::{can_lead, is_successor};
use crate::group::impairment::{self, least_impaired};
use crate::group::raft_state::RaftState;
use crate::group::wish::{Cause, Wish};
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::Impairment;

/// A leader yields when another voter has been better for this many ticks. That is longer than an election timeout, which is the
/// most by which two members differ in noticing that a third one has died.
const WAIT_TICKS: u32 = 15;

/// The backoff resets after this many ticks without a transfer. That is twice the longest wait.
const CALM_TICKS: u32 = 64 * WAIT_TICKS;

/// The waits count time and not ticks, because a member that is often paused has few ticks.
#[derive(Default)]
pub(super) struct Impaired {
    /// Since when each voter has been better than this leader.
    better_since: BTreeMap<u64, Duration>,
    backoff: Backoff,
}

impl Impaired {
    pub(super) fn tick(&mut self, state: &RaftState, own: Option<Impairment>) -> Option<Wish> {
        let Some(own) = own.filter(|_| state.is_leader() && Rule::ImpairedLeaderYields.holds()) else {
            self.better_since.clear();
            return None;
        };
        self.track_better_voters(state, own);
        self.backoff.reset_after(state.tick * CALM_TICKS, state.now.elapsed);

        let wait = state.tick * WAIT_TICKS * self.backoff.factor();
        let due = self.better_since.iter().filter(|(_, since)| state.now.elapsed >= **since + wait);
        let able = due.map(|(id, _)| *id).filter(|id| can_lead(state, *id));
        if state.is_stuck_for(ELECTION_TICKS) && Rule::StuckLeaderForcesTransfer.holds() {
            // Only the voter with the longest log can win without the leader's vote.
            able.max_by_key(|id| state.matched(*id)).map(|id| Cause::Stuck.to(id))
        } else {
            least_impaired(state, able).map(|id| Cause::Impairment.to(id))
        }
    }

    fn track_better_voters(&mut self, state: &RaftState, own: Impairment) {
        let is_better = |id: &u64| {
            is_successor(state, *id) && impairment::of(state, *id).is_some_and(|it| own.is_worse_than(it))
        };
        let since = |id| (id, self.better_since.get(&id).copied().unwrap_or(state.now.elapsed));
        self.better_since = state.membership.voters().filter(is_better).map(since).collect();
    }

    pub(super) fn note_granted(&mut self, state: &RaftState) {
        self.better_since.clear();
        self.backoff.note_transfer(state.now.elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::impairment::tests::impairment;
    use crate::wire::health::NodeHealth;

    /// The tick of the first transfer of a leader with the first impairment, and its target.
    fn transfer(impairments: [Option<Impairment>; 3]) -> Option<(u32, Wish)> {
        let mut state = RaftState::leader();
        let log = &mut state.raft.raft.raft_log;
        log.committed = log.last_index();
        transfer_from(state, impairments)
    }

    fn transfer_from(
        mut state: RaftState,
        [own, second, third]: [Option<Impairment>; 3],
    ) -> Option<(u32, Wish)> {
        let mut impaired = Impaired::default();
        (0..100).find_map(|tick| {
            state.pass(1);
            for (id, impairment) in [(2, second), (3, third)] {
                let applied = state.raft.raft.raft_log.committed;
                state.hear(id, NodeHealth { applied, impairment, ..NodeHealth::good() });
            }
            Some((tick, impaired.tick(&state, own)?))
        })
    }

    #[test]
    fn a_leader_yields_to_the_best_voter_that_is_clearly_better() {
        let healthy = impairment(0, 10);
        let slow = impairment(0, 400);
        let cut_off = impairment(1, 10);
        let to = |id| Some((WAIT_TICKS, Cause::Impairment.to(id)));
        assert_eq!(transfer([slow, slow, healthy]), to(3));
        assert_eq!(transfer([cut_off, slow, healthy]), to(3));
        assert_eq!(transfer([cut_off, slow, cut_off]), to(2));
        assert_eq!(transfer([slow, cut_off, impairment(0, 110)]), None);
        assert_eq!(transfer([impairment(0, 90), healthy, healthy]), None);
        assert_eq!(transfer([cut_off, None, None]), None, "an earlier release may be just as impaired");
    }

    #[test]
    fn a_leader_that_commits_nothing_forces_the_transfer() {
        let impairments = [impairment(1, 10), impairment(1, 10), impairment(0, 10)];
        let forced = Some((WAIT_TICKS, Cause::Stuck.to(3)));
        assert_eq!(transfer_from(RaftState::leader(), impairments), forced);
    }
}
