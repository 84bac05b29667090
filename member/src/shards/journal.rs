//! The log that gives the records of all shards one fsync. Only a start reads it.
//!
//! It has the frames, segments and manifest of any [log](crate::wal). Each of its entries is one group commit.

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

/// A generation has at least so many blocks, because a commit takes one.
const GENERATION_BLOCKS_MIN: u64 = 64;

/// The journal keeps up to three times as many bytes.
pub(crate) fn generation_bytes(log_bytes: u64) -> u64 {
    log_bytes.max(GENERATION_BLOCKS_MIN * limits().block_bytes)
}

/// One write of one shard.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ShardRecord {
    #[prost(uint32, tag = "1")]
    pub(super) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(super) replica: u64,
    #[prost(message, required, tag = "3")]
    pub(super) record: Record,
    /// A received snapshot, which replaces the shard's log. The record then has no entries.
    #[prost(message, optional, boxed, tag = "4")]
    pub(super) installed: Option<Box<MemberBase>>,
}

impl ShardRecord {
    /// About what it takes in memory.
    pub(super) fn bytes(&self) -> u64 {
        self.record.entries.iter().map(StoredEntry::bytes).sum::<u64>() + size_of::<Self>() as u64
    }
}

/// The data of an entry.
#[derive(prost::Message)]
struct Records {
    #[prost(message, repeated, tag = "1")]
    records: Vec<ShardRecord>,
}

/// Where a commit is in the journal.
#[derive(Clone, Copy, Default)]
pub(super) struct Stamp {
    pub(super) index: u64,
    /// The bytes that the journal had written by its end.
    pub(super) position: u64,
}

/// Records that are durable.
pub(crate) struct Commit {
    pub(super) stamp: Stamp,
    pub(super) records: Vec<ShardRecord>,
}

/// What the manifest has.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct JournalBase {
    /// The own logs have all that is needed of the entries up to this one.
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(message, required, tag = "2")]
    pub(super) replicas: Replicas,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Replicas {
    /// The id of their member, or 0 while it has none.
    #[prost(fixed64, tag = "1")]
    pub(super) member: u64,
    /// A replica runs only after it is listed here, so one that is listed is never created again.
    #[prost(btree_map = "uint32, message", tag = "2")]
    pub(super) marks: BTreeMap<u32, LogMark>,
    /// For each shard, the id of the last replica that was deleted here. None up to that id is created again.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(super) deleted: BTreeMap<u32, u64>,
}

/// How far the own log of a replica was when the manifest was written.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct LogMark {
    #[prost(uint64, tag = "1")]
    pub(super) replica: u64,
    /// The end of its last frame, and the index of its checkpoint.
    #[prost(uint64, tag = "2")]
    pub(super) segment: u64,
    #[prost(uint64, tag = "3")]
    pub(super) offset: u64,
    #[prost(uint64, tag = "4")]
    pub(super) checkpoint: u64,
}

impl Base for JournalBase {
    fn id(&self) -> u64 {
        0
    }

    fn last_entry(&self) -> (u64, u64) {
        (self.index, 0)
    }

    /// The root group's log tells that.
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
    pub(super) last: Stamp,
}

impl<D: Dir> Journal<D> {
    pub(super) fn create(dir: &D, log_bytes: u64, replicas: Replicas) -> Result<Self, Failure> {
        let manifest = Manifest::new(JournalBase { index: 0, replicas }, HardState::default());
        let writer = Writer::create(dir, manifest, [], generation_bytes(log_bytes))?;
        writer.remove_old_files()?;
        Ok(Self { writer, last: Stamp::default() })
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
                Records::decode(entry.data).map_err(damaged)?.records.into_iter().for_each(&mut visit);
            }
        }
        let last = Stamp { index: entries.last(), position: writer.segments.usage().written };
        Ok(Self { writer, last })
    }

    pub(super) fn segments(&self) -> Arc<Segments<D, JournalBase>> {
        Arc::clone(&self.writer.segments)
    }

    #[cfg(test)]
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.writer.segments.usage().kept
    }

    /// Returns when the records survive a crash. Without any it probes the disk, of which only a hang counts.
    pub(crate) fn write(&mut self, records: Vec<ShardRecord>) -> io::Result<Option<Commit>> {
        if records.is_empty() {
            drop(self.writer.segments.run(Job::Probe));
            return Ok(None);
        }
        let (index, records) = (self.last.index + 1, Records { records });
        let entry = StoredEntry { index, term: 0, is_change: false, data: records.encode_to_vec().into() };
        self.writer.write(&Record {
            hard_state: HardState { commit: index, ..HardState::default() },
            entries: vec![entry],
        })?;
        self.last = Stamp { index, position: self.writer.segments.usage().written };
        Ok(Some(Commit { stamp: self.last, records: records.records }))
    }
}
