//! Names the members whose usual delay is far longer than the high delay of the others, and what they wait for.
//!
//! A member that has few writes, or has started of late, has few samples. Its usual delay is then short although it is no quicker
//! than the others. So the comparison is with its high delay, which needs fewer samples.

use super::comparison::{is_worth_naming, median};
use crate::wire::ping::{PingResponse, Waits};

/// A wait that exceeds the others' by this is a cause, even if it has made a later wait far longer, as a pause does with a queue.
const CAUSE_MICROS: u32 = 200_000;

/// What a slow member waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Part {
    Network,
    Disk,
    Cpu,
    StateMachine,
}

/// Each kind of wait lengthens the later ones: a pause delays everything, and a raft thread may wait for the disk.
const fn in_order_of_cause(waits: Waits) -> [(Part, u32); 5] {
    [
        (Part::Cpu, waits.pauses),
        (Part::Disk, waits.syncs),
        (Part::Cpu, waits.turns),
        (Part::StateMachine, waits.applies),
        (Part::Network, waits.pings),
    ]
}

/// `members` has the id and the last response of each member, including this one.
pub(super) fn slow_members(
    members: &[(u64, &PingResponse)],
    is_too_new: impl Fn(u64, u64) -> bool,
) -> Vec<(u64, Part)> {
    let mut slow = Vec::new();
    for &(id, own) in members {
        let others = members.iter().filter(|(other, _)| *other != id);
        let compared = others.clone().filter(|(other, _)| !is_too_new(*other, id));
        let delay = median(compared.map(|(_, it)| it.usual.longest().max(it.high())));
        if delay.is_some_and(|delay| is_worth_naming(own.usual.longest(), delay)) {
            slow.push((id, late_part(own.usual, others.map(|(_, it)| it.usual))));
        }
    }
    slow
}

/// The first kind of wait that explains at least half of what a member waits longer than the others, or that is long by itself.
fn late_part(own: Waits, others: impl Iterator<Item = Waits> + Clone) -> Part {
    let mut excesses = in_order_of_cause(own);
    for (at, (_, micros)) in excesses.iter_mut().enumerate() {
        *micros =
            micros.saturating_sub(median(others.clone().map(|it| in_order_of_cause(it)[at].1)).unwrap_or(0));
    }
    let longest = excesses.iter().map(|(_, micros)| *micros).fold(0, u32::max);
    let cause = excesses.into_iter().find(|(_, micros)| *micros >= CAUSE_MICROS.min(longest / 2));
    cause.expect("the longest wait is long enough").0
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Waits = Waits { pauses: 0, syncs: 30_000, turns: 0, applies: 0, pings: 0 };

    fn response(usual: Waits, high_micros: u32) -> PingResponse {
        PingResponse { usual, high_micros, ..PingResponse::default() }
    }

    fn blame(first: Waits) -> Vec<(u64, Part)> {
        let other = response(USUAL, 0);
        slow_members(&[(1, &response(first, 0)), (2, &other), (3, &other)], |_, _| false)
    }

    #[test]
    fn the_first_cause_beyond_the_waits_of_the_others_is_named() {
        let long = 400_000;
        for (waits, part) in [
            (Waits { pings: 90_000, syncs: 50_000, ..USUAL }, Part::Network),
            (Waits { syncs: long, turns: long * 3 / 2, applies: long, ..USUAL }, Part::Disk),
            (Waits { pauses: long, syncs: long, turns: long, applies: long, pings: long }, Part::Cpu),
            (Waits { pauses: long, applies: 10 * long, ..USUAL }, Part::Cpu),
            (Waits { applies: long, ..USUAL }, Part::StateMachine),
        ] {
            assert_eq!(blame(waits), [(1, part)]);
        }
    }

    #[test]
    fn a_member_that_is_only_somewhat_slower_is_not_named() {
        assert_eq!(blame(Waits { syncs: 80_000, ..USUAL }), []);
    }

    #[test]
    fn a_member_is_not_named_for_waits_that_the_others_have_less_often() {
        let busy = response(Waits { applies: 100_000, ..USUAL }, 100_000);
        let quiet = response(USUAL, 100_000);
        assert_eq!(slow_members(&[(1, &busy), (2, &quiet), (3, &quiet)], |_, _| false), []);
    }
}
