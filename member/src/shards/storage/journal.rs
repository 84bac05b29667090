//! The journal: one write-ahead log for all shards of a member, so that their records share an fsync (group commit).
//!
//! The journal has the frames, segments and manifest of any [log](crate::wal). Each of its entries is one
//! [`Commit`], with the [`ShardRecord`]s that the workers have produced since the previous fsync. "Commit" here
//! means durable on this disk, not committed by Raft.
//!
//! Only a start reads the journal ([`Journal::open`]). While the member runs, [`Journal::write`] returns each commit to its
//! caller, which passes it on to [`logs`](super::logs). That module explains how the journal's segments are recycled.
//!
//! The manifest ([`JournalBase`]) says where the replay begins, and is also the durable list of this member's replicas.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use crate::Failure;
use crate::disk::Dir;
use crate::limits::limits;
use crate::snapshot::base::MemberBase;
use crate::wal::manifest::{self, Base, Manifest};
use crate::wal::record::{HardState, Record, StoredEntry};
use crate::wal::scan::Scanned;
use crate::wal::segments::{Job, Segments};
use crate::wal::writer::Writer;
use crate::wire::ids::ReplicaId;

/// The minimum number of blocks in a generation. Even the smallest commit takes a whole block.
const GENERATION_BLOCKS_MIN: u64 = 64;

/// The size of a generation, the unit in which the age of a record is measured. The journal keeps up to three generations.
pub(crate) fn generation_bytes(log_bytes: u64) -> u64 {
    log_bytes.max(GENERATION_BLOCKS_MIN * limits().block_bytes)
}

/// One write of one shard.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ShardRecord {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) replica: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) record: Record,
    /// A received snapshot that replaces the shard's log. The record then has no entries.
    #[prost(message, optional, boxed, tag = "4")]
    pub(crate) installed: Option<Box<MemberBase>>,
}

impl ShardRecord {
    /// Estimates the size of the record in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.record.entries.iter().map(StoredEntry::bytes).sum::<u64>() + size_of::<Self>() as u64
    }
}

/// The data of one entry of the journal.
#[derive(prost::Message)]
pub(super) struct Records {
    #[prost(message, repeated, tag = "1")]
    pub(super) records: Vec<ShardRecord>,
}

/// Where a commit is in the journal.
#[derive(Clone, Copy, Default)]
pub(super) struct CommitPosition {
    /// The index of the commit's entry.
    pub(super) index: u64,
    /// The bytes that the journal had written at the end of the commit. Only differences matter, and only within one process.
    pub(super) written_bytes: u64,
}

/// The records that one fsync has made durable.
pub(crate) struct Commit {
    pub(super) position: CommitPosition,
    pub(super) records: Vec<ShardRecord>,
}

/// The contents of the journal's manifest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct JournalBase {
    /// A start replays the commits after this index. The own logs and their checkpoints have all that is needed of the others.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) replicas: Replicas,
}

/// The replicas that a member has, and those that it has deleted.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Replicas {
    /// The id of the member, or 0 until it has created a replica.
    #[prost(fixed64, tag = "1")]
    pub(crate) member: u64,
    /// The replica of each shard. A replica runs only after it is listed here, and a listed replica is never created again.
    #[prost(btree_map = "uint32, message", tag = "2")]
    pub(crate) marks: BTreeMap<u32, LogMark>,
    /// For each shard, the id of the last replica that was deleted here. No replica up to that id is created again.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(crate) deleted: BTreeMap<u32, u64>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) adopted: Vec<AdoptedKey>,
    /// The directories whose deletion has begun. A start deletes no other directory of a former replica.
    #[prost(string, repeated, tag = "5")]
    pub(crate) deleting: Vec<String>,
}

/// The [key](super::replica_keys) that release 0.5.0 has given to a replica.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct AdoptedKey {
    #[prost(uint32, tag = "1")]
    pub(in crate::shards) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(in crate::shards) replica: u64,
    #[prost(fixed64, tag = "3")]
    pub(in crate::shards) key: u64,
}

impl AdoptedKey {
    pub(super) const fn owner(&self) -> (u16, ReplicaId) {
        (self.shard as u16, ReplicaId(self.replica))
    }
}

