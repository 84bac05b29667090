//! Returns the leadership to a voter that is preferred to the leader, once that voter has kept up for a while.
//!
//! A higher [priority](crate::Config::leader_priority) counts first. Among the replicas of a shard with the same priority, the
//! order in the table decides.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::backoff::Backoff;
use super::successors::can_lead;
use crate::group::health::impairment::bars_return;
use crate::group::leadership::wish::{Cause, Wish};
use crate::group::membership::placement::Target;
use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::NodeHealth;

/// How many ticks a preferred voter must keep up before it gets the leadership. A member in a crash loop keeps up for a moment
/// after each start, and each of its crashes would then cost an election. The wait itself costs nothing, because the leader serves
/// well.
const KEEP_UP_TICKS: u32 = 10 * ELECTION_TICKS as u32;

/// The backoff resets after this many waits without a transfer. Until then the leadership may come back, as from a member that is
/// slow only when it leads.
const CALM_WAITS: u32 = 4;

#[derive(Default)]
pub(super) struct Failback {
    /// At the leader, for how many ticks each voter that is preferred to this one has kept up, minus the ticks that it lagged.
    kept_up: BTreeMap<u64, u32>,
    backoff: Backoff,
}

impl Failback {
    /// Wishes for the most preferred voter that can lead, once that has kept up long enough.
    pub(super) fn tick(
        &mut self,
        state: &RaftState,
        own: NodeHealth,
        target: Option<&Target>,
    ) -> Option<Wish> {
        let preferred = if state.is_leader() { preferred(state, own, target) } else { Vec::new() };
        self.count_kept_up(state, &preferred);
        let best = preferred.into_iter().find(|id| can_lead(state, *id))?;
        self.backoff.reset_after(state.tick * self.wait_ticks() * CALM_WAITS, state.now.elapsed);
        let has_kept_up = self.kept_up.get(&best) >= Some(&self.wait_ticks());
        (has_kept_up || !Rule::PreferredReplicaWaits.holds()).then_some(Cause::Preference.to(best))
    }

    fn count_kept_up(&mut self, state: &RaftState, preferred: &[u64]) {
        let runs = |id: &u64| state.contacts.responds(*id) && !state.contacts.health(*id).is_stopping;
        let mut kept_up = BTreeMap::new();
        for id in preferred.iter().copied().filter(runs) {
            let ticks = self.kept_up.get(&id).copied().unwrap_or(0);
            // Under load each voter lags now and then, so a lag takes only one tick back and does not reset the count.
            kept_up.insert(
                id,
                if can_lead(state, id) { ticks.saturating_add(1) } else { ticks.saturating_sub(1) },
            );
        }
        self.kept_up = kept_up;
    }

    pub(super) fn note_granted(&mut self, state: &RaftState) {
        self.kept_up.clear();
        self.backoff.note_transfer(state.now.elapsed);
    }

    const fn wait_ticks(&self) -> u32 {
        KEEP_UP_TICKS * self.backoff.factor()
    }
}

/// The members that are preferred to this leader and not impaired, the most preferred first.
fn preferred(state: &RaftState, own: NodeHealth, target: Option<&Target>) -> Vec<u64> {
    let health = |id| if id == state.id() { own } else { state.contacts.health(id) };
    // The sort is stable, so a member of the leader's priority is preferred only if it stands before the leader here.
    let mut order = match target {
        Some(target) => Vec::from_iter(target.ids().chain([state.id()])),
        None => Vec::from_iter([state.id()].into_iter().chain(state.membership.voters())),
    };
    if Rule::LeadershipFollowsPriority.holds() {
        order.sort_by_key(|id| Reverse(health(*id).leader_priority));
    }
    // Without shards, only the connections of a voter show that it has a broken link.
    let is_cut_off = |id| target.is_none() && health(id).is_isolated && !own.is_isolated;
    let ahead = order.into_iter().take_while(|id| *id != state.id());
    ahead.filter(|id| !bars_return(state, own, *id) && !is_cut_off(*id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::health::impairment::tests::impairment;
    use crate::group::membership::placement::TargetReplica;

    fn with_priority(leader_priority: u8) -> NodeHealth {
        NodeHealth { leader_priority, impairment: impairment(0, 10), ..NodeHealth::good() }
    }

    /// The ticks and the targets of the transfers that member 1 asks for in 80 election timeouts, while it stays the leader.
    fn transfers([own, second, third]: [NodeHealth; 3], target: Option<&Target>) -> Vec<(u64, u64)> {
        let mut state = RaftState::leader();
        let mut failback = Failback::default();
        let mut transfers = Vec::new();
        while state.ticks < 8 * u64::from(KEEP_UP_TICKS) {
            state.pass(1);
            state.hear(2, second);
            state.hear(3, third);
            if let Some(Wish { to: Some(id), .. }) = failback.tick(&state, own, target) {
                failback.note_granted(&state);
                transfers.push((state.ticks, id));
            }
        }
        transfers
    }

    #[test]
    fn the_highest_priority_gets_the_leadership_after_a_wait_that_doubles() {
        assert_eq!(transfers([0, 1, 2].map(with_priority), None), [(100, 3), (300, 3), (700, 3)]);
        assert_eq!(transfers([1, 1, 0].map(with_priority), None), []);
    }

    #[test]
    fn a_voter_that_is_unfit_gets_no_leadership_by_its_priority() {
        let high = with_priority(2);
        for unfit in [
            NodeHealth { impairment: impairment(0, 60), ..high },
            NodeHealth { impairment: impairment(1, 10), ..high },
            NodeHealth { is_isolated: true, ..high },
            NodeHealth { is_stopping: true, ..high },
            NodeHealth { is_disk_broken: true, ..high },
            NodeHealth { is_behind: true, ..high },
        ] {
            assert_eq!(
                transfers([with_priority(0), with_priority(1), unfit], None)[0],
                (100, 2),
                "{unfit:?}"
            );
        }
    }

    #[test]
    fn the_table_decides_only_among_equal_priorities() {
        let replicas = [3, 2, 1].map(|id| TargetReplica { id, home: id, url: String::new() }).to_vec();
        let target = Target { replicas, lost: Vec::new(), next_id: 4 };
        let first = |priorities: [u8; 3]| {
            transfers(priorities.map(with_priority), Some(&target)).first().map(|(_, id)| *id)
        };
        assert_eq!([[0, 0, 0], [1, 1, 0], [1, 0, 0]].map(first), [Some(3), Some(2), None]);
    }
}
