//! The records of one replica that are durable in the journal, and not yet in its own log. They are kept in memory.
//!
//! A checkpoint covers most entries while they are here, so they are never written a second time.

use std::collections::VecDeque;
use std::mem;

use super::journal::CommitPosition;
use crate::limits::limits;
use crate::wal::record::{Record, StoredEntry};

/// The maximum size on disk of an entry without its data.
const ENTRY_HEAD_BYTES_MAX: u64 = 32;

#[derive(Default)]
pub(super) struct WriteBuffer {
    /// All records merged into one: the last hard state, and the entries that no later record has replaced.
    record: Record,
    /// Where the journal has the records that are still needed, the oldest first. The last record is always
    /// needed, for its hard state.
    sources: VecDeque<Source>,
    /// An upper bound for the size of the entries on disk. Replaced entries count until the next `drop_before`.
    bytes: u64,
}

/// One record in the journal.
struct Source {
    commit: CommitPosition,
    /// The index of the record's last entry, or 0 if it has none.
    last_index: u64,
}

impl WriteBuffer {
    pub(super) fn add(&mut self, commit: CommitPosition, record: Record) {
        let is_in_order = self.sources.back().is_none_or(|last| last.commit.index <= commit.index);
        assert!(is_in_order, "commit {} reaches a write buffer after a later one", commit.index);
        let last_index = record.entries.last().map_or(0, |entry| entry.index);
        self.bytes += bytes_of(&record.entries);
        self.record.extend(record);
        self.sources.push_back(Source { commit, last_index });
    }

    /// The first commit that the journal must keep for this write buffer.
    pub(super) fn oldest_commit(&self) -> Option<CommitPosition> {
        self.sources.front().map(|source| source.commit)
    }

    /// The most disk space that a flush can take, including a new segment.
    pub(super) fn flush_bytes(&self) -> u64 {
        if self.sources.is_empty() { 0 } else { self.bytes + limits().segment_bytes_min }
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.record.entries.first().map(|entry| entry.index)
    }

    /// Returns the entries from `index` on, or `None` if the write buffer has no entries or begins after `index`.
    pub(super) fn entries_from(&self, index: u64) -> Option<&[StoredEntry]> {
        let skipped = index.checked_sub(self.first_index()?)?;
        Some(self.record.entries.get(skipped as usize..).unwrap_or_default())
    }

    /// Drops the entries before `index`, and releases the commits that had no later ones.
    pub(super) fn drop_before(&mut self, index: u64) {
        let entries = &mut self.record.entries;
        entries.drain(..entries.partition_point(|entry| entry.index < index));
        entries.shrink_to(2 * entries.len());
        self.bytes = bytes_of(entries);
        while self.sources.len() > 1 && self.sources[0].last_index < index {
            self.sources.pop_front();
        }
        self.sources.shrink_to(2 * self.sources.len());
    }

    /// Empties the write buffer, and returns its records as one.
    pub(super) fn take(&mut self) -> Option<Record> {
        let Self { record, sources, .. } = mem::take(self);
        (!sources.is_empty()).then_some(record)
    }
}

fn bytes_of(entries: &[StoredEntry]) -> u64 {
    entries.iter().map(|entry| entry.data.len() as u64 + ENTRY_HEAD_BYTES_MAX).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::{indexes, record};

    fn commit(index: u64) -> CommitPosition {
        CommitPosition { index, written_bytes: 100 * index }
    }

    fn oldest(write_buffer: &WriteBuffer) -> Option<u64> {
        write_buffer.oldest_commit().map(|commit| commit.index)
    }

    #[test]
    fn a_later_record_replaces_the_hard_state_and_the_entries_from_its_first_one_on() {
        let mut write_buffer = WriteBuffer::default();
        write_buffer.add(commit(1), record(2, 2..7, 3));
        write_buffer.add(commit(2), record(3, 4..6, 4));
        let merged = write_buffer.take().expect("the write buffer has records");
        let terms = Vec::from_iter(merged.entries.iter().map(|entry| (entry.index, entry.term)));
        assert_eq!(terms, [(2, 2), (3, 2), (4, 3), (5, 3)]);
        assert_eq!((merged.hard_state.term, merged.hard_state.commit), (3, 4));
        assert_eq!((write_buffer.take(), oldest(&write_buffer), write_buffer.flush_bytes()), (None, None, 0));
    }

    #[test]
    fn a_commit_is_released_with_its_last_entry_but_the_last_commit_stays_for_its_hard_state() {
        let mut write_buffer = WriteBuffer::default();
        write_buffer.add(commit(1), record(2, 2..5, 1));
        write_buffer.add(commit(4), record(2, 5..8, 4));
        write_buffer.add(commit(9), record(2, 0..0, 7));
        let full_bytes = write_buffer.flush_bytes();
        for (before, first, commit) in [(4, Some(4), 1), (5, Some(5), 4), (8, None, 9)] {
            write_buffer.drop_before(before);
            assert_eq!(
                (write_buffer.first_index(), oldest(&write_buffer)),
                (first, Some(commit)),
                "before {before}"
            );
            assert!(write_buffer.flush_bytes() < full_bytes);
        }
        assert_eq!(write_buffer.take(), Some(record(2, 0..0, 7)));
    }

    #[test]
    fn entries_are_read_only_from_the_first_one_on() {
        let mut write_buffer = WriteBuffer::default();
        assert_eq!(write_buffer.entries_from(5), None);
        write_buffer.add(commit(1), record(2, 5..8, 4));
        let read = |index| write_buffer.entries_from(index).map(indexes);
        assert_eq!([4, 6, 9].map(read), [None, Some(vec![6, 7]), Some(Vec::new())]);
    }

    #[test]
    #[should_panic(expected = "commit 1 reaches a write buffer after a later one")]
    fn commits_out_of_order_are_a_bug() {
        let mut write_buffer = WriteBuffer::default();
        write_buffer.add(commit(2), record(2, 2..3, 1));
        write_buffer.add(commit(1), record(2, 3..4, 1));
    }
}
