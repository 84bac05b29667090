//! What a replica notes so that it can be compared with the others: hashes of its answers, and digests of its state.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Acquire, Ordering::Release};

use super::digests::Digests;
use crate::error::lock;
use crate::rules::Rule;
use crate::wal::record::StateMarks;
use crate::wire::ids::ReplicaId;

/// The writes whose times fall into one period of this length share a hash. All replicas see the same times, so they agree on the
/// periods without storing anything.
const PERIOD_MICROS: u64 = 5_000_000;

/// The hash of the answers to all writes from `first` to `last`. Two hashes can be compared if both indexes are equal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct HashedAnswers {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) hash: u32,
}

/// The hashes of the last two periods with writes, the later one last.
pub(crate) type LastHashes = [Option<HashedAnswers>; 2];

#[derive(Default)]
pub(super) struct AnswerHasher {
    period: u64,
    hashes: LastHashes,
}

impl AnswerHasher {
    pub(super) fn add(&mut self, index: u64, time: u64, answer: &[u8]) {
        let period = time / PERIOD_MICROS;
        if period != self.period {
            self.period = period;
            self.hashes = [self.hashes[1], None];
        }
        let hashed = self.hashes[1].get_or_insert(HashedAnswers { first: index, last: index, hash: 0 });
        let mut hasher = crc32fast::Hasher::new_with_initial(hashed.hash.wrapping_add(answer.len() as u32));
        hasher.update(answer);
        hashed.hash = hasher.finalize();
        hashed.last = index;
    }

    pub(super) const fn hashes(&self) -> LastHashes {
        self.hashes
    }
}

/// What a comparison of the replicas of one group has found. The lists hold replica ids.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Verdict {
    /// The write index at which the replicas were compared.
    pub(crate) index: u64,
    pub(crate) different: Vec<ReplicaId>,
    pub(crate) equal: Vec<ReplicaId>,
}

/// The applier writes the hashes and the digests, and any thread reads them.
#[derive(Default)]
pub(crate) struct Checks {
    hashes: Mutex<LastHashes>,
    pub(crate) digests: Digests,
    standing: Mutex<Standing>,
    /// True while `standing` has a difference. Each answer looks at this copy, which needs no lock.
    is_different: AtomicBool,
}

/// What is known about the state of this replica.
#[derive(Default)]
struct Standing {
    /// The node persists each change of the marks within a tick.
    marks: StateMarks,
    /// A difference that this member has found, and that the table does not have yet.
    suspicion: Option<u64>,
    /// The replicas of this shard that differ according to the table, each with the index of its difference.
    differences: BTreeMap<ReplicaId, u64>,
}

impl Standing {
    fn difference(&self) -> Option<u64> {
        self.marks.difference.or(self.suspicion).or_else(|| self.inherited_difference())
    }

    fn inherited_difference(&self) -> Option<u64> {
        self.difference_of(ReplicaId(self.marks.source?))
    }

    fn difference_of(&self, replica: ReplicaId) -> Option<u64> {
        self.differences.get(&replica).copied().filter(|_| Rule::DoubtTravelsWithState.holds())
    }

    fn change_marks(&mut self, change: impl FnOnce(&mut StateMarks)) {
        let former = self.marks;
        change(&mut self.marks);
        self.marks.revision += u64::from(self.marks != former);
    }
}

impl Checks {
    pub(crate) fn hashes(&self) -> LastHashes {
        *lock(&self.hashes)
    }

    pub(super) fn publish_hashes(&self, hashes: LastHashes) {
        *lock(&self.hashes) = hashes;
    }

    pub(crate) fn marks(&self) -> StateMarks {
        lock(&self.standing).marks
    }

    /// Takes over the marks that the log has at a start.
    pub(crate) fn resume(&self, marks: StateMarks) {
        self.change(|standing| standing.marks = marks);
    }

