//! Notices a delay that has come with the leadership, so that a group under heavy load does not flee from member to member.
//!
//! A late leader cannot tell its load from a fault, so it yields. If its successor then becomes as late, the load is to blame, and
//! the successor stays. The followers write the same entries, so a wait for the disk never comes with the leadership. Nor does a
//! long pause of the whole process.
//!
//! A delay counts as inherited if it reaches half to twice the predecessor's within 10 s. The successor then stays for up to 10 minutes.

use std::time::Duration;

use raft::INVALID_ID;

use crate::group::delay::{WINDOW_SLOTS, is_far_longer};
use crate::group::health::impairment::is_slower;
use crate::group::health::tracker::PresentWaits;
use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::NodeHealth;

/// A delay that begins later than this many ticks after the election has not come with it.
const ONSET_TICKS: u32 = 10 * ELECTION_TICKS as u32;

/// The load has ended after this many ticks without its delay. The delay of a queue swings, and the other voters report their
/// waits for the last leader until those have left their windows.
const UNLOADED_TICKS: u32 = 3 * WINDOW_SLOTS as u32 / 2;

/// The successor may have had a fault of its own instead. So it lets another voter try after this many ticks.
const EXCUSED_TICKS_MAX: u32 = 20 * WINDOW_SLOTS as u32;

#[derive(Default)]
pub(super) struct InheritedDelay {
    /// The last other leader that this member has followed.
    predecessor: u64,
    election: Option<Election>,
    is_excused: bool,
}

struct Election {
    time: Duration,
    /// This member's delay before it led.
    own_delay: Duration,
    /// The longest delay that the predecessor has reported since.
    former_delay: Duration,
    is_inherited: bool,
    /// The last time at which this member measured a quarter of that delay, and was far later than some voter.
    loaded_at: Duration,
}

fn excess(health: NodeHealth) -> Duration {
    health.impairment.map_or(Duration::ZERO, |it| it.delay.excess)
}

impl InheritedDelay {
    /// Returns [`Self::is_excused`].
    pub(super) fn tick(&mut self, state: &RaftState, own: NodeHealth, waits: PresentWaits) -> bool {
        let leader = state.raft.raft.leader_id;
        if !state.is_leader() {
            let predecessor = if leader == INVALID_ID { self.predecessor } else { leader };
            *self = Self { predecessor, ..Self::default() };
            return false;
        }
        let now = state.now.elapsed;
        // A long link hides jitter, so a distant voter may report a shorter wait although it is no quicker.
        let is_later_than = |other| is_far_longer(excess(own), excess(other)) && is_slower(own, other);
        let own = excess(own);
        let election = self.election.get_or_insert(Election {
            time: now,
            own_delay: own,
            former_delay: Duration::ZERO,
            is_inherited: false,
            loaded_at: now,
        });
        let is_new = now < election.time + state.tick * ONSET_TICKS;
        if is_new {
            election.former_delay =
                election.former_delay.max(excess(state.contacts.health(self.predecessor)));
        }
        let Election { own_delay, former_delay, .. } = *election;
        election.is_inherited |= is_new && is_far_longer(former_delay, own_delay) && own >= former_delay / 2;
        let others =
            || state.membership.voters().filter(|id| *id != state.id()).map(|id| state.contacts.health(id));
        let present = if Rule::ExcuseEndsWithLoad.holds() { waits.longest } else { own };
        if present >= former_delay / 4 && others().any(is_later_than) {
            election.loaded_at = now;
        }
        election.is_inherited &= now < election.loaded_at + state.tick * UNLOADED_TICKS;
        election.is_inherited &= now < election.time + state.tick * EXCUSED_TICKS_MAX;
        // A slow disk need not be the longest wait: it also holds up a state in a database, which may then wait several times as long.
        let is_quicker_in_any_role =
            |other| is_later_than(other) && is_far_longer(waits.in_any_role, excess(other));
        let is_own_fault = || others().any(is_quicker_in_any_role) && Rule::SlowDiskIsNotInherited.holds();
        self.is_excused = election.is_inherited
            && !is_own_fault()
            && !is_far_longer(own, former_delay)
            && Rule::InheritedDelayIsExcused.holds();
        self.is_excused
    }

    /// True while this leader has about the delay that made its predecessor yield, and has had it since its election.
    pub(super) const fn is_excused(&self) -> bool {
        self.is_excused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::health::impairment::tests::member;

    /// True if a leader that has inherited a delay of 50 ms is still excused after a minute, beside this third voter.
    fn stays_excused(third: NodeHealth) -> bool {
        let mut state = RaftState::leader();
        let mut inherited = InheritedDelay { predecessor: 2, ..InheritedDelay::default() };
        let late = member(50, Some(0), 0);
        let waits = || PresentWaits { longest: excess(late), in_any_role: Duration::ZERO };
        inherited.tick(&state, member(0, Some(0), 0), waits());
        for _ in 0..2 * WINDOW_SLOTS {
            state.pass(1);
            state.hear(2, late);
            state.hear(3, third);
            inherited.tick(&state, late, waits());
        }
        inherited.is_excused()
    }

    #[test]
    fn a_wait_that_only_a_distant_voter_lacks_is_no_load() {
        assert!(stays_excused(member(0, Some(0), 0)));
        assert!(!stays_excused(member(0, Some(60), 0)));
    }
}
