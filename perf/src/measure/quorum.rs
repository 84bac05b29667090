//! When a quorum has answered a proposal.

use std::ops::Range;

use hdrhistogram::Histogram;

use crate::measure::meter::histogram;

/// Counts the answers to each proposal of `load`.
pub struct Quorum {
    /// Answers that make a quorum together with the leader.
    needed: usize,
    /// The answers to proposal `p`, at `p` modulo the length.
    tallies: Box<[Tally]>,
    /// Proposals that were answered by a quorum within the measured window.
    pub answered: u64,
    /// Nanoseconds from the scheduled time of a proposal until a quorum had answered it.
    pub latencies: Histogram<u64>,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    proposal: u64,
    answers: usize,
}

/// The number of followers that make a quorum together with the leader, which has every proposal at once.
#[must_use]
pub const fn needed(followers: usize) -> usize {
    followers.div_ceil(2)
}

impl Quorum {
    /// For a leader with this many followers. The answers to the last `proposals` proposals, at least, are counted.
    #[must_use]
    pub fn new(followers: usize, proposals: usize) -> Self {
        let tallies = vec![Tally::default(); (proposals + 1).next_power_of_two()];
        Self { needed: needed(followers), tallies: tallies.into(), answered: 0, latencies: histogram() }
    }

    /// Counts the answers of one follower to `proposals`, and returns how many of these have a quorum now.
    #[must_use]
    pub fn count(&mut self, proposals: Range<u64>) -> u64 {
        let mask = self.tallies.len() as u64 - 1;
        let mut reached = 0;
        for proposal in proposals {
            let tally = &mut self.tallies[(proposal & mask) as usize];
            if tally.proposal < proposal {
                *tally = Tally { proposal, answers: 0 };
            }
            // A follower that is too far behind answers a proposal that is no longer counted.
            if tally.proposal == proposal {
                tally.answers += 1;
                reached += u64::from(tally.answers == self.needed);
            }
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_includes_the_leader() {
        assert_eq!([1, 2, 3, 4, 15, 127].map(needed), [1, 1, 2, 2, 8, 64]);
    }

    #[test]
    fn a_proposal_has_a_quorum_once_whoever_answers() {
        let mut quorum = Quorum::new(4, 7);
        assert_eq!(quorum.count(0..5), 0);
        assert_eq!(quorum.count(1..3), 2);
        assert_eq!(quorum.count(0..5), 3);
        assert_eq!(quorum.count(0..5), 0);
        // Proposal 8 has the place of proposal 0.
        assert_eq!([quorum.count(8..9), quorum.count(0..1), quorum.count(8..9)], [0, 0, 1]);
    }
}
