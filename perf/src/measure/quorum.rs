//! When a quorum has answered a proposal.

use std::ops::Range;

use hdrhistogram::Histogram;

use crate::measure::meter::histogram;

/// Proposals that no follower has acked are recorded in at most so many steps.
const UNSEEN_STEPS_MAX: u64 = 100_000;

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
    /// The shortest such time, also of the warm-up. That proposal has waited behind no other.
    pub fastest: u64,
    /// The proposals without a quorum, once the run has stopped waiting for them.
    pub unacked: Option<u64>,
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
        Self {
            needed: needed(followers),
            tallies: tallies.into(),
            answered: 0,
            latencies: histogram(),
            fastest: u64::MAX,
            unacked: None,
        }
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

    /// Records those of `proposals` that have no quorum with their `age`, so that a longer stall cannot improve the percentiles.
    pub fn give_up(&mut self, proposals: Range<u64>, age: impl Fn(u64) -> u64) {
        let seen = self.tallies.iter().map(|tally| tally.proposal + 1).max().unwrap_or_default();
        let seen = seen.clamp(proposals.start, proposals.end.max(proposals.start));
        let tracked = self.tallies.len() as u64;
        let before = self.latencies.len();
        for proposal in seen.saturating_sub(tracked).max(proposals.start)..seen {
            let tally = self.tallies[(proposal % tracked) as usize];
            if tally.proposal < proposal || tally.proposal == proposal && tally.answers < self.needed {
                self.latencies.saturating_record(age(proposal));
            }
        }
        // An overloaded run has millions that were never sent. A step counts with the age of its youngest proposal.
        let step = proposals.end.saturating_sub(seen).div_ceil(UNSEEN_STEPS_MAX).max(1);
        for first in (seen..proposals.end).step_by(step as usize) {
            let end = proposals.end.min(first + step);
            self.latencies.saturating_record_n(age(end - 1), end - first);
        }
        self.unacked = Some(self.latencies.len() - before);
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
    fn proposals_without_a_quorum_count_with_their_age() {
        let mut quorum = Quorum::new(3, 15);
        assert_eq!([quorum.count(0..8), quorum.count(0..3), quorum.count(4..6)], [0, 3, 2]);
        quorum.give_up(1..10, |proposal| 100 - proposal);
        let ages = Vec::from_iter(quorum.latencies.iter_recorded().map(|step| step.value_iterated_to()));
        assert_eq!((quorum.unacked, ages), (Some(5), vec![91, 92, 93, 94, 97]));
        let mut overloaded = Quorum::new(1, 15);
        overloaded.give_up(0..1 << 40, |_| 5);
        assert_eq!(overloaded.unacked, Some(1 << 40));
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
