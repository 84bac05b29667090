//! A stalled leader accepts no writes, or lets no member catch up, although another voter could.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backoff::Backoff;
use super::successors::can_lead;
use crate::group::health::impairment::least_impaired;
use crate::group::health::state_watch::HANG_TIME;
use crate::group::leadership::wish::{Cause, Wish};
use crate::group::raft_state::RaftState;
use crate::group::warnings::Warning;
use crate::rules::Rule;
use crate::wire::health::NodeHealth;

/// Another voter must have been ahead for this time. A burst stalls all members at about the same time, so with a shorter wait the
/// first one to recover would get the leadership, although it is no faster.
const WAIT: Duration = Duration::from_secs(1);

/// The backoff resets when this member has not stalled for this time. That is longer than the longest wait, of 32 s.
const CALM_TIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Stall {
    /// For how many ticks in a row each voter has kept up while this leader has not. A transfer clears the counts.
    ahead_ticks: BTreeMap<u64, usize>,
    backoff: Backoff,
    /// True if a snapshot or a disk read hung at the last tick.
    hangs: bool,
    /// The transfers since the start that a hang has caused. Each one doubles [`HANG_TIME`], because a large state may take long
    /// before its first byte, at every member.
    hang_transfers: u32,
}

impl Stall {
    /// `hang_ticks` is how long a follower has waited for a snapshot or for old entries.
    pub(super) fn tick(&mut self, state: &RaftState, own: NodeHealth, hang_ticks: u64) -> Option<Wish> {
        self.hangs = hang_ticks >> self.hang_transfers.min(u64::BITS - 1) >= state.ticks_in(HANG_TIME) as u64;
        let is_stalled = self.hangs || own.is_behind;
        if is_stalled {
            self.backoff.note_trouble(state.now.elapsed);
        }
        self.backoff.reset_after(CALM_TIME, state.now.elapsed);

        let may_transfer = is_stalled && state.is_leader() && Rule::StalledLeaderTransfers.holds();
        let ahead = state.membership.voters().filter(|id| may_transfer && can_lead(state, *id));
        self.ahead_ticks = ahead.map(|id| (id, self.ahead_ticks.get(&id).unwrap_or(&0) + 1)).collect();

        let wait = state.ticks_in(WAIT) * self.backoff.factor() as usize;
        let due = self.ahead_ticks.iter().filter(|(_, ticks)| **ticks >= wait);
        least_impaired(state, due.map(|(id, _)| *id)).map(|id| Cause::Stall.to(id))
    }

    pub(super) fn note_granted(&mut self, state: &RaftState, to: u64) {
        let cause = if self.hangs {
            "a follower needs a snapshot or old entries, and this member fails to provide them"
        } else if state.limits.disk.is_some() {
            "the disk hangs, is too slow or is nearly full"
        } else {
            "the state machine hangs or is too slow"
        };
        let url = state.membership.url_of(to);
        state.warn(Warning::Stalled, || format!("{cause}: transferring the leadership to {url}"));
        self.ahead_ticks.clear();
        self.backoff.note_transfer(state.now.elapsed);
        self.hang_transfers += u32::from(self.hangs);
    }

    pub(super) fn note_new_leader(&mut self) {
        self.ahead_ticks.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_leader_waits_twice_as_long_before_each_further_transfer() {
        let mut stall = Stall::default();
        let mut state = RaftState::leader();
        let stalled = NodeHealth { is_behind: true, ..NodeHealth::good() };
        state.hear(2, stalled);
        state.hear(3, NodeHealth::good());
        assert!((0..100).all(|_| stall.tick(&state, NodeHealth::good(), 99).is_none()));
        let mut ticks = Vec::new();
        for tick in 1..=70 {
            if stall.tick(&state, stalled, 0) == Some(Cause::Stall.to(3)) {
                stall.note_granted(&state, 3);
                ticks.push(tick);
            }
        }
        assert_eq!(ticks, [10, 30, 70]);
    }
}
