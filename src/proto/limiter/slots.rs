//! Limits how many connections, requests or snapshots there are at the same time.

use std::collections::VecDeque;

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

impl<K: Eq, H: Eq> Slots<K, H> {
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

    /// Takes a slot unconditionally. Returns the evicted holder: the oldest holder of this key if the key has
    /// too many, otherwise the oldest of all. So a flood of idle connections evicts itself first, and a
    /// member that sends its request immediately completes the handshake before it can be evicted.
    #[must_use = "this connection must be closed"]
    pub(crate) fn displace(&mut self, key: K, holder: H) -> Option<H> {
        let loser = if self.of_key(&key) >= self.key_max {
            self.taken.iter().position(|(other, _)| *other == key)
        } else {
            (self.taken.len() >= self.total_max).then_some(0)
        };
        let displaced = loser.and_then(|at| self.taken.remove(at));
        self.taken.push_back((key, holder));
        displaced.map(|(_, holder)| holder)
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
    fn a_key_over_its_limit_loses_its_oldest() {
        let mut slots = Slots::new(256, 32);
        assert_eq!(slots.displace(9, 1000), None);
        for i in 0..32 {
            assert_eq!(slots.displace(1, i), None);
        }
        assert_eq!(slots.displace(1, 32), Some(0));
        slots.leave(&1, &5);
        slots.leave(&1, &5);
        assert_eq!(slots.displace(1, 33), None);
        assert_eq!(slots.displace(1, 34), Some(1));
    }

    #[test]
    fn without_a_free_slot_the_oldest_loses_its_own() {
        let mut slots = Slots::new(256, 32);
        for i in 0..256 {
            assert_eq!(slots.displace(i, i), None);
        }
        assert_eq!(slots.displace(500, 500), Some(0));
        assert_eq!(slots.taken.len(), 256);
        for i in (1..256).chain([500]) {
            slots.leave(&i, &i);
        }
        assert!(slots.taken.is_empty());
    }
}
