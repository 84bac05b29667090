//! The records of one shard that only the journal has on disk. Most entries are covered by a checkpoint before they get any further.

use std::collections::VecDeque;
use std::mem;

use super::journal::Stamp;
use crate::limits::limits;
use crate::wal::record::{Record, StoredEntry};

/// The fields of an entry beside its data take at most so many bytes on disk.
const ENTRY_HEAD_BYTES_MAX: u64 = 32;

#[derive(Default)]
pub(super) struct Backlog {
    /// All of them as one.
    record: Record,
    /// The commit of each one that is still needed, and its last entry or 0. The last one is needed for its hard state.
    commits: VecDeque<(Stamp, u64)>,
    /// At least the size of the entries on disk. It is exact again after each `drop_before`.
    bytes: u64,
}

impl Backlog {
    pub(super) fn add(&mut self, stamp: Stamp, record: Record) {
        let last = record.entries.last().map_or(0, |entry| entry.index);
        self.bytes += bytes_of(&record.entries);
        self.record.extend(record);
        self.commits.push_back((stamp, last));
    }

    /// The first commit that the journal must keep.
    pub(super) fn oldest(&self) -> Option<Stamp> {
        self.commits.front().map(|(stamp, _)| *stamp)
    }

    /// The room that a flush takes at most. It may begin a segment.
    pub(super) fn room(&self) -> u64 {
        if self.commits.is_empty() { 0 } else { self.bytes + limits().segment_bytes_min }
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.record.entries.first().map(|entry| entry.index)
    }

    /// The entries from this one on, unless they begin later.
    pub(super) fn entries_from(&self, index: u64) -> Option<&[StoredEntry]> {
        let skipped = index.checked_sub(self.first_index()?)?;
        Some(self.record.entries.get(skipped as usize..).unwrap_or_default())
    }

    pub(super) fn drop_before(&mut self, index: u64) {
        let entries = &mut self.record.entries;
        entries.drain(..entries.partition_point(|entry| entry.index < index));
        entries.shrink_to(2 * entries.len());
        self.bytes = bytes_of(entries);
        while self.commits.len() > 1 && self.commits[0].1 < index {
            self.commits.pop_front();
        }
        self.commits.shrink_to(2 * self.commits.len());
    }

    pub(super) fn take(&mut self) -> Option<Record> {
        let Self { record, commits, .. } = mem::take(self);
        (!commits.is_empty()).then_some(record)
    }
}

fn bytes_of(entries: &[StoredEntry]) -> u64 {
    entries.iter().map(|entry| entry.data.len() as u64 + ENTRY_HEAD_BYTES_MAX).sum()
}
