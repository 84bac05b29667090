//! Moves the leadership away from an [impaired](crate::group::health::impairment) member, to a voter that is clearly better.
//!
//! So a late member delays only its own calls. And a broken link between two members costs no call: neither of them leads, and
//! both reach the leaders.
//!
//! - The leader first sends its pending entries, unless they have waited for an election timeout. If it cannot even send the transfer, an
//!   election [replaces it](super::trickle).
//! - A restarted member has few samples. For its first 32 s, it attracts no leadership from a member with twice its uptime, unless that
//!   leader is suspect, or its entries have waited for an election timeout.
//! - During a snapshot transfer, both ends ignore network delay, unless a link is silent. The sender yields only to another delay that lasts
//!   30 s, or if its entries wait. The receiver's unapplied entries are ignored until 5 s after it has caught up.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backoff::Backoff;
use super::inherited::InheritedDelay;
use crate::group::delay::WINDOW_SLOTS;
use crate::group::health::impairment::{has_more_faults, is_slower, least_impaired};
use crate::group::health::tracker::NodeHealthTracker;
use crate::group::leadership::wish::{Cause, Wish};
use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::NodeHealth;

/// A leader yields when another voter has been better for this many ticks. That is longer than an election timeout, which is the
/// most by which two members differ in noticing that a third one has died.
const WAIT_TICKS: u32 = 15;

/// The next leader would begin a snapshot again, and sending one may be what makes this leader late. So it then waits until a
/// single stall would be forgotten, unless it is stuck.
const SNAPSHOT_WAIT_TICKS: u32 = WINDOW_SLOTS as u32 + WAIT_TICKS;

/// The backoff resets after this many ticks without a transfer. That is twice the longest wait.
const CALM_TICKS: u32 = 64 * WAIT_TICKS;

/// The waits count time and not ticks, because a member that is often paused has few ticks.
#[derive(Default)]
pub(super) struct Impaired {
    /// Since when each voter has been better than this leader.
    better_since: BTreeMap<u64, Duration>,
    /// True from a transfer until the leadership has left, or no voter is better.
    has_tried: bool,
    inherited: InheritedDelay,
    backoff: Backoff,
}

impl Impaired {
    pub(super) fn tick(
        &mut self,
        state: &RaftState,
        own: NodeHealth,
        tracker: &NodeHealthTracker,
        sends_snapshot: bool,
    ) -> Option<Wish> {
        let now = state.now.elapsed;
        let is_excused = self.inherited.tick(state, own, tracker.present_waits());
        if !state.is_leader() || !Rule::ImpairedLeaderYields.holds() {
            if std::mem::take(&mut self.has_tried) {
                self.backoff.note_transfer(now);
            }
            self.better_since.clear();
            return None;
        }
        let is_stuck = state.indexes_ago(ELECTION_TICKS).last > state.raft.raft.raft_log.committed;
        // A leader whose entries wait has nothing to lose, so it also tries a new member.
        self.track_better_voters(state, own, tracker, |id| {
            !is_excused && (is_stuck || !tracker.is_too_new(state, id))
        });
        self.backoff.reset_after(state.tick * CALM_TICKS, now);

        // A normal transfer first sends all entries to its target. That takes too long if they wait, or if it has failed before.
        let must_force = (is_stuck || self.has_tried) && Rule::StuckLeaderForcesTransfer.holds();
        let is_due = |id: u64, since: Duration| {
            let wait_ticks = WAIT_TICKS * self.backoff.factor();
            let has_fault = has_more_faults(own, state.contacts.health(id));
            let keeps_snapshot = sends_snapshot && !has_fault && !is_stuck;
            let wait_ticks = if keeps_snapshot { wait_ticks.max(SNAPSHOT_WAIT_TICKS) } else { wait_ticks };
            now >= since + state.tick * wait_ticks && could_take_over(state, id)
        };
        let due = self.better_since.iter().filter(|(id, since)| is_due(**id, **since)).map(|(id, _)| *id);
        if must_force {
            // Only the voter with the longest log can win without the leader's vote.
            due.max_by_key(|id| state.matched(*id)).map(|id| Cause::Stuck.to(id))
        } else {
            least_impaired(state, due).map(|id| Cause::Impairment.to(id))
        }
    }

