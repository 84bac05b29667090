//! Compares the ack latencies of a leader's followers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Answer;
use crate::id::MemberId;

/// The minimum time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);

/// A follower is slow if its mean time is this many times the median of all followers' means.
const SLOW_FACTOR: u32 = 10;

/// Shorter times never count as slow: scheduling alone can make them differ tenfold.
const SLOW_TIME_MIN: Duration = Duration::from_millis(10);

/// Consecutive comparisons after which a follower is reported as slow, so that a single pause is not
/// reported.
const SLOW_COMPARISONS: u32 = 5;

/// Consecutive comparisons, each below half of the threshold, after which a follower has recovered.
const RECOVERY_COMPARISONS: u32 = 10;

/// What a comparison has found.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Change {
    /// The follower has become slow.
    Slow {
        /// The follower's mean time since the previous comparison.
        mean: Duration,
        /// The median of all followers' means.
        median: Duration,
    },
    /// The follower is no longer slow.
    Recovered,
}

/// Finds the followers that are much slower than the others.
#[derive(Debug, Default)]
pub(crate) struct SlowFollowers {
    followers: BTreeMap<MemberId, Follower>,
    term: u64,
    next_comparison: Option<Instant>,
}

#[derive(Debug, Default)]
struct Follower {
    /// The sum of the follower's ack latencies since it was last compared.
    sum: Duration,
    answers: u32,
    is_slow: bool,
    /// Comparisons in a row that contradict `is_slow`.
    streak: u32,
}

impl Follower {
    fn mean(&self) -> Option<Duration> {
        self.sum.checked_div(self.answers)
    }

    fn compare(&mut self, median: Duration) -> Option<Change> {
        let mean = self.mean()?;
        let threshold = median.saturating_mul(SLOW_FACTOR).max(SLOW_TIME_MIN);
        let (contradicts, needed, change) = match self.is_slow {
            false => (mean >= threshold, SLOW_COMPARISONS, Change::Slow { mean, median }),
            true => (mean < threshold / 2, RECOVERY_COMPARISONS, Change::Recovered),
        };
        let streak = if contradicts { self.streak + 1 } else { 0 };
        let changes = streak == needed;
        *self = Self { is_slow: self.is_slow != changes, streak: streak % needed, ..Self::default() };
        changes.then_some(change)
    }
}

impl SlowFollowers {
    /// Counts an ack, and compares the followers if a comparison is due. Forgets followers that are no longer
    /// peers.
    pub(crate) fn handle_answer(
        &mut self,
        now: Instant,
        from: MemberId,
        answer: Answer,
        is_peer: impl Fn(MemberId) -> bool,
    ) -> Vec<(MemberId, Change)> {
        if std::mem::replace(&mut self.term, answer.term) != answer.term {
            // Followers catch up after an election: that must not add up over several terms.
            for follower in self.followers.values_mut() {
                *follower = Follower { is_slow: follower.is_slow, ..Follower::default() };
            }
        }
        let follower = self.followers.entry(from).or_default();
        follower.sum = follower.sum.saturating_add(answer.took);
        follower.answers = follower.answers.saturating_add(1);
        if now < *self.next_comparison.get_or_insert(now + INTERVAL) {
            return Vec::new();
        }
        self.next_comparison = Some(now + INTERVAL);
        self.followers.retain(|id, _| is_peer(*id));
        self.compare()
    }

    /// Followers without a new ack are skipped. If only one follower has acks, they are kept until a second
    /// follower has some.
    fn compare(&mut self) -> Vec<(MemberId, Change)> {
        let mut means: Vec<_> = self.followers.values().filter_map(Follower::mean).collect();
        if means.len() < 2 {
            return Vec::new();
        }
        // The lower median: of two followers, the faster one.
        let middle = (means.len() - 1) / 2;
        let median = *means.select_nth_unstable(middle).1;
        self.followers
            .iter_mut()
            .filter_map(|(id, follower)| Some((*id, follower.compare(median)?)))
            .collect()
    }
}
