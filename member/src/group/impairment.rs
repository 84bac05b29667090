//! Compares how impaired members are: how slow, how many other members they do not reach, and whether their state differs.
//!
//! Each member reports its [`Impairment`] in its heartbeat responses. The leader [yields](super::leadership) by these reports.

use std::cmp::Reverse;
use std::time::Duration;

use super::problem::Problem;
use super::raft_state::RaftState;
use crate::rules::Rule;
use crate::wire::health::Impairment;

/// A member is slow if its delay is at least this, and at least `SLOW_FACTOR` times that of another member.
const SLOW_DELAY_MIN: Duration = Duration::from_millis(100);
const SLOW_FACTOR: u32 = 4;

fn is_far_longer(delay: Duration, other: Duration) -> bool {
    delay >= SLOW_DELAY_MIN.max(other.saturating_mul(SLOW_FACTOR))
}

impl Impairment {
    /// A broken link counts first, because it fails calls. A different state comes next, and a delay last.
    pub(super) fn is_worse_than(self, other: Self) -> bool {
        let [own_faults, other_faults] = [self, other].map(|it| (it.unreachable, it.is_different));
        own_faults > other_faults || own_faults == other_faults && is_far_longer(self.delay, other.delay)
    }
}

/// The impairment that another member has reported. Release 0.4.0 reports none.
pub(super) fn of(state: &RaftState, id: u64) -> Option<Impairment> {
    state.peers.health(id).impairment
}

/// True if the leadership should not return to this preferred replica. Half the delay at which a leader yields is enough for
/// that, so the leadership does not flap when the delay is near the limit.
pub(super) fn bars_return(state: &RaftState, own: Option<Impairment>, id: u64) -> bool {
    let Some((own, other)) = own.zip(of(state, id)) else { return false };
    Impairment { delay: other.delay * 2, ..other }.is_worse_than(own)
        && Rule::ImpairedMemberStaysFollower.holds()
}

/// The members whose delay is far above the median of the other members.
pub(crate) fn slow_among<Id>(mut delays: Vec<(Id, Duration)>) -> Vec<Id> {
    delays.sort_by_key(|(_, delay)| *delay);
    let Some(&(_, median)) = delays.get(delays.len().saturating_sub(2) / 2) else { return Vec::new() };
    delays.into_iter().filter(|(_, delay)| is_far_longer(*delay, median)).map(|(id, _)| id).collect()
}

/// At the leader, the slow ones of the members that respond.
pub(super) fn slow_members(state: &RaftState, own: Option<Impairment>) -> Vec<Problem> {
    let others = state.peers.others().filter(|id| state.peers.responds(*id));
    let reported = others.map(|id| (id, of(state, id))).chain([(state.id(), own)]);
    let delays = reported.filter_map(|(id, impairment)| Some((id, impairment?.delay)));
    if !state.is_leader() || delays.clone().all(|(_, delay)| delay < SLOW_DELAY_MIN) {
        return Vec::new();
    }
    let slow = slow_among(delays.collect());
    slow.into_iter().map(|id| Problem::SlowMember(state.membership.url_of(id).to_owned())).collect()
}

/// The first of these members than which no later one is clearly better. The members with a higher priority come first.
pub(super) fn least_impaired(state: &RaftState, members: impl Iterator<Item = u64>) -> Option<u64> {
    let mut members = Vec::from_iter(members);
    members.sort_by_key(|id| Reverse(state.peers.health(*id).leader_priority));
    members.into_iter().reduce(|best, id| if is_more_impaired(state, best, id) { id } else { best })
}

/// True if both members report their impairment, and the first one is clearly worse.
pub(super) fn is_more_impaired(state: &RaftState, id: u64, other: u64) -> bool {
    of(state, id).zip(of(state, other)).is_some_and(|(it, other)| it.is_worse_than(other))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::wire::health::NodeHealth;

    pub(in crate::group) const fn impairment(unreachable: u8, delay_ms: u64) -> Option<Impairment> {
        Some(Impairment { unreachable, is_different: false, delay: Duration::from_millis(delay_ms) })
    }

    fn hear(state: &mut RaftState, second: Option<Impairment>, third: Option<Impairment>) {
        state.hear(2, NodeHealth { impairment: second, ..NodeHealth::good() });
        state.hear(3, NodeHealth { impairment: third, ..NodeHealth::good() });
    }

    #[test]
    fn the_leadership_does_not_return_to_a_member_near_the_limit() {
        let mut state = RaftState::leader();
        hear(&mut state, impairment(0, 60), impairment(0, 40));
        assert!(bars_return(&state, impairment(0, 10), 2));
        assert!(!bars_return(&state, impairment(0, 10), 3));
    }

    #[test]
    fn only_a_member_that_is_slower_than_most_others_is_named() {
        let mut state = RaftState::leader();
        hear(&mut state, impairment(0, 400), impairment(0, 10));
        assert_eq!(slow_members(&state, impairment(0, 20)), [Problem::SlowMember("http://m2:1".to_owned())]);
        hear(&mut state, impairment(0, 400), impairment(0, 300));
        assert_eq!(slow_members(&state, impairment(0, 200)), []);
    }
}