    /// The write index at or before which this replica is known to differ.
    pub(crate) fn difference(&self) -> Option<u64> {
        lock(&self.standing).difference()
    }

    /// True while nothing from this replica's state may reach a caller.
    pub(crate) fn withholds_answers(&self) -> bool {
        self.is_different.load(Acquire) && Rule::DifferentReplicaGivesNoAnswer.holds()
    }

    /// The difference of the replica from which this one was copied, if the table has one.
    pub(crate) fn inherited_difference(&self) -> Option<u64> {
        lock(&self.standing).inherited_difference()
    }

    pub(crate) fn difference_of(&self, replica: ReplicaId) -> Option<u64> {
        lock(&self.standing).difference_of(replica)
    }

    pub(crate) fn set_suspicion(&self, index: Option<u64>) {
        self.change(|standing| standing.suspicion = index);
    }

    /// Records the result of a check in a cluster without shards.
    pub(crate) fn set_difference(&self, index: Option<u64>) {
        self.change_marks(|marks| marks.difference = index);
    }

    /// Repeats the verdict of the table with the version `judged_at`, unless the marks have a later one. `is_upheld` says that this
    /// verdict has found the replica `own` right.
    pub(crate) fn follow_table(
        &self,
        own: ReplicaId,
        judged_at: u64,
        differences: BTreeMap<ReplicaId, u64>,
        is_upheld: bool,
    ) {
        self.change(|standing| {
            standing.change_marks(|marks| {
                if judged_at > marks.judged_at {
                    marks.judged_at = judged_at;
                    marks.difference = differences.get(&own).copied();
                    if is_upheld {
                        marks.source = None;
                    }
                }
            });
            if judged_at == standing.marks.judged_at {
                standing.differences = differences;
            }
        });
    }

    /// The state is about to become a copy of that of `source`. Only the replicas of a shard compare their answers.
    pub(crate) fn note_copied(&self, source: ReplicaId, is_shard: bool) {
        self.change_marks(|marks| {
            marks.source = Some(source.0);
            marks.is_copy = is_shard;
        });
    }

    pub(crate) fn note_equal_answers(&self) {
        self.change_marks(|marks| marks.is_copy = false);
    }

    /// A check has found the copy of `source` right. That says nothing about a later copy of another replica.
    pub(crate) fn vouch(&self, source: ReplicaId) {
        self.change_marks(|marks| {
            if marks.source == Some(source.0) {
                marks.source = None;
                marks.is_copy = false;
            }
        });
    }

    fn change_marks(&self, change: impl FnOnce(&mut StateMarks)) {
        self.change(|standing| standing.change_marks(change));
    }

    fn change(&self, change: impl FnOnce(&mut Standing)) {
        let mut standing = lock(&self.standing);
        change(&mut standing);
        self.is_different.store(standing.difference().is_some(), Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes_of(writes: &[(u64, u64, &str)]) -> LastHashes {
        let mut hasher = AnswerHasher::default();
        for (index, second, answer) in writes {
            hasher.add(*index, second * 1_000_000, answer.as_bytes());
        }
        hasher.hashes()
    }

    #[test]
    fn a_replica_that_begins_later_has_the_same_hash_from_the_next_period_on() {
        let writes = [(1, 5, "a"), (2, 9, "b"), (4, 10, "c"), (5, 14, "")];
        let [whole, late] = [hashes_of(&writes), hashes_of(&writes[1..])];
        assert_eq!([whole[0], late[0]].map(|it| it.map(|it| it.first)), [Some(1), Some(2)]);
        assert_eq!(whole[1], late[1]);
    }

    #[test]
    fn the_order_and_the_borders_of_answers_count() {
        let hash = |one, other| hashes_of(&[(1, 5, one), (2, 5, other)])[1];
        assert_ne!(hash("a", "b"), hash("b", "a"));
        assert_ne!(hash("ab", ""), hash("a", "b"));
    }
}
