//! What a member knows of its last durable state without reading that state.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::wire::membership::Membership;

/// An entry up to which the state is durable: in a snapshot file, or in the state machine's own storage.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Checkpoint {
    #[prost(message, required, tag = "1")]
    pub(crate) snapshot: SnapshotMeta,
    #[prost(message, required, tag = "2")]
    pub(crate) head: SnapshotHead,
    /// The size of the snapshot file, if there is one.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) file_bytes: Option<u64>,
}

/// The last entry in a snapshot, and the membership after that entry. A member that is joining has index 0, and no members.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SnapshotMeta {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) membership: Membership,
}

/// The part of the replicated state that is not the application's.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SnapshotHead {
    /// The Raft index of the snapshot, which is also in the name of its file.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// The write index of the last write that the state machine has applied.
    #[prost(uint64, tag = "2")]
    pub(crate) last_write: u64,
    /// The time of that write, in microseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub(crate) time: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) clients: Vec<Client>,
    /// [`Position::shift`](crate::apply::progress::Position::shift) after the entry at `index`.
    #[prost(uint64, tag = "5")]
    pub(crate) shift: u64,
    /// In a shard, the highest id of a client that was evicted.
    #[prost(uint64, tag = "6")]
    pub(crate) expired_client: u64,
    /// The version of the application at the last write.
    #[prost(uint32, tag = "7")]
    pub(crate) app_version: u32,
    /// The answers to the last submitted writes, the oldest first. They are a cache, and may differ between replicas.
    #[prost(message, repeated, tag = "8")]
    pub(crate) answers: Vec<KeptAnswer>,
    /// True if the state is that of a shard's parent, and still has the keys of the shard's siblings. Only a manifest has this
    /// flag, and only until the next checkpoint: another replica always gets a later snapshot.
    #[prost(bool, tag = "9")]
    pub(crate) has_foreign_keys: bool,
}

impl SnapshotHead {
    /// The write index up to which the snapshot has all writes.
    pub(super) const fn write_index(&self) -> u64 {
        self.index.saturating_add(self.shift)
    }

    /// The time of the last write, if there was a write.
    pub(super) fn last_write_time(&self) -> Option<SystemTime> {
        (self.time > 0).then(|| UNIX_EPOCH + Duration::from_micros(self.time))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct KeptAnswer {
    /// The write index of the write.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) answer: Bytes,
}

/// A client of `write_once`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Client {
    /// The write index of the entry that created the client.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// The sequence number of the client's last write, or 0 before its first write.
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    /// The write index of the client's last write, or `id` before its first write.
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
}
