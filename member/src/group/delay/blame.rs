//! Names the members whose usual delay is far longer than that of the others, and what they wait for.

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
    measured: &[(u64, Waits)],
    reported: impl Iterator<Item = (u64, Duration)>,
    is_too_new: impl Fn(u64, u64) -> bool,
) -> Vec<(u64, Option<Part>)> {
    let delays = Vec::from_iter(measured.iter().map(|(id, waits)| (*id, waits.longest())).chain(reported));
    let is_slow = |(id, delay): &&(u64, Duration)| {
        let others = delays.iter().filter(|(other, _)| other != id && !is_too_new(*other, *id));
        let others = others.map(|(_, delay)| *delay);
        // A member is named only well after it would have yielded.
        *delay > 2 * MARGIN && median(others).is_some_and(|others| is_far_longer(*delay, others))
    };
    delays.iter().filter(is_slow).map(|(id, _)| (*id, late_part(*id, measured))).collect()
}

/// The first kind of wait that explains at least half of what this member waits longer than the others, or that is long by itself.
fn late_part(member: u64, measured: &[(u64, Waits)]) -> Option<Part> {
    let (_, own) = measured.iter().find(|(id, _)| *id == member)?;
    let mut excesses = in_order_of_cause(*own);
    for (at, (_, micros)) in excesses.iter_mut().enumerate() {
        let others = measured.iter().filter(|(id, _)| *id != member);
        *micros =
            micros.saturating_sub(median(others.map(|(_, it)| in_order_of_cause(*it)[at].1)).unwrap_or(0));
    }
    let longest = excesses.iter().map(|(_, micros)| *micros).max()?;
    excesses.into_iter().find(|(_, micros)| *micros >= CAUSE_MICROS.min(longest / 2)).map(|(part, _)| part)
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Waits = Waits { pauses: 0, syncs: 30_000, turns: 0, applies: 0, echoes: 0 };

    fn blame(first: Waits) -> Vec<(u64, Option<Part>)> {
        slow_members(&[(1, first), (2, USUAL), (3, USUAL)], [].into_iter(), |_, _| false)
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
    fn a_member_of_an_earlier_release_is_named_without_a_part() {
        let reported = [(3, Duration::from_millis(400))];
        assert_eq!(slow_members(&[(1, USUAL), (2, USUAL)], reported.into_iter(), |_, _| false), [(3, None)]);
    }
}
