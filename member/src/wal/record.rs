//! What the files of the log contain.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};

/// One write to the log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(message, required, tag = "2")]
    pub(crate) hard_state: HardState,
    /// Consecutive entries. They replace all earlier entries from the first one's index on.
    #[prost(message, repeated, tag = "3")]
    pub(crate) entries: Vec<StoredEntry>,
}

/// Raft's hard state, the number of starts, and what is known about the application's state. Each record repeats them.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct HardState {
    /// The highest term seen. The term never decreases, and no entry has a higher one.
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    /// The candidate that got this member's vote in `term`, or 0. The vote is set once in a term.
    #[prost(fixed64, tag = "2")]
    pub(crate) vote: u64,
    /// The commit index. It never decreases, and is at most the index of the log's last entry.
    #[prost(uint64, tag = "3")]
    pub(crate) commit: u64,
    /// The number of starts. Each start adds 1 before it sends anything, so a log that has never run has 0.
    #[prost(uint64, tag = "4")]
    pub(crate) start: u64,
    #[prost(message, optional, tag = "5")]
    pub(crate) marks: Option<StateMarks>,
}

/// What is known about the application's state at this replica. Release 0.5.0 drops it.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct StateMarks {
    /// Each change adds 1.
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    /// The state differs from that of the other replicas, at this write index or before it.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) difference: Option<u64>,
    /// With shards, the version of the table whose verdict `difference` repeats.
    #[prost(uint64, tag = "3")]
    pub(crate) judged_at: u64,
    /// The state of a shard came from another replica, and its answers have not agreed with those of all the others since.
    #[prost(bool, tag = "4")]
    pub(crate) is_copy: bool,
    /// The id of the replica from which the state came, until a [check](crate::apply::tally) or a verdict has vouched for it. Equal
    /// answers do not, because a difference may show only in the digest. Release 0.6.0 drops this field.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) source: Option<u64>,
}

/// An entry in a form that does not depend on the codec of raft-rs.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredEntry {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// True for a configuration change, and false for a normal entry.
    #[prost(bool, tag = "3")]
    pub(crate) is_change: bool,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

impl Record {
    pub(super) fn is_contiguous(&self) -> bool {
        self.entries.is_sorted_by(|one, next| one.index.checked_add(1) == Some(next.index))
    }

    /// Merges a later record into this one, with the same result as writing both to the log.
    pub(crate) fn extend(&mut self, later: Self) {
        // Nearly every record continues the last one, and a search in a long list would be slow.
        if let Some(first) = later.entries.first()
            && self.entries.last().is_some_and(|last| last.index >= first.index)
        {
            self.entries.truncate(self.entries.partition_point(|entry| entry.index < first.index));
        }
        self.entries.extend(later.entries);
        self.hard_state = later.hard_state;
    }
}

#[allow(
    clippy::useless_conversion,
    reason = "the data is `Bytes` in one codec of raft-rs, and `Vec` in the other"
)]
impl StoredEntry {
    pub(crate) fn from_raft(entry: &Entry) -> Self {
        let is_change = entry.get_entry_type() != EntryType::EntryNormal;
        Self { index: entry.index, term: entry.term, is_change, data: entry.data.clone().into() }
    }

    pub(crate) fn to_raft(&self) -> Entry {
        let mut entry = Entry::default();
        entry.set_entry_type(if self.is_change {
            EntryType::EntryConfChange
        } else {
            EntryType::EntryNormal
        });
        entry.index = self.index;
        entry.term = self.term;
        entry.data = self.data.clone().into();
        entry
    }

    /// The approximate size of the entry in memory.
    pub(crate) const fn bytes(&self) -> u64 {
        self.data.len() as u64 + 128
    }
}
