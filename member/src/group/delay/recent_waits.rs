//! High percentiles of one kind of wait, over the last 30 s.
//!
//! Time is divided into slots, and each slot keeps its longest wait. So a percentile counts the time in which writes would have
//! waited, however many samples there were, and stalls count as well as a steady delay.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use crate::limits::ELECTION_TICKS;

/// A slot lasts a tick, and at least this time.
const SLOT_MIN: Duration = Duration::from_millis(100);

pub(in crate::group) const WINDOW_SLOTS: u64 = 300;

/// How many of the longest waits each percentile ignores.
const HIGH_IGNORES: usize = 6;
const USUAL_IGNORES: usize = 15;

/// One stall fills at most this many slots. So a single stall of any length may move leaderships, and names no member as slow.
pub(super) const STALL_SLOTS_MAX: u32 = ELECTION_TICKS as u32;

/// Shorter waits decide nothing, so they are not kept.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// Longer waits count as this one.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Default)]
pub(super) struct Slots {
    pub(super) length: Duration,
}

impl Slots {
    pub(super) fn new(tick: Duration) -> Self {
        Self { length: tick.max(SLOT_MIN) }
    }

    /// The most of one stall that is filed. It lasts an election timeout.
    pub(super) fn stall(self) -> Duration {
        self.length * STALL_SLOTS_MAX
    }

    /// The number of the slot that has this time.
    pub(super) const fn at(self, time: Duration) -> u64 {
        (time.as_nanos() / self.length.as_nanos()) as u64
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Percentiles {
    /// The 98th percentile moves leaderships, which is cheap.
    pub(super) high: Duration,
    /// The 95th percentile names a member as slow, which alerts people and moves replicas.
    pub(super) usual: Duration,
}

#[derive(Default)]
pub(super) struct RecentWaits {
    by_slot: BTreeMap<u64, Duration>,
    /// The longest wait that is not filed yet.
    unfiled: Duration,
    percentiles: Percentiles,
}

impl RecentWaits {
    pub(super) fn note(&mut self, wait: Duration) {
        self.unfiled = self.unfiled.max(wait.min(WAIT_MAX));
    }

    /// Files the noted waits as having ended now, and forgets old ones. A long wait also fills the earlier slots that it has lasted.
    pub(super) fn file(&mut self, slots: Slots, now: Duration) {
        let wait = mem::take(&mut self.unfiled);
        let last = slots.at(now);
        let mut has_changed = false;
        for (back, slot) in (0..STALL_SLOTS_MAX).zip((0..=last).rev()) {
            let waited = wait.saturating_sub(slots.length * back);
            if waited >= WAIT_MIN {
                let longest = self.by_slot.entry(slot).or_default();
                *longest = waited.max(*longest);
                has_changed = true;
            }
        }
        while let Some(first) = self.by_slot.first_entry()
            && first.key() + WINDOW_SLOTS <= last
        {
            first.remove();
            has_changed = true;
        }
        if has_changed {
            let mut waits = Vec::from_iter(self.by_slot.values().copied());
            let high = longest_but(HIGH_IGNORES, &mut waits);
            let mut usual = longest_but(USUAL_IGNORES, &mut waits);
            // Stalls that have recurred stay usual while one of them is left, so a member is also named between them.
            let former = self.percentiles.usual;
            if high >= slots.length * 2 && high >= former / 2 {
                usual = usual.max(former);
            }
            self.percentiles = Percentiles { high, usual };
        }
    }

    pub(super) const fn percentiles(&self) -> Percentiles {
        self.percentiles
    }
}

fn longest_but(ignored: usize, waits: &mut [Duration]) -> Duration {
    waits.len().checked_sub(ignored + 1).map_or(Duration::ZERO, |at| *waits.select_nth_unstable(at).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentiles in milliseconds after this many slots, each with the wait that `wait_ms` gives for it.
    fn percentiles(count: u32, wait_ms: impl Fn(u32) -> u64) -> (u128, u128) {
        let slots = Slots::new(SLOT_MIN);
        let mut waits = RecentWaits::default();
        for slot in 0..count {
            waits.note(Duration::from_millis(wait_ms(slot)));
            waits.note(Duration::from_micros(100));
            waits.file(slots, SLOT_MIN * slot);
        }
        let Percentiles { high, usual } = waits.percentiles();
        (high.as_millis(), usual.as_millis())
    }

    #[test]
    fn a_steady_wait_counts_after_seven_slots_and_is_usual_after_sixteen() {
        assert_eq!([6, 7, 16].map(|count| percentiles(count, |_| 50)), [(0, 0), (50, 0), (50, 50)]);
    }

    #[test]
    fn recurring_stalls_count() {
        assert_eq!(percentiles(300, |slot| if slot % 30 == 29 { 500 } else { 0 }), (500, 400));
    }

    #[test]
    fn rare_stalls_are_usual_from_the_second_one_until_the_last_one_is_forgotten() {
        let stalls = |slot| if [100, 280, 460].contains(&slot) { 3_000 } else { 0 };
        assert_eq!(
            [279, 281, 459, 750, 761].map(|count| percentiles(count, stalls).1),
            [0, 2_300, 2_300, 2_300, 0]
        );
    }

    #[test]
    fn one_long_stall_is_never_usual_and_is_forgotten_after_the_window() {
        let stall = |slot| if slot == 100 { 8_000 } else { 0 };
        assert_eq!([101, 401].map(|count| percentiles(count, stall)), [(7_400, 0), (0, 0)]);
    }
}
