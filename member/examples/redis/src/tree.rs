//! The LSM tree of one replica.
//!
//! The tree has no journal, because Raft's log has every write. Changes collect in a memtable, which is sealed between two writes
//! together with the index of the last one, and then flushed as a whole. So a crash leaves the state at some earlier write.

use std::ops::RangeBounds;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::{array, process};

use lsm_tree::compaction::Leveled;
use lsm_tree::config::PinningPolicy;
use lsm_tree::{
    AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, SeqNo, SequenceNumberCounter, Slice,
};

use crate::lock;

/// The row with the index of the last write. All other keys are greater.
const APPLIED: [u8; 1] = [0];

/// Reads always take the latest rows, and an iterator keeps its own tables. So no older version of a row must be kept.
const LATEST: SeqNo = SeqNo::MAX;

const CACHE_BYTES: u64 = 32 << 20;
const OPEN_FILES_MAX: usize = 64;
const TABLE_BYTES: u64 = 16 << 20;

/// So many flushed memtables are merged into the next level. At the maximum, the writer merges them itself.
const RUNS: u8 = 8;
const RUNS_MAX: usize = 32;

/// The number of levels of each tree.
const LEVELS: usize = 7;

/// A key, and its new value. A change without a value deletes the row.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

/// An error of the disk concerns all replicas, and must not become an answer. So the member exits, and the others go on.
fn or_exit<T>(result: lsm_tree::Result<T>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("raftring-redis: the database fails ({error}): make room on its disk, or rejoin with an empty directory");
        process::exit(1)
    })
}

/// What all trees of a member share.
pub(crate) struct Caches {
    blocks: Arc<Cache>,
    files: Arc<DescriptorTable>,
}

impl Caches {
    pub(crate) fn new() -> Self {
        Self {
            blocks: Arc::new(Cache::with_capacity_bytes(CACHE_BYTES)),
            files: Arc::new(DescriptorTable::new(OPEN_FILES_MAX)),
        }
    }
}

/// One thread at a time writes. Others may flush and compact meanwhile.
pub(crate) struct Tree {
    lsm: AnyTree,
    versions: SequenceNumberCounter,
    /// The lock is held during a write, so that no memtable is sealed with half of one.
    head: Mutex<Head>,
    has_new_tables: AtomicBool,
    /// The bytes that were deleted and written since the last full compaction, as far as this process knows.
    deleted_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

struct Head {
    applied: u64,
    /// True if no sealed memtable has this index yet.
    is_unsealed: bool,
}

impl Tree {
    pub(crate) fn open(dir: &Path, caches: &Caches) -> lsm_tree::Result<Self> {
        let versions = SequenceNumberCounter::default();
        // Below the first level, indexes and filters are read in small parts through the cache, so memory does not grow with them.
        let lsm = Config::new(dir, versions.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::clone(&caches.blocks))
            .use_descriptor_table(Some(Arc::clone(&caches.files)))
            .index_block_pinning_policy(PinningPolicy::new([true, false]))
            .index_block_partitioning_policy(PinningPolicy::new([false, true]))
            .filter_block_partitioning_policy(PinningPolicy::new([false, true]))
            .open()?;
        versions.set(lsm.get_highest_seqno().map_or(1, |highest| highest + 1));
        let index = lsm.get(APPLIED, LATEST)?;
        let applied = index.and_then(|index| index.first_chunk().copied()).map_or(0, u64::from_be_bytes);
        Ok(Self {
            versions,
            head: Mutex::new(Head { applied, is_unsealed: false }),
            has_new_tables: true.into(),
            deleted_bytes: 0.into(),
            written_bytes: lsm.disk_space().into(),
            lsm,
        })
    }

