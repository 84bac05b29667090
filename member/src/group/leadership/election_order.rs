//! Lets the voters with the highest [priority](crate::Config::leader_priority) campaign first when the leader fails, and
//! [suspect](crate::group::delay) members last.
//!
//! Followers do not hear each other, so the leader's heartbeats name those voters. Any voter can still win the election.

use std::ops::Range;

use raft::{INVALID_ID, StateRole};

use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;

/// The election timeouts of the preferred successors, in ticks. The range omits the shortest timeout, at which the other voters
/// may still ignore a pre-vote.
const EARLY_TIMEOUTS: Range<usize> = ELECTION_TICKS + 1..ELECTION_TICKS * 3 / 2;

/// The election timeouts of the other voters. The gap of one tick leaves time for an election.
const LATE_TIMEOUTS: Range<usize> = EARLY_TIMEOUTS.end + 1..ELECTION_TICKS * 2;

/// The election timer of a follower that [stands back](stand_back) is this many times slower.
const STANDING_BACK_FACTOR: u64 = 2;

/// At a follower, the preferred successors that the last heartbeat has named.
pub(crate) fn preferred(state: &RaftState) -> impl Iterator<Item = u64> {
    let bits = state.contacts.contact(state.raft.raft.leader_id).preferred_successors;
    state.membership.voters().zip(0..u64::BITS).filter(move |(_, at)| bits >> at & 1 == 1).map(|(id, _)| id)
}

/// Moves a follower's random election timeout into the early or the late range, if the leader prefers some successors or
/// this member is suspect.
pub(crate) fn adjust_timeout(state: &mut RaftState, is_suspect: bool) {
    if preferred(state).next().is_none() && !is_suspect {
        return;
    }
    let is_preferred = preferred(state).any(|id| id == state.id());
    let range = if is_preferred && !is_suspect { EARLY_TIMEOUTS } else { LATE_TIMEOUTS };
    let raft = &mut state.raft.raft;
    let timeout = raft.randomized_election_timeout();
    if !range.contains(&timeout) {
        raft.set_randomized_election_timeout(range.start + timeout % range.len());
    }
}

/// Slows the election timer of a suspect follower that has no leader, as after it has stepped down.
///
/// A late timeout is not enough there. The late messages of a former leader restart the timers of the others, and one of those may
/// lack the entries to win. An isolated member does not wait, because the others may be too few to elect a leader.
pub(crate) fn stand_back(state: &mut RaftState, is_suspect: bool, is_isolated: bool) {
    let raft = &mut state.raft.raft;
    let lacks_leader = raft.state == StateRole::Follower && raft.leader_id == INVALID_ID;
    let stands_back = lacks_leader && is_suspect && !is_isolated && Rule::SuspectStandsBack.holds();
    if stands_back && !state.ticks.is_multiple_of(STANDING_BACK_FACTOR) {
        raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raft::eraftpb::{Message, MessageType};
    use raftring::raft_rs::from_raft_rs;

    use super::*;
    use crate::rules::SWITCHED_OFF;
    use crate::wire::health::HeartbeatMarks;

    /// The timeouts that member 1 may have after a heartbeat of member 2.
    fn timeouts(preferred_successors: u64) -> Vec<usize> {
        let mut state = RaftState::follower();
        state.raft.raft.become_follower(1, 2);
        let mut heartbeat = Message { from: 2, ..Message::default() };
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        HeartbeatMarks { preferred_successors, ..HeartbeatMarks::default() }.write(&mut heartbeat);
        state.contacts.note_received(&from_raft_rs(heartbeat).expect("a valid message"), state.now);
        let adjusted = (ELECTION_TICKS..2 * ELECTION_TICKS).map(|timeout| {
            state.raft.raft.set_randomized_election_timeout(timeout);
            adjust_timeout(&mut state, false);
            state.raft.raft.randomized_election_timeout()
        });
        Vec::from_iter(BTreeSet::from_iter(adjusted))
    }

    #[test]
    fn a_preferred_successor_times_out_before_the_other_voters() {
        assert_eq!(timeouts(0b001), [11, 12, 13, 14]);
        assert_eq!(timeouts(0b100), [16, 17, 18, 19]);
        assert_eq!(timeouts(0), Vec::from_iter(10..20));
    }

    /// The ticks after which a suspect follower of this leader campaigns, with the shortest of the late timeouts.
    fn ticks_until_campaign(leader: u64, is_isolated: bool) -> u64 {
        let mut state = RaftState::follower();
        state.raft.raft.become_follower(1, leader);
        state.raft.raft.set_randomized_election_timeout(LATE_TIMEOUTS.start);
        while state.raft.raft.state == StateRole::Follower {
            stand_back(&mut state, true, is_isolated);
            state.raft.tick();
            state.pass(1);
        }
        state.ticks
    }

    #[test]
    fn a_suspect_without_a_leader_campaigns_long_after_the_others() {
        assert_eq!(ticks_until_campaign(INVALID_ID, false), 31);
        assert_eq!(ticks_until_campaign(INVALID_ID, true), 16, "the others may need it");
        assert_eq!(ticks_until_campaign(2, false), 16, "it refuses to vote while its leader's lease lasts");
        SWITCHED_OFF.set(vec![Rule::SuspectStandsBack]);
        assert_eq!(ticks_until_campaign(INVALID_ID, false), 16);
    }
}