/// How far the own log of a replica went when the manifest was written. A start refuses an own log that is shorter.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LogMark {
    #[prost(uint64, tag = "1")]
    pub(crate) replica: u64,
    /// The segment and the offset at which the own log's last frame ends.
    #[prost(uint64, tag = "2")]
    pub(crate) segment: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) offset: u64,
    /// The index of the own log's checkpoint.
    #[prost(uint64, tag = "4")]
    pub(crate) checkpoint: u64,
}

impl Base for JournalBase {
    fn id(&self) -> u64 {
        0
    }

    fn last_entry(&self) -> (u64, u64) {
        (self.index, 0)
    }

    /// The root group's log tells whether a later release has written the directory.
    fn is_of_later_release(&self) -> bool {
        false
    }

    fn is_written_seldom(&self) -> bool {
        false
    }

    fn remove_old_files(&self, _: &impl Dir) -> io::Result<()> {
        Ok(())
    }

    fn from_format_1(_: &impl Dir, _: Bytes) -> Result<Self, Failure> {
        Err(Failure::Damaged(format!("{} is damaged", manifest::NAME)))
    }
}

pub(crate) struct Journal<D: Dir> {
    writer: Writer<D, JournalBase>,
    last_commit: CommitPosition,
}

impl<D: Dir> Journal<D> {
    pub(super) fn create(dir: &D, log_bytes: u64, replicas: Replicas) -> Result<Self, Failure> {
        let manifest = Manifest::new(JournalBase { index: 0, replicas }, HardState::default());
        let writer = Writer::create(dir, manifest, [], generation_bytes(log_bytes))?;
        writer.remove_old_files()?;
        Ok(Self { writer, last_commit: CommitPosition::default() })
    }

    /// Passes the records after the manifest's index to `visit`, in order.
    pub(super) fn open(
        dir: &D,
        log: Scanned<JournalBase>,
        log_bytes: u64,
        mut visit: impl FnMut(ShardRecord),
    ) -> Result<Self, Failure> {
        let (writer, manifest, entries) = log.open(dir, generation_bytes(log_bytes))?;
        for chunk in writer.segments.read_all(manifest.base.index + 1, entries.last() + 1) {
            for entry in chunk? {
                let damaged = |_| Failure::Damaged(format!("entry {} is damaged", entry.index));
                for record in Records::decode(entry.data).map_err(damaged)?.records {
                    visit(record);
                }
            }
        }
        let written_bytes = writer.segments.usage().written;
        Ok(Self { writer, last_commit: CommitPosition { index: entries.last(), written_bytes } })
    }

    pub(super) const fn last_commit(&self) -> CommitPosition {
        self.last_commit
    }

    /// The handle through which the thread of the own logs replaces the manifest and recycles segments.
    pub(super) fn segments(&self) -> Arc<Segments<D, JournalBase>> {
        Arc::clone(&self.writer.segments)
    }

    #[cfg(test)]
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.writer.segments.usage().kept
    }

    /// Appends the records as one commit, and returns when they are durable.
    ///
    /// Without records it only probes the disk. The probe's result is ignored, because the workers only want to
    /// know whether it hangs.
    pub(crate) fn write(&mut self, records: Vec<ShardRecord>) -> io::Result<Option<Commit>> {
        if records.is_empty() {
            drop(self.writer.segments.run(Job::Probe));
            return Ok(None);
        }
        let index = self.last_commit.index + 1;
        let records = Records { records };
        let entry = StoredEntry { index, term: 0, is_change: false, data: records.encode_to_vec().into() };
        self.writer.write(&Record {
            hard_state: HardState { commit: index, ..HardState::default() },
            entries: vec![entry],
        })?;
        let written_bytes = self.writer.segments.usage().written;
        assert!(
            written_bytes > self.last_commit.written_bytes,
            "commit {index} has not advanced the journal"
        );
        self.last_commit = CommitPosition { index, written_bytes };
        Ok(Some(Commit { position: self.last_commit, records: records.records }))
    }
}

#[cfg(test)]
mod tests;
