//! The answers to the last submitted writes, so that a repetition of such a write gets the answer of the original.
//!
//! The answers are a cache. They travel with snapshots, but no replicated state depends on them.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::limits::KEPT_ANSWER_BYTES_MAX;
use crate::snapshot::checkpoint::KeptAnswer;

/// The most bytes that one replica keeps. The oldest answers make room.
const REPLICA_BYTES_MAX: usize = 1 << 20;

/// The shards share these bytes equally, but each one gets at least `SHARD_BYTES_MIN`.
const SHARDS_BYTES_MAX: usize = 64 << 20;
const SHARD_BYTES_MIN: usize = 256 << 10;

/// What each answer counts beside its length: its size in a snapshot.
const OVERHEAD_BYTES: usize = 20;

pub(super) struct KeptAnswers {
    /// The answers by the write index of their writes.
    answers: BTreeMap<u64, Bytes>,
    bytes: usize,
    bytes_max: usize,
}

impl KeptAnswers {
    /// `groups` is the number of shards, or 1.
    pub(super) fn new(groups: usize) -> Self {
        let bytes_max = (SHARDS_BYTES_MAX / groups).clamp(SHARD_BYTES_MIN, REPLICA_BYTES_MAX);
        Self { answers: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub(super) fn keep(&mut self, index: u64, answer: &[u8]) {
        if answer.len() > KEPT_ANSWER_BYTES_MAX {
            return;
        }
        self.forget(index);
        self.answers.insert(index, Bytes::copy_from_slice(answer));
        self.bytes += answer.len() + OVERHEAD_BYTES;
        while self.bytes > self.bytes_max {
            let (&oldest, _) = self.answers.first_key_value().expect("only answers are counted");
            self.forget(oldest);
        }
    }

    pub(super) fn forget(&mut self, index: u64) {
        if let Some(answer) = self.answers.remove(&index) {
            self.bytes -= answer.len() + OVERHEAD_BYTES;
        }
    }

    /// Returns `None` if the answer is not kept, or if answers are not bytes.
    pub(super) fn get<A: 'static>(&self, index: u64) -> Option<A> {
        let answer: Box<dyn Any> = Box::new(self.answers.get(&index)?.to_vec());
        answer.downcast().ok().map(|answer| *answer)
    }

    pub(super) fn to_list(&self) -> Vec<KeptAnswer> {
        self.answers
            .iter()
            .map(|(index, answer)| KeptAnswer { index: *index, answer: answer.clone() })
            .collect()
    }

    /// Replaces all answers by those of a snapshot.
    pub(super) fn restore(&mut self, list: &[KeptAnswer]) {
        self.answers.clear();
        self.bytes = 0;
        for KeptAnswer { index, answer } in list {
            self.keep(*index, answer);
        }
    }
}

/// The bytes of an answer, if the state machine answers with `Vec<u8>`.
pub(super) fn bytes_of<A: 'static>(answer: &A) -> Option<&[u8]> {
    (answer as &dyn Any).downcast_ref::<Vec<u8>>().map(Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_answers_make_room_and_a_large_one_is_not_kept() {
        let mut kept = KeptAnswers::new(1);
        for index in 1..=20 {
            kept.keep(index, &vec![index as u8; KEPT_ANSWER_BYTES_MAX]);
        }
        kept.keep(21, &vec![0; KEPT_ANSWER_BYTES_MAX + 1]);
        assert_eq!(Vec::from_iter(kept.to_list().iter().map(|it| it.index)), Vec::from_iter(6..=20));
        assert_eq!(kept.get(6), Some(vec![6_u8; KEPT_ANSWER_BYTES_MAX]));
        assert_eq!(kept.get::<String>(6), None);
    }
}
