//! Which voters could take the leadership, and which of them is the best.

use crate::group::health::impairment::{is_more_impaired, least_impaired};
use crate::group::raft_state::RaftState;
use crate::rules::Rule;

/// A report of a nearby follower has at least the entries that were committed this many ticks ago, if its state machine keeps up.
const REPORT_TICKS: usize = 3;

/// The successors that a leader's heartbeats name: see [`NAMES_SUCCESSORS`](crate::wire::health::NAMES_SUCCESSORS).
#[derive(Clone, Copy, Default)]
pub(in crate::group) struct Successors {
    /// A bit for each voter that [can lead](can_lead).
    pub(in crate::group) able: u64,
    /// A bit for each of the [preferred successors](preferred_successors).
    pub(in crate::group) preferred: u64,
}

impl Successors {
    pub(super) fn of(state: &RaftState) -> Self {
        let preferred = preferred_successors(state);
        Self {
            able: voter_bits(state, |id| can_lead(state, id)),
            preferred: voter_bits(state, |id| preferred.contains(&id)),
        }
    }

    /// A bit for each voter, in the order of their ids. The bit is set for a leader that is heard, and for its
    /// possible successors.
    pub(in crate::group) fn ready_voters(self, state: &RaftState) -> u64 {
        let leader = state.raft.raft.leader_id;
        let named = if state.is_leader() { self.able } else { state.contacts.contact(leader).successors };
        match state.membership.voters().position(|id| id == leader) {
            Some(at) if state.contacts.has_reported(leader) => named | 1 << at,
            _ => 0,
        }
    }
}

/// A bit for each voter, in the order of their ids.
fn voter_bits(state: &RaftState, is_set: impl Fn(u64) -> bool) -> u64 {
    state.membership.voters().enumerate().map(|(at, id)| u64::from(is_set(id)) << at).sum()
}

/// At the leader, the voters with the highest priority, of those that can lead and are not impaired. The list is empty while all
/// successors have the same priority.
fn preferred_successors(state: &RaftState) -> Vec<u64> {
    let priority = |id: u64| state.contacts.health(id).leader_priority;
    let successors = || state.membership.voters().filter(|id| is_successor(state, *id));
    let are_equal = successors().map(priority).min() == successors().map(priority).max();
    if are_equal || !Rule::SuccessorFollowsPriority.holds() {
        return Vec::new();
    }
    let able = || successors().filter(|id| can_lead(state, *id));
    let Some(best) = least_impaired(state, able()) else { return Vec::new() };
    able().filter(|id| priority(*id) == priority(best) && !is_more_impaired(state, *id, best)).collect()
}

/// At the leader, the best responsive voter. A state machine that keeps up counts first, the priority and the impairment next, and
/// then the length of the log.
pub(super) fn successor(state: &RaftState) -> Option<u64> {
    let preferred = preferred_successors(state);
    let successors = || state.membership.voters().filter(|id| state.is_leader() && is_successor(state, *id));
    let best = least_impaired(state, successors().filter(|id| can_lead(state, *id)));
    let is_healthy = |id| best.is_none_or(|best| !is_more_impaired(state, id, best));
    successors()
        .max_by_key(|id| (can_lead(state, *id), preferred.contains(id), is_healthy(*id), state.matched(*id)))
}

pub(super) fn is_successor(state: &RaftState, id: u64) -> bool {
    id != state.id() && state.membership.is_voter(id) && state.stays(id, state.contacts.health(id))
}

/// At the leader, true for another voter that responds, is going to stay, and whose state machine keeps up.
pub(in crate::group) fn can_lead(state: &RaftState, id: u64) -> bool {
    is_successor(state, id) && state.has_applied(id, state.indexes_ago(report_ticks(state, id)).committed)
}

/// A distant follower needs two round trips more. A heartbeat commits only the entries that the follower has acknowledged, and the
/// report must then travel back.
fn report_ticks(state: &RaftState, id: u64) -> usize {
    let travel_ticks = (2 * state.contacts.contact(id).distance.as_nanos() / state.tick.as_nanos()) as usize;
    REPORT_TICKS + if Rule::DistantVoterKeepsUp.holds() { travel_ticks } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::health::impairment::tests::impairment;
    use crate::wire::health::NodeHealth;

    #[test]
    fn the_successor_has_the_highest_priority_unless_it_lags_or_is_impaired() {
        let plain = NodeHealth { impairment: impairment(0, 10), ..NodeHealth::good() };
        let preferred = NodeHealth { leader_priority: 1, ..plain };
        for (second, third, expected_bits, expected) in [
            (preferred, plain, 0b010, 2),
            (plain, preferred, 0b100, 3),
            (NodeHealth { is_behind: true, ..preferred }, plain, 0b100, 3),
            (NodeHealth { impairment: impairment(0, 400), ..preferred }, plain, 0b100, 3),
            (NodeHealth { is_stopping: true, ..preferred }, plain, 0, 3),
            (preferred, preferred, 0, 3),
            (plain, NodeHealth { impairment: impairment(0, 400), ..plain }, 0, 2),
        ] {
            let mut state = RaftState::leader();
            state.hear(2, second);
            state.hear(3, third);
            assert_eq!(
                (Successors::of(&state).preferred, successor(&state)),
                (expected_bits, Some(expected))
            );
        }
    }
}
