//! Compares how well the voters of a group would lead: by the members that they do not reach, by whether their state differs, and by
//! their [delay](crate::group::delay).
//!
//! Each member reports its [`Impairment`] in its heartbeat responses. The leader [yields](crate::group::leadership) by these reports.

use std::cmp::Reverse;
use std::time::Duration;

use crate::group::delay::is_far_longer;
use crate::group::raft_state::RaftState;
use crate::rules::Rule;
use crate::wire::health::{Delay, Impairment, NodeHealth};

/// True if both members report their impairment, and the first one has more faults. A broken link counts before a different
/// state, because it fails calls.
pub(crate) fn has_more_faults(one: NodeHealth, other: NodeHealth) -> bool {
    let faults = |it: Impairment| (it.unreachable, it.is_different);
    one.impairment.zip(other.impairment).is_some_and(|(one, other)| faults(one) > faults(other))
}

/// The delays by which two members are compared. A distance is no fault, so a member with a higher priority counts as no more
/// distant than the other one. The other's distance still counts, because a long link hides jitter that a short one shows.
/// Returns `None` until both have measured their delays.
fn delays(one: NodeHealth, other: NodeHealth) -> Option<[Delay; 2]> {
    let mut delays = [one.impairment?.delay, other.impairment?.delay];
    if one.leader_priority > other.leader_priority && Rule::PriorityOutranksDistance.holds() {
        delays[0].distance = delays[0].distance.min(delays[1].distance);
    }
    delays.iter().all(|delay| delay.distance.is_some()).then_some(delays)
}

/// True if the first member has a far longer delay, and no fewer faults.
pub(crate) fn is_slower(one: NodeHealth, other: NodeHealth) -> bool {
    is_slower_if(one, other, is_far_longer)
}

fn is_worse_if(one: NodeHealth, other: NodeHealth, is_longer: impl Fn(Duration, Duration) -> bool) -> bool {
    has_more_faults(one, other) || is_slower_if(one, other, is_longer)
}

fn is_slower_if(one: NodeHealth, other: NodeHealth, is_longer: impl Fn(Duration, Duration) -> bool) -> bool {
    delays(one, other).is_some_and(|[delay, other]| is_longer(delay.total(), other.total()))
        && !has_more_faults(other, one)
}

/// True from four fifths of the delay at which a leader yields.
fn is_nearly_far_longer(delay: Duration, other: Duration) -> bool {
    is_far_longer(delay * 5 / 4, other)
}

/// True if the first member is the slower one, and its distance alone is nearly enough to yield. The waits that both have may hide
/// that for a while, but they come and go with the load.
fn is_far_more_distant(one: NodeHealth, other: NodeHealth) -> bool {
    let distances = delays(one, other).and_then(|[delay, other]| delay.distance.zip(other.distance));
    distances.is_some_and(|(distance, other)| is_nearly_far_longer(distance, other))
        && is_slower_if(one, other, |delay, other| delay > other)
}

/// True if the leadership should not return to this preferred voter. The limit for that is lower than the one at which a leader
/// yields, so the leadership does not flap near it. Nor does it return to a voter that would yield it to a third one.
pub(crate) fn bars_return(state: &RaftState, own: NodeHealth, id: u64) -> bool {
    let preferred = state.contacts.health(id);
    let would_yield = state.membership.voters().any(|third| {
        let health = state.contacts.health(third);
        (is_slower(preferred, health) || is_far_more_distant(preferred, health)) && state.stays(third, health)
    });
    let would_yield_back =
        is_worse_if(preferred, own, is_nearly_far_longer) || is_far_more_distant(preferred, own);
    (would_yield || would_yield_back) && Rule::ImpairedMemberStaysFollower.holds()
}

/// The first of these members than which no later one is clearly better. The members with a higher priority come first.
pub(crate) fn least_impaired(state: &RaftState, members: impl Iterator<Item = u64>) -> Option<u64> {
    let mut members = Vec::from_iter(members);
    members.sort_by_key(|id| Reverse(state.contacts.health(*id).leader_priority));
    members.into_iter().reduce(|best, id| if is_more_impaired(state, best, id) { id } else { best })
}

/// True if the member `other` would clearly lead better than the member `id`.
pub(crate) fn is_more_impaired(state: &RaftState, id: u64, other: u64) -> bool {
    is_worse_if(state.contacts.health(id), state.contacts.health(other), is_far_longer)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn is_worse(one: NodeHealth, other: NodeHealth) -> bool {
        is_worse_if(one, other, is_far_longer)
    }

    pub(in crate::group) const fn impairment(unreachable: u8, excess_ms: u64) -> Option<Impairment> {
        let delay = Delay { excess: Duration::from_millis(excess_ms), distance: Some(Duration::ZERO) };
        Some(Impairment { unreachable, is_different: false, delay })
    }

    pub(in crate::group) fn member(
        excess_ms: u64,
        distance_ms: Option<u64>,
        leader_priority: u8,
    ) -> NodeHealth {
        let delay = Delay {
            excess: Duration::from_millis(excess_ms),
            distance: distance_ms.map(Duration::from_millis),
        };
        NodeHealth {
            impairment: Some(Impairment { delay, ..Impairment::default() }),
            leader_priority,
            ..NodeHealth::good()
        }
    }

    #[test]
    fn the_leadership_does_not_return_to_a_member_near_the_limit() {
        let mut state = RaftState::leader();
        let own = member(10, Some(0), 0);
        state.hear(2, member(40, Some(0), 0));
        state.hear(3, member(30, Some(0), 0));
        assert!(!is_worse(state.contacts.health(2), own));
        assert_eq!([2, 3].map(|id| bars_return(&state, own, id)), [true, false]);
    }

    #[test]
    fn the_leadership_does_not_return_to_a_member_that_would_pass_it_on() {
        let mut state = RaftState::leader();
        let own = member(340, Some(0), 0);
        state.hear(2, member(500, Some(0), 1));
        assert!(!bars_return(&state, own, 2));
        state.hear(3, member(200, Some(0), 0));
        assert!(bars_return(&state, own, 2));
    }

    #[test]
    fn common_waits_bring_no_leadership_back_to_a_distant_member() {
        let mut state = RaftState::leader();
        state.hear(2, member(30, Some(40), 0));
        assert!(bars_return(&state, member(40, Some(0), 0), 2));
        assert!(!bars_return(&state, member(100, Some(0), 0), 2));
    }

    #[test]
    fn a_distance_counts_only_if_both_have_measured_and_no_priority_outranks_it() {
        let near = member(0, Some(10), 0);
        assert!(is_worse(member(0, Some(150), 0), near));
        assert!(!is_worse(member(0, Some(150), 1), near));
        assert!(is_worse(member(50, Some(150), 1), near));
        assert!(!is_worse(member(700, Some(150), 0), member(0, None, 0)));
    }

    #[test]
    fn a_higher_priority_makes_no_member_look_worse() {
        for priority in [0, 1] {
            assert!(!is_worse(member(50, Some(0), priority), member(0, Some(60), 0)));
        }
    }
}