    pub(crate) fn applied(&self) -> u64 {
        lock(&self.head).applied
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Slice> {
        or_exit(self.lsm.get(key, LATEST))
    }

    /// Returns the keys and values in this range, in order. Later changes may show.
    pub(crate) fn range<R: RangeBounds<Vec<u8>>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = (Slice, Slice)> + Send + use<R> {
        self.lsm.range(range, LATEST, None).map(|row| or_exit(row.into_inner()))
    }

    /// Like `range`, but no later change shows. The iterator keeps only the present memtables and tables.
    pub(crate) fn frozen_range<R: RangeBounds<Vec<u8>>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = (Slice, Slice)> + Send + use<R> {
        let mut head = lock(&self.head);
        let rows = self.range(range);
        self.seal_at(&mut head);
        rows
    }

    /// Makes the changes of the write with the index `applied`. They delete rows with `deleted_bytes`.
    pub(crate) fn commit(&self, applied: u64, changes: Vec<Change>, deleted_bytes: u64) {
        let mut head = lock(&self.head);
        for (key, value) in changes {
            let (bytes, _) = match value {
                Some(value) => self.lsm.insert(key, value, self.versions.next()),
                None => self.lsm.remove(key, self.versions.next()),
            };
            self.written_bytes.fetch_add(bytes, Relaxed);
        }
        self.deleted_bytes.fetch_add(deleted_bytes, Relaxed);
        *head = Head { applied, is_unsealed: true };
    }

    /// Seals the memtable if it has these bytes, and returns true then. A writer that is faster than the flushes or the
    /// compactions does their work.
    pub(crate) fn seal_if_above(&self, bytes: u64) -> bool {
        if self.lsm.active_memtable().size() < bytes {
            return false;
        }
        self.flush();
        if self.lsm.l0_run_count() >= RUNS_MAX {
            self.compact_once();
        }
        self.seal();
        true
    }

    fn seal(&self) {
        let mut head = lock(&self.head);
        if head.is_unsealed {
            self.seal_at(&mut head);
        }
    }

    fn seal_at(&self, head: &mut Head) {
        self.lsm.insert(APPLIED, head.applied.to_be_bytes(), self.versions.next());
        self.lsm.rotate_memtable();
        head.is_unsealed = false;
    }

    /// Writes the sealed memtables to a table, durably.
    pub(crate) fn flush(&self) {
        if self.lsm.sealed_memtable_count() > 0 {
            or_exit(self.lsm.flush(&self.lsm.get_flush_lock(), LATEST));
            self.has_new_tables.store(true, Relaxed);
        }
    }

    /// Makes all commits durable.
    pub(crate) fn sync(&self) {
        self.seal();
        self.flush();
    }

    /// Deletes all rows, and frees their space. The index is 0 from the first step on.
    pub(crate) fn clear(&self) {
        if self.lsm.approximate_len() > 0 || self.applied() > 0 {
            self.commit(0, Vec::new(), 0);
            self.sync();
            or_exit(self.lsm.drop_range::<&[u8], _>(..));
            // The tree deletes its old files at its next flush.
            self.commit(0, Vec::new(), 0);
            self.sync();
        }
        self.deleted_bytes.store(0, Relaxed);
    }

    /// Writes new rows straight into tables. Their keys must ascend.
    pub(crate) fn ingest<E>(
        &self,
        rows: impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), E>>,
    ) -> Result<(), E> {
        let mut ingestion = or_exit(self.lsm.ingestion());
        for row in rows {
            let (key, value) = row?;
            or_exit(ingestion.write(key, value));
        }
        or_exit(ingestion.finish());
        // This moves the tables to the last level, before a later table overlaps them and has them rewritten.
        self.compact_once();
        Ok(())
    }

    /// The size of the tables. A compaction writes at most that much before it deletes the old ones.
    pub(crate) fn table_bytes(&self) -> u64 {
        self.lsm.disk_space()
    }

    /// The size of the tables that the next flush adds, at most.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.lsm.active_memtable().size() * (1 + self.lsm.sealed_memtable_count() as u64)
    }

    /// Estimates the bytes of the deleted rows. Their tombstones also tell of the deletions before a restart.
    pub(crate) fn deleted_bytes(&self) -> u64 {
        let share = 2.0 * self.lsm.tombstone_count() as f64 / self.lsm.approximate_len().max(1) as f64;
        self.deleted_bytes.load(Relaxed).max((self.table_bytes() as f64 * share) as u64)
    }

    /// Estimates the most that a full compaction can free, because each written row may have replaced another.
    pub(crate) fn freeable_bytes(&self) -> u64 {
        self.deleted_bytes() + self.written_bytes.load(Relaxed)
    }

    /// Does one step of the merges that new tables have made necessary. Returns true if there was one.
    pub(crate) fn compact(&self) -> bool {
        if !self.has_new_tables.swap(false, Relaxed) {
            return false;
        }
        let shape =
            || (self.table_bytes(), array::from_fn::<_, LEVELS, _>(|at| self.lsm.level_table_count(at)));
        let former = shape();
        self.compact_once();
        let has_changed = shape() != former;
        self.has_new_tables.fetch_or(has_changed, Relaxed);
        has_changed
    }

    fn compact_once(&self) {
        let strategy = Leveled::default().with_l0_threshold(RUNS).with_table_target_size(TABLE_BYTES);
        or_exit(self.lsm.compact(Arc::new(strategy), LATEST));
    }

    /// Rewrites the tree without its deleted and overwritten rows.
    pub(crate) fn compact_fully(&self) {
        self.deleted_bytes.store(0, Relaxed);
        self.written_bytes.store(0, Relaxed);
        self.sync();
        or_exit(self.lsm.major_compact(TABLE_BYTES, LATEST));
    }
}