    fn track_better_voters(
        &mut self,
        state: &RaftState,
        own: NodeHealth,
        tracker: &NodeHealthTracker,
        counts_delay: impl Fn(u64) -> bool,
    ) {
        let is_better = |id: &u64| {
            let other = state.contacts.health(*id);
            // The last report of a silent voter is from before its silence, which counts as a fault at all other members. Its delay
            // still counts, because a leader behind a narrow downlink seldom hears any voter.
            let is_heard = state.contacts.was_heard_within(*id, ELECTION_TICKS);
            // The other end of a broken link may not have noticed that yet.
            let has_fewer_faults = has_more_faults(own, other) && !tracker.has_broken_link(state, *id);
            is_heard && has_fewer_faults || is_slower(own, other) && counts_delay(*id)
        };
        let since = |id| (id, self.better_since.get(&id).copied().unwrap_or(state.now.elapsed));
        self.better_since = state.membership.voters().filter(is_better).map(since).collect();
        self.has_tried &= !self.better_since.is_empty();
    }

    /// True while this leader has a delay that would follow the leadership to any other voter.
    pub(super) const fn carries_its_load(&self) -> bool {
        self.inherited.is_excused()
    }

    pub(super) fn note_granted(&mut self, state: &RaftState) {
        self.has_tried = true;
        for since in self.better_since.values_mut() {
            *since = state.now.elapsed;
        }
    }
}

/// Like [`can_lead`](super::successors::can_lead), without the tests of time: to a late leader all voters seem late. The delay of a
/// voter says whether its state machine keeps up.
fn could_take_over(state: &RaftState, id: u64) -> bool {
    let health = state.contacts.health(id);
    let is_leaving = state.membership.members.get(&id).is_none_or(|member| member.is_leaving);
    let is_unfit = health.is_behind || health.is_disk_broken || health.is_stopping || is_leaving;
    !is_unfit && state.contacts.runs(id) && state.matched(id) >= state.indexes_ago(ELECTION_TICKS).committed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::delay::DelayMeter;
    use crate::group::health::impairment::tests::impairment;
    use crate::wire::health::Impairment;

    fn tracker(state: &RaftState) -> NodeHealthTracker {
        NodeHealthTracker::new(state.tick, DelayMeter::shared(state.tick), false, 0)
    }

    fn leader_with_all_committed() -> RaftState {
        let mut state = RaftState::leader();
        let log = &mut state.raft.raft.raft_log;
        log.committed = log.last_index();
        state
    }

    /// The ticks and the wishes of a leader with the first impairment, whose transfers all fail.
    fn wishes(
        mut state: RaftState,
        impairments: [Option<Impairment>; 3],
        sends_snapshot: bool,
    ) -> Vec<(u32, Wish)> {
        let [own, second, third] =
            impairments.map(|impairment| NodeHealth { impairment, ..NodeHealth::good() });
        let mut impaired = Impaired::default();
        let wish_at = |tick| {
            state.pass(1);
            state.hear(2, second);
            state.hear(3, third);
            let wish = impaired.tick(&state, own, &tracker(&state), sends_snapshot)?;
            impaired.note_granted(&state);
            Some((tick, wish))
        };
        (0..400).filter_map(wish_at).collect()
    }

    fn transfer(impairments: [Option<Impairment>; 3]) -> Option<(u32, Wish)> {
        wishes(leader_with_all_committed(), impairments, false).first().copied()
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
        assert_eq!(transfer([slow, cut_off, impairment(0, 190)]), None);
        assert_eq!(transfer([impairment(0, 40), healthy, healthy]), None);
        assert_eq!(
            transfer([cut_off, None, None]),
            None,
            "a voter that has not reported may be just as impaired"
        );
    }

    #[test]
    fn a_voter_that_returns_from_a_pause_is_not_better_by_its_last_report() {
        let mut state = leader_with_all_committed();
        let health =
            |unreachable| NodeHealth { impairment: impairment(unreachable, 10), ..NodeHealth::good() };
        let mut impaired = Impaired::default();
        for tick in 0..50 {
            state.pass(1);
            state.hear(2, health(1));
            if !(1..40).contains(&tick) {
                state.hear(3, health(0));
            }
            assert_eq!(impaired.tick(&state, health(1), &tracker(&state), false), None, "at tick {tick}");
        }
    }

    #[test]
    fn a_transfer_is_forced_if_entries_wait_or_a_normal_one_has_failed() {
        let impairments = [impairment(1, 10), impairment(1, 10), impairment(0, 10)];
        assert_eq!(wishes(RaftState::leader(), impairments, false)[0], (WAIT_TICKS, Cause::Stuck.to(3)));
        let second = wishes(leader_with_all_committed(), impairments, false)[1];
        assert_eq!(second, (2 * WAIT_TICKS, Cause::Stuck.to(3)));
    }

    #[test]
    fn a_leader_that_sends_a_snapshot_yields_only_for_a_lasting_delay() {
        let impairments = [impairment(0, 400), impairment(0, 400), impairment(0, 10)];
        let first = wishes(leader_with_all_committed(), impairments, true)[0];
        assert_eq!(first, (SNAPSHOT_WAIT_TICKS, Cause::Impairment.to(3)));
    }
}
