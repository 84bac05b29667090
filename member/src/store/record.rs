//! What the files of the log contain.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};

use super::snapshot_file::Head;
use crate::Failure;
use crate::command::Command;
use crate::membership::Membership;

/// One write to the log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(message, required, tag = "2")]
    pub(crate) hard_state: HardState,
    /// They replace earlier entries from the same index on.
    #[prost(message, repeated, tag = "3")]
    pub(crate) entries: Vec<StoredEntry>,
}

/// An entry up to which the state is durable: in a snapshot file, or in the state machine's own storage.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Checkpoint {
    #[prost(message, required, tag = "1")]
    pub(crate) snapshot: Snapshot,
    #[prost(message, required, tag = "2")]
    pub(crate) head: Head,
    /// The size of the snapshot file, if there is one.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) file_bytes: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Identity {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) url: String,
    #[prost(fixed64, tag = "3")]
    pub(crate) cluster: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) id: u64,
}

/// An entry, and the members after it. A member that is joining has index 0, and no members.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Snapshot {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) membership: Membership,
}

/// raft's hard state, and how often the member was started.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) vote: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) commit: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) start: u64,
}

/// An entry in a form that does not depend on the codec of raft-rs.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredEntry {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// The data is etcd's `ConfChange`. Otherwise it is a `Command`, or empty.
    #[prost(bool, tag = "3")]
    pub(crate) is_change: bool,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

impl Record {
    /// Adds a later record.
    pub(crate) fn extend(&mut self, later: Self) {
        if let Some(first) = later.entries.first() {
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

    /// `None` for a change of members, and for the first entry of a leader.
    pub(crate) fn command(&self) -> Result<Option<Command>, Failure> {
        (!self.is_change && !self.data.is_empty())
            .then(|| Command::read(self.index, self.data.clone()))
            .transpose()
    }

    /// About what it takes in memory.
    pub(crate) const fn bytes(&self) -> u64 {
        self.data.len() as u64 + 128
    }
}
