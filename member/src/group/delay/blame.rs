//! Names the members whose usual delay is far longer than the high delay of the others, and what they wait for.
//!
//! A member that has few writes, or has started of late, has few samples. Its usual delay is then short although it is no quicker
//! than the others. So the comparison is with its high delay, which needs fewer samples.

use std::time::Duration;

use super::comparison::{MARGIN, is_far_longer};
use crate::wire::echo::Waits;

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

/// The percentiles that a member has measured.
#[derive(Clone, Copy)]
pub(super) struct MemberWaits {
    pub(super) id: u64,
    pub(super) usual: Waits,
    /// The high percentile of its longest kind of wait.
    pub(super) high: Duration,
}

/// Each kind of wait lengthens the later ones: a pause delays everything, and a raft thread may wait for the disk.
const fn in_order_of_cause(waits: Waits) -> [(Part, u32); 5] {
    [
        (Part::Cpu, waits.pauses),
        (Part::Disk, waits.syncs),
        (Part::Cpu, waits.turns),
        (Part::StateMachine, waits.applies),
        (Part::Network, waits.echoes),
    ]
}

/// The lower one of two middle values.
pub(super) fn median<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    let middle = values.len().saturating_sub(1) / 2;
    values.into_iter().nth(middle)
}

/// Of the `reported` members only the delay is known, and so no part.
pub(super) fn slow_members(
    measured: &[MemberWaits],
    reported: impl Iterator<Item = (u64, Duration)>,
    is_too_new: impl Fn(u64, u64) -> bool,
) -> Vec<(u64, Option<Part>)> {
    let delays = measured.iter().map(|it| (it.id, it.usual.longest(), it.high));
    let delays = Vec::from_iter(delays.chain(reported.map(|(id, delay)| (id, delay, delay))));
    let is_slow = |(id, usual, _): &&(u64, Duration, Duration)| {
        let others = delays.iter().filter(|(other, ..)| other != id && !is_too_new(*other, *id));
        let others = others.map(|(_, usual, high)| *usual.max(high));
        // A member is named only well after it would have yielded.
        *usual > 2 * MARGIN && median(others).is_some_and(|others| is_far_longer(*usual, others))
    };
    delays.iter().filter(is_slow).map(|(id, ..)| (*id, late_part(*id, measured))).collect()
}

/// The first kind of wait that explains at least half of what this member waits longer than the others, or that is long by itself.
fn late_part(member: u64, measured: &[MemberWaits]) -> Option<Part> {
    let own = measured.iter().find(|it| it.id == member)?;
    let mut excesses = in_order_of_cause(own.usual);
    for (at, (_, micros)) in excesses.iter_mut().enumerate() {
        let others = measured.iter().filter(|it| it.id != member);
        *micros =
            micros.saturating_sub(median(others.map(|it| in_order_of_cause(it.usual)[at].1)).unwrap_or(0));
    }
    let longest = excesses.iter().map(|(_, micros)| *micros).max()?;
    excesses.into_iter().find(|(_, micros)| *micros >= CAUSE_MICROS.min(longest / 2)).map(|(part, _)| part)
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Waits = Waits { pauses: 0, syncs: 30_000, turns: 0, applies: 0, echoes: 0 };

    fn steady((id, usual): (u64, Waits)) -> MemberWaits {
        MemberWaits { id, usual, high: usual.longest() }
    }

    fn blame(first: Waits) -> Vec<(u64, Option<Part>)> {
        slow_members(&[(1, first), (2, USUAL), (3, USUAL)].map(steady), [].into_iter(), |_, _| false)
    }

    #[test]
    fn the_first_cause_beyond_the_waits_of_the_others_is_named() {
        let long = 400_000;
        for (waits, part) in [
            (Waits { echoes: 90_000, syncs: 50_000, ..USUAL }, Part::Network),
            (Waits { syncs: long, turns: long * 3 / 2, applies: long, ..USUAL }, Part::Disk),
            (Waits { pauses: long, syncs: long, turns: long, applies: long, echoes: long }, Part::Cpu),
            (Waits { pauses: long, applies: 10 * long, ..USUAL }, Part::Cpu),
            (Waits { applies: long, ..USUAL }, Part::StateMachine),
        ] {
            assert_eq!(blame(waits), [(1, Some(part))]);
        }
    }

    #[test]
    fn a_member_that_is_only_somewhat_slower_is_not_named() {
        assert_eq!(blame(Waits { syncs: 80_000, ..USUAL }), []);
    }

    #[test]
    fn a_member_is_not_named_for_waits_that_the_others_have_less_often() {
        let busy = steady((1, Waits { applies: 100_000, ..USUAL }));
        let quiet = |id| MemberWaits { id, usual: USUAL, high: busy.high };
        assert_eq!(slow_members(&[busy, quiet(2), quiet(3)], [].into_iter(), |_, _| false), []);
    }

    #[test]
    fn a_member_of_an_earlier_release_is_named_without_a_part() {
        let reported = [(3, Duration::from_millis(400))];
        assert_eq!(
            slow_members(&[(1, USUAL), (2, USUAL)].map(steady), reported.into_iter(), |_, _| false),
            [(3, None)]
        );
    }
}
