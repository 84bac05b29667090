//! Moves the leadership away from an [impaired](super::impairment) member, to a voter that is clearly better.
//!
//! So a slow disk delays only the calls at its own member. And a broken link between two members costs no call: neither of them
//! leads, and both reach the leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use super::impairment::{self, least_impaired};
use super::leadership::{can_lead, is_successor};
use super::raft_state::{Action, RaftState};
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::Impairment;

/// A leader yields when another voter has been better for this many ticks. That is longer than an election timeout, which is the
/// most by which two members differ in noticing that a third one has died.
const WAIT_TICKS: u32 = 15;

/// How many times further transfers double that wait.
const DOUBLINGS_MAX: u32 = 5;

/// The backoff resets after this many ticks without a transfer.
const CALM_TICKS: u32 = 2 * (WAIT_TICKS << DOUBLINGS_MAX);

/// This counts time and not ticks, because a member that is often paused has few ticks.
#[derive(Default)]
pub(super) struct Yielding {
    /// Since when each voter has been better than this leader.
    better_since: BTreeMap<u64, Duration>,
    /// The transfers that have followed each other closely, and the time of the last one.
    recent: u32,
    transferred_at: Duration,
}

impl Yielding {
    pub(super) fn tick(&mut self, state: &RaftState, own: Option<Impairment>) -> Option<Action> {
        let now = state.now.elapsed;
        let Some(own) = own.filter(|_| state.is_leader() && Rule::ImpairedLeaderYields.holds()) else {
            self.better_since.clear();
            return None;
        };
        let is_better = |id: &u64| {
            is_successor(state, *id) && impairment::of(state, *id).is_some_and(|it| own.is_worse_than(it))
        };
        let better = state.membership.voters().filter(is_better);
        self.better_since =
            better.map(|id| (id, self.better_since.get(&id).copied().unwrap_or(now))).collect();

        if now >= self.transferred_at + state.tick * CALM_TICKS {
            self.recent = 0;
        }
        let wait = state.tick * (WAIT_TICKS << self.recent.min(DOUBLINGS_MAX));
        let due =
            self.better_since.iter().filter(|(id, since)| now >= **since + wait && can_lead(state, **id));
        let due = due.map(|(id, _)| *id);
        let is_stuck = is_stuck(state);
        let next =
            if is_stuck { due.max_by_key(|id| state.matched(*id))? } else { least_impaired(state, due)? };
        let url = state.membership.url_of(next);
        slog::info!(state.logger(), "{} is less impaired: transferring the leadership", url);
        self.better_since.clear();
        self.recent += 1;
        self.transferred_at = now;
        Some(if is_stuck { Action::ForceTransfer(next) } else { Action::Transfer(next) })
    }
}

/// True if entries have waited for an election timeout, and none was committed. A normal transfer would never end then, because
/// its target must first get all entries. Only the voter with the longest log can win without the leader's vote.
fn is_stuck(state: &RaftState) -> bool {
    let then = state.indexes_ago(ELECTION_TICKS);
    let committed = state.raft.raft.raft_log.committed;
    then.committed == committed && then.last > committed && Rule::StuckLeaderForcesTransfer.holds()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::impairment::tests::impairment;
    use crate::wire::health::Health;

    /// The tick of the first transfer of a leader with the first impairment, and its target.
    fn transfer(impairments: [Option<Impairment>; 3]) -> Option<(u32, Action)> {
        let mut state = RaftState::leader();
        let log = &mut state.raft.raft.raft_log;
        log.committed = log.last_index();
        transfer_from(state, impairments)
    }

    fn transfer_from(
        mut state: RaftState,
        [own, second, third]: [Option<Impairment>; 3],
    ) -> Option<(u32, Action)> {
        let mut yielding = Yielding::default();
        (0..100).find_map(|tick| {
            state.pass(1);
            for (id, impairment) in [(2, second), (3, third)] {
                let applied = state.raft.raft.raft_log.committed;
                state.hear(id, Health { applied, impairment, ..Health::good() });
            }
            Some((tick, yielding.tick(&state, own)?))
        })
    }

    #[test]
    fn a_leader_yields_to_the_best_voter_that_is_clearly_better() {
        let healthy = impairment(0, 10);
        let slow = impairment(0, 400);
        let cut_off = impairment(1, 10);
        let to = |id| Some((WAIT_TICKS, Action::Transfer(id)));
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
        let forced = Some((WAIT_TICKS, Action::ForceTransfer(3)));
        assert_eq!(transfer_from(RaftState::leader(), impairments), forced);
    }
}
