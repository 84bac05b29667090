//! The in-memory part of the log: the terms of all entries, and the tail, which is a cache of the latest entries.

use std::collections::VecDeque;
use std::collections::vec_deque::Iter;

use super::record::StoredEntry;

/// The most bytes of applied entries that the tail keeps, for followers that lag a little.
const TAIL_BYTES_MAX: u64 = 16 << 20;

/// Returns the bytes of applied entries that the tail keeps with this `Config::log_bytes`.
pub(crate) fn tail_bytes(log_bytes: u64) -> u64 {
    TAIL_BYTES_MAX.min(log_bytes / 4)
}

#[derive(Clone, Copy)]
struct TermStart {
    index: u64,
    term: u64,
}

pub(crate) struct Entries {
    /// The first index of each term, in order. The list covers the entry before [`Entries::first`] and all later entries.
    terms: VecDeque<TermStart>,
    /// The index of the first entry that the segments still have. Only a truncation raises it, up to `last + 1`.
    first_on_disk: u64,
    /// The index of the last entry, durable or not. The index decreases only when a leader replaces entries.
    last: u64,
    /// The latest entries, up to `last`. The tail has all unapplied entries, and may begin before `first_on_disk`.
    tail: VecDeque<StoredEntry>,
    /// The sum of the sizes of the entries in `tail`.
    tail_bytes: u64,
}

impl Entries {
    /// Returns an empty log that begins after the entry with this index and term.
    pub(crate) fn after(index: u64, term: u64) -> Self {
        let terms = [TermStart { index, term }].into();
        Self { terms, first_on_disk: index + 1, last: index, tail: VecDeque::new(), tail_bytes: 0 }
    }

    /// The index of the first entry that can be read, from disk or from memory.
    pub(crate) fn first(&self) -> u64 {
        self.first_on_disk.min(self.first_in_memory())
    }

    pub(crate) fn first_in_memory(&self) -> u64 {
        self.last + 1 - self.tail.len() as u64
    }

    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    pub(crate) const fn bytes_in_memory(&self) -> u64 {
        self.tail_bytes
    }

    /// Returns the term of an entry in the log, or of the entry just before the first one.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let later = self.terms.partition_point(|start| start.index <= index);
        (self.first() - 1..=self.last).contains(&index).then(|| self.terms[later - 1].term)
    }

    /// The entries in memory from `index` on.
    pub(crate) fn tail_from(&self, index: u64) -> Iter<'_, StoredEntry> {
        let first = self.first_in_memory();
        assert!((first..=self.last + 1).contains(&index), "entry {index} is not in memory");
        self.tail.range((index - first) as usize..)
    }

    /// Appends `entry`, which replaces all entries with the same or a higher index.
    pub(crate) fn append(&mut self, entry: StoredEntry) {
        assert!(
            (self.first()..=self.last + 1).contains(&entry.index),
            "the log has a gap at entry {}",
            entry.index
        );
        if entry.index <= self.last {
            let kept = entry.index.saturating_sub(self.first_in_memory()) as usize;
            for replaced in self.tail.drain(kept..) {
                self.tail_bytes -= replaced.bytes();
            }
            self.terms.truncate(self.terms.partition_point(|start| start.index < entry.index));
        }
        if self.terms.back().is_none_or(|last| last.term != entry.term) {
            self.terms.push_back(TermStart { index: entry.index, term: entry.term });
        }
        self.last = entry.index;
        self.tail_bytes += entry.bytes();
        self.tail.push_back(entry);
    }

    /// Drops the oldest entries until the tail has at most `bytes`, but keeps all entries after the index `durable`.
    pub(crate) fn evict(&mut self, durable: u64, bytes: u64) {
        while self.tail_bytes > bytes && self.first_in_memory() <= durable {
            let oldest = self.tail.pop_front().expect("the tail has bytes");
            self.tail_bytes -= oldest.bytes();
        }
        assert_eq!(self.tail.is_empty(), self.tail_bytes == 0, "the size of the tail is miscounted");
    }

    /// Notes that a truncation has removed the segments before the entry at `first`.
    pub(crate) fn truncate_disk(&mut self, first: u64) {
        self.first_on_disk = self.first_on_disk.max(first);
        assert!(self.first_on_disk <= self.last + 1, "the log on disk begins after its end");
        let unused = self.terms.partition_point(|start| start.index < self.first()) - 1;
        self.terms.drain(..unused);
    }
}
