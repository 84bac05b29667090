//! How many proposals a quorum of the followers has acked.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The number of followers that make a quorum together with the leader, which has every proposal at once.
#[must_use]
pub const fn needed(followers: usize) -> usize {
    followers.div_ceil(2)
}

/// The highest match index that a given number of followers has reached. An ack takes logarithmic time, however many proposals it covers.
#[derive(Debug)]
pub(crate) struct Quorum {
    needed: usize,
    reached: u64,
    /// The number of followers at each match index beyond `reached`.
    ahead: BTreeMap<u64, usize>,
    /// The sum of these numbers, which is below `needed`.
    followers_ahead: usize,
}

impl Quorum {
    /// A quorum of so many followers, none of which has acked anything.
    pub(crate) const fn of(needed: usize) -> Self {
        Self { needed, reached: 0, ahead: BTreeMap::new(), followers_ahead: 0 }
    }

    pub(crate) const fn reached(&self) -> u64 {
        self.reached
    }

    /// One follower's match index has risen from `old` to `new`. Returns by how much that advances the quorum.
    pub(crate) fn advance(&mut self, old: u64, new: u64) -> u64 {
        let before = self.reached;
        if new <= before {
            return 0;
        }
        match self.ahead.entry(old) {
            Entry::Occupied(last) if *last.get() == 1 => _ = last.remove(),
            Entry::Occupied(mut several) => *several.get_mut() -= 1,
            Entry::Vacant(_) => self.followers_ahead += 1,
        }
        *self.ahead.entry(new).or_default() += 1;
        if self.followers_ahead == self.needed
            && let Some((lowest, followers)) = self.ahead.pop_first()
        {
            self.reached = lowest;
            self.followers_ahead -= followers;
        }
        self.reached - before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::message::member_id;

    #[test]
    fn a_quorum_includes_the_leader() {
        assert_eq!([1, 2, 3, 4, 15, 127].map(needed), [1, 1, 2, 2, 8, 64]);
    }

    #[test]
    fn a_quorum_has_the_index_that_sorting_finds() {
        for (followers, needed) in [(1, 1), (4, 2), (7, 4), (7, 7)] {
            let mut quorum = Quorum::of(needed);
            let mut matched = vec![0; followers];
            let mut advanced = 0;
            // The ids serve as random numbers.
            for random in (0..2_000).map(member_id) {
                let follower = random as usize % followers;
                let old = matched[follower];
                matched[follower] += (random >> 32) % 4;
                advanced += quorum.advance(old, matched[follower]);
                let mut sorted = matched.clone();
                sorted.sort_unstable();
                assert_eq!([quorum.reached(), advanced], [sorted[followers - needed]; 2]);
            }
        }
    }
}
