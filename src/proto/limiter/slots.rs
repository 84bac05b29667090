//! Limits how many connections, requests or snapshots there are at the same time.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Why a snapshot may not begin now.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NoSlot {
    /// A snapshot to or from this peer is already in progress.
    #[error("a snapshot for this peer is in progress")]
    SamePeer,
    /// The maximum number of snapshots is already in progress.
    #[error("too many snapshots are in progress")]
    Total,
}

/// A limited number of slots in total, and for each key `K`. `H` identifies a holder within its key.
#[derive(Clone, Debug)]
pub(crate) struct Slots<K, H = ()> {
    total_max: usize,
    key_max: usize,
    /// Oldest first.
    taken: VecDeque<(K, H)>,
}

impl<K: Eq + Hash, H: Eq> Slots<K, H> {
    pub(crate) const fn new(total_max: usize, key_max: usize) -> Self {
        Self { total_max, key_max, taken: VecDeque::new() }
    }

    /// Takes a slot, if there is one. Call [`Slots::leave`] afterwards.
    pub(crate) fn enter(&mut self, key: K, holder: H) -> Result<(), NoSlot> {
        if self.of_key(&key) >= self.key_max {
            return Err(NoSlot::SamePeer);
        }
        if self.taken.len() >= self.total_max {
            return Err(NoSlot::Total);
        }
        self.taken.push_back((key, holder));
        Ok(())
    }

    /// Takes a slot unconditionally. If none is free, evicts and returns the oldest holder: of the key with the most slots if
    /// that has too many, and otherwise of all. So a flood of idle connections evicts itself first, and a member that sends its
    /// request immediately completes the handshake before it can be evicted.
    ///
    /// There are at least `total_min` slots.
    #[must_use = "this connection must be closed"]
    pub(crate) fn displace(&mut self, key: K, holder: H, total_min: usize) -> Option<H> {
        let is_full = self.taken.len() >= self.total_max.max(total_min);
        let displaced = if is_full { self.taken.remove(self.loser()) } else { None };
        self.taken.push_back((key, holder));
        displaced.map(|(_, holder)| holder)
    }

    /// Evicts and returns the oldest holder of this key if the key has all of its slots.
    #[must_use = "this connection must be closed"]
    pub(crate) fn make_room_for(&mut self, key: &K) -> Option<H> {
        let oldest = self.taken.iter().position(|(other, _)| other == key);
        let loser = oldest.filter(|_| self.of_key(key) >= self.key_max)?;
        self.taken.remove(loser).map(|(_, holder)| holder)
    }

    fn loser(&self) -> usize {
        let mut counts = HashMap::<&K, usize>::new();
        for (key, _) in &self.taken {
            *counts.entry(key).or_default() += 1;
        }
        let most = counts.values().copied().max().filter(|most| *most >= self.key_max);
        self.taken.iter().position(|(key, _)| Some(counts[key]) == most).unwrap_or(0)
    }

    /// Frees a slot, if the holder still has it.
    pub(crate) fn leave(&mut self, key: &K, holder: &H) {
        let at = self.taken.iter().position(|(other, of_other)| other == key && of_other == holder);
        at.and_then(|at| self.taken.remove(at));
    }

    fn of_key(&self, key: &K) -> usize {
        self.taken.iter().filter(|(other, _)| other == key).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_limited_per_key_and_in_total() {
        let mut slots = Slots::new(4, 2);
        assert_eq!([(); 3].map(|()| slots.enter(1, ())), [Ok(()), Ok(()), Err(NoSlot::SamePeer)]);
        assert_eq!([(); 2].map(|()| slots.enter(2, ())), [Ok(()), Ok(())]);
        assert_eq!(slots.enter(3, ()), Err(NoSlot::Total));
        slots.leave(&1, &());
        assert_eq!(slots.enter(3, ()), Ok(()));
        assert_eq!(slots.enter(1, ()), Err(NoSlot::Total));
        slots.leave(&3, &());
        assert_eq!(slots.enter(1, ()), Ok(()));
    }

    #[test]
    fn left_slots_leave_no_entries() {
        let mut slots = Slots::new(64, 8);
        for _ in 0..200 {
            assert_eq!(slots.enter(1, ()), Ok(()));
            slots.leave(&1, &());
        }
        slots.leave(&1, &());
        assert!(slots.taken.is_empty());
    }

    #[test]
    fn a_key_over_its_limit_loses_its_oldest_when_no_slot_is_free() {
        let mut slots = Slots::new(256, 32);
        assert_eq!(slots.displace(9, 1000, 0), None);
        for i in 0..255 {
            assert_eq!(slots.displace(1, i, 0), None);
        }
        assert_eq!(slots.displace(1, 255, 0), Some(0));
        slots.leave(&1, &5);
        slots.leave(&1, &5);
        assert_eq!(slots.displace(1, 256, 0), None);
        assert_eq!(slots.displace(1, 257, 0), Some(1));
        assert_eq!(slots.displace(1, 258, 257), None, "more peers bring more slots");
    }

    #[test]
    fn a_flood_does_not_make_a_crowd_of_members_evict_itself() {
        let mut slots = Slots::new(256, 32);
        for i in 0..256 {
            assert_eq!(slots.displace("flood", i, 0), None);
        }
        for i in 0..128 {
            assert_eq!(slots.displace("members", 1000 + i, 0), Some(i));
        }
    }

    #[test]
    fn without_a_free_slot_the_oldest_loses_its_own() {
        let mut slots = Slots::new(256, 32);
        for i in 0..256 {
            assert_eq!(slots.displace(i, i, 0), None);
        }
        assert_eq!(slots.displace(500, 500, 0), Some(0));
        assert_eq!(slots.taken.len(), 256);
        for i in (1..256).chain([500]) {
            slots.leave(&i, &i);
        }
        assert!(slots.taken.is_empty());
    }
}
