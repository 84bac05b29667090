//! What memory holds of the log: the terms of all entries, and the last entries themselves.

use std::collections::VecDeque;
use std::collections::vec_deque::Iter;

use super::record::StoredEntry;

/// The tail has at most so many bytes of applied entries, for followers that lag a little.
const TAIL_BYTES_MAX: u64 = 16 << 20;

pub(crate) fn tail_bytes(log_bytes: u64) -> u64 {
    TAIL_BYTES_MAX.min(log_bytes / 4)
}

#[derive(Clone, Copy)]
struct TermStart {
    index: u64,
    term: u64,
}

pub(crate) struct Entries {
    /// Where each term begins, from the entry before the first one on, or earlier.
    terms: VecDeque<TermStart>,
    /// The first entry that the segments still have. Only a truncation raises it, up to `last + 1`.
    first_on_disk: u64,
    /// The last entry, durable or not. It decreases only when a leader replaces entries.
    last: u64,
    /// The entries up to `last`. It has all that are not applied, and may begin before `first_on_disk`.
    tail: VecDeque<StoredEntry>,
    /// The sum of the sizes in `tail`. An append raises it, and `evict` lowers it.
    tail_bytes: u64,
}

impl Entries {
    /// An empty log after the entry with this index and term.
    pub(crate) fn after(index: u64, term: u64) -> Self {
        let terms = [TermStart { index, term }].into();
        Self { terms, first_on_disk: index + 1, last: index, tail: VecDeque::new(), tail_bytes: 0 }
    }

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

    /// Also knows the entry before the first one.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let later = self.terms.partition_point(|start| start.index <= index);
        (self.first() - 1..=self.last).contains(&index).then(|| self.terms[later - 1].term)
    }

    /// The entries in memory from `index` on.
    pub(crate) fn tail_from(&self, index: u64) -> Iter<'_, StoredEntry> {
        self.tail.range((index - self.first_in_memory()) as usize..)
    }

    /// Replaces the entries from the index of `entry` on.
    pub(crate) fn append(&mut self, entry: StoredEntry) {
        assert!(
            (self.first()..=self.last + 1).contains(&entry.index),
            "the log has a gap at entry {}",
            entry.index
        );
        if entry.index <= self.last {
            let kept = entry.index.saturating_sub(self.first_in_memory()) as usize;
            self.tail_bytes -= self.tail.drain(kept..).map(|entry| entry.bytes()).sum::<u64>();
            self.terms.truncate(self.terms.partition_point(|start| start.index < entry.index));
        }
        if self.terms.back().is_none_or(|last| last.term != entry.term) {
            self.terms.push_back(TermStart { index: entry.index, term: entry.term });
        }
        self.last = entry.index;
        self.tail_bytes += entry.bytes();
        self.tail.push_back(entry);
    }

    /// Shortens the tail to `bytes`, but keeps the entries after `durable`.
    pub(crate) fn evict(&mut self, durable: u64, bytes: u64) {
        while self.tail_bytes > bytes && self.first_in_memory() <= durable {
            self.tail_bytes -= self.tail.pop_front().expect("the tail has bytes").bytes();
        }
    }

    /// The segments before the entry at `first` are gone.
    pub(crate) fn truncate_disk(&mut self, first: u64) {
        self.first_on_disk = self.first_on_disk.max(first);
        assert!(self.first_on_disk <= self.last + 1, "the log on disk begins after its end");
        let unused = self.terms.partition_point(|start| start.index < self.first()) - 1;
        self.terms.drain(..unused);
    }
}
