//! The LSM tree of one replica.
//!
//! The tree has no journal, because Raft's log has every write. Changes collect in a memtable, which is sealed between two writes
//! together with the index of the last one, and then flushed as a whole. So a crash leaves the state at some earlier write.
//!
//! lsm-tree leaves its guards to fjall, which this example does not use. These are the guards of fjall 3.1, and ours:
//!
//! | fjall | here |
//! |---|---|
//! | halts writers at 30 runs in the first level. lsm-tree stores that number in one byte, and cannot open a tree with more than 255 | `flush` merges first if the level has `RUNS_MAX` |
//! | slows writers down from 20 runs on | none: the writer does the flush and the merge itself, and the member's queue is bounded |
//! | halts writers at four sealed memtables | `seal_if_above` flushes the sealed ones before it seals another |
//! | can limit the memtables of all trees | the trees divide one budget |
//! | flushes in order, under the tree's flush lock | the same lock. A flush takes all sealed memtables |
//! | seals, numbers and ingests under its journal's lock, so that none of them meets half a write | `Tree::head`. The only writer is the one that ingests |
//! | syncs its journal before a flush, and bounds its size | none: Raft's log is the journal, and has each write before it is applied |
//! | keeps the versions that a snapshot needs, and raises that mark | none: see `LATEST` |
//! | refuses all writes after an error of the disk | the member exits |
//! | refuses writes to a deleted tree, and waits for its workers at the end | `Database::delete` and `drop` wait for the other threads |
//! | compacts at a start, and after each flush and ingestion | the same: a flag marks a tree with new tables, and `ingest` merges by itself |
//! | limits the open files | `OPEN_FILES_MAX` |
//! | locks its directory, and refuses another format | the member's lock, and `migration` |
//! | leaves empty keys, keys above 64 KiB and values above 4 GiB to panic in lsm-tree | each key has a prefix, and `command` has lower limits |

use std::ops::RangeBounds;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{array, process};

use lsm_tree::compaction::Leveled;
use lsm_tree::config::PinningPolicy;
use lsm_tree::{
    AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, SeqNo, SequenceNumberCounter, Slice,
};
use raftring_member::Failure;
use xxhash_rust::xxh3::xxh3_64;

use crate::{lock, migration};

/// The row with the index of the last write.
const APPLIED: [u8; 1] = [0];

/// The row with an index, and the live bytes at that index. Release 0.6.0 does not update it. All other keys begin with a higher byte.
const LIVE_BYTES: [u8; 2] = [0, 0];

/// Reads always take the latest rows, and an iterator keeps its own tables. So no older version of a row must be kept.
const LATEST: SeqNo = SeqNo::MAX;

const CACHE_BYTES: u64 = 32 << 20;
const OPEN_FILES_MAX: usize = 64;
const TABLE_BYTES: u64 = 16 << 20;

/// So many flushed memtables are merged into the next level. At the maximum, no further one is flushed before that.
const RUNS: u8 = 8;
const RUNS_MAX: usize = 32;

/// The number of levels of each tree.
const LEVELS: usize = 7;

/// A table has at most about this much for each row beyond its key and its value: lengths, a version, and its share of the index
/// and the filter.
const ROW_OVERHEAD_BYTES: usize = 24;

/// Reading each overwritten row costs a third of a cluster's rate. So in a tree with many small rows only one write in so many
/// reads, and its change of the live bytes stands for the others too.
const WRITES_PER_SAMPLE: u64 = 16;
const SAMPLED_ROWS_MIN: usize = 4096;
const SAMPLED_ROW_BYTES_MAX: usize = 4 << 10;

/// The error of the samples grows, so the live bytes are counted again after so many unread writes for each row.
const UNREAD_WRITES_PER_ROW: u64 = 4;

pub(crate) struct Change {
    pub(crate) key: Vec<u8>,
    /// A change without a value deletes the row.
    pub(crate) value: Option<Vec<u8>>,
    /// The length of the value that the row has had, if there was one.
    pub(crate) former_length: Option<usize>,
    /// How often the change counts for the live bytes. It is 1 except in [samples](Tree::weight).
    pub(crate) weight: u64,
}

/// About the space that a row takes in a table.
pub(crate) const fn row_bytes(key_length: usize, value_length: usize) -> u64 {
    (key_length + value_length + ROW_OVERHEAD_BYTES) as u64
}

/// An error of the disk concerns all replicas, and must not become an answer. So the member exits, and the others go on.
fn or_exit<T>(result: lsm_tree::Result<T>) -> T {
    result.unwrap_or_else(|error| {
        let failure = match error {
            lsm_tree::Error::Io(error) => Failure::from(error),
            error => Failure::Damaged(error.to_string()),
        };
        eprintln!("raftring-redis: the database fails: {failure}");
        migration::remove_partial_trees();
        process::exit(1)
    })
}

/// What all trees of a member share.
pub(crate) struct Shared {
    blocks: Arc<Cache>,
    files: Arc<DescriptorTable>,
    /// One compaction runs at a time, so that the disk needs room only for the largest tree.
    compaction: Arc<Mutex<()>>,
}

impl Shared {
    pub(crate) fn new() -> Self {
        Self {
            blocks: Arc::new(Cache::with_capacity_bytes(CACHE_BYTES)),
            files: Arc::new(DescriptorTable::new(OPEN_FILES_MAX)),
            compaction: Arc::default(),
        }
    }
}

/// Closes the tables of a tree once it and its iterators are dropped. lsm-tree closes only the tables that it deletes itself, and
/// a file that is open keeps its space after its deletion.
struct TableCloser {
    lsm: AnyTree,
    files: Arc<DescriptorTable>,
}

impl Drop for TableCloser {
    fn drop(&mut self) {
        for table in self.lsm.current_version().iter_tables() {
            self.files.remove_for_table(&(self.lsm.id(), table.id()).into());
        }
    }
}

/// One thread at a time writes. Others may flush and compact meanwhile.
pub(crate) struct Tree {
    lsm: AnyTree,
    closer: Arc<TableCloser>,
    versions: SequenceNumberCounter,
    /// The lock is held during a write, so that no memtable is sealed with half of one.
    head: Mutex<Head>,
    has_new_tables: AtomicBool,
    compaction: Arc<Mutex<()>>,
    /// The [`row_bytes`] of all rows that are neither deleted nor overwritten.
    live_bytes: AtomicU64,
    has_many_small_rows: AtomicBool,
    /// The writes of weight 0 since the live bytes were counted.
    unread_writes: AtomicU64,
    /// False from a full compaction until the next change. So no wrong estimate has a tree rewritten again and again.
    has_changed: AtomicBool,
}

struct Head {
    applied: u64,
    /// True if no sealed memtable has this index yet.
    is_unsealed: bool,
}

fn numbers_in(lsm: &AnyTree, key: &[u8]) -> lsm_tree::Result<Vec<u64>> {
    let row = lsm.get(key, LATEST)?.unwrap_or_default();
    Ok(row.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect())
}

fn count_live_bytes(lsm: &AnyTree) -> lsm_tree::Result<u64> {
    let rows = lsm.range([APPLIED[0] + 1].., LATEST, None).map(Guard::into_inner);
    rows.map(|row| row.map(|(key, value)| row_bytes(key.len(), value.len()))).sum()
}

fn has_many_small_rows(lsm: &AnyTree) -> bool {
    lsm.approximate_len() >= SAMPLED_ROWS_MIN.max(lsm.disk_space() as usize / SAMPLED_ROW_BYTES_MAX)
}

impl Tree {
    pub(crate) fn open(dir: &Path, shared: &Shared) -> lsm_tree::Result<Self> {
        let versions = SequenceNumberCounter::default();
        // Below the first level, indexes and filters are read in small parts through the cache, so memory does not grow with them.
        let lsm = Config::new(dir, versions.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::clone(&shared.blocks))
            .use_descriptor_table(Some(Arc::clone(&shared.files)))
            .index_block_pinning_policy(PinningPolicy::new([true, false]))
            .index_block_partitioning_policy(PinningPolicy::new([false, true]))
            .filter_block_partitioning_policy(PinningPolicy::new([false, true]))
            .open()?;
        versions.set(lsm.get_highest_seqno().map_or(1, |highest| highest + 1));
        let applied = numbers_in(&lsm, &APPLIED)?.pop().unwrap_or(0);
        let live_bytes = match numbers_in(&lsm, &LIVE_BYTES)?[..] {
            [index, bytes] if index == applied => bytes,
            _ => count_live_bytes(&lsm)?,
        };
        Ok(Self {
            closer: Arc::new(TableCloser { lsm: lsm.clone(), files: Arc::clone(&shared.files) }),
            versions,
            head: Mutex::new(Head { applied, is_unsealed: false }),
            has_new_tables: true.into(),
            compaction: Arc::clone(&shared.compaction),
            live_bytes: live_bytes.into(),
            has_many_small_rows: has_many_small_rows(&lsm).into(),
            unread_writes: 0.into(),
            has_changed: true.into(),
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
        let closer = Arc::clone(&self.closer);
        self.lsm.range(range, LATEST, None).map(move |row| {
            let _tables_stay_open = &closer;
            or_exit(row.into_inner())
        })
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

    /// The weight of the write with this index, which replaces a row. With 0 the caller need not read the former row.
    pub(crate) fn weight(&self, index: u64, value_length: usize) -> u64 {
        if value_length > SAMPLED_ROW_BYTES_MAX || !self.has_many_small_rows.load(Relaxed) {
            return 1;
        }
        if xxh3_64(&index.to_le_bytes()).is_multiple_of(WRITES_PER_SAMPLE) {
            return WRITES_PER_SAMPLE;
        }
        self.unread_writes.fetch_add(1, Relaxed);
        0
    }

    pub(crate) fn recount_if_due(&self) {
        if self.unread_writes.load(Relaxed) > UNREAD_WRITES_PER_ROW * self.lsm.approximate_len() as u64 {
            self.recount();
        }
    }

    /// Corrects the live bytes, while writes go on.
    fn recount(&self) {
        let mut head = lock(&self.head);
        let rows = self.range(vec![APPLIED[0] + 1]..);
        let estimate = self.live_bytes();
        self.unread_writes.store(0, Relaxed);
        self.seal_at(&mut head);
        drop(head);
        let counted: u64 = rows.map(|(key, value)| row_bytes(key.len(), value.len())).sum();
        let _head = lock(&self.head);
        self.live_bytes.store((self.live_bytes() + counted).saturating_sub(estimate), Relaxed);
    }

    /// Makes the changes of the write with the index `applied`.
    pub(crate) fn commit(&self, applied: u64, changes: Vec<Change>) {
        let mut head = lock(&self.head);
        let mut live_bytes = self.live_bytes();
        self.has_changed.fetch_or(!changes.is_empty(), Relaxed);
        for Change { key, value, former_length, weight } in changes {
            let bytes =
                |length: Option<usize>| length.map_or(0, |length| weight * row_bytes(key.len(), length));
            live_bytes =
                (live_bytes + bytes(value.as_ref().map(Vec::len))).saturating_sub(bytes(former_length));
            match value {
                Some(value) => self.lsm.insert(key, value, self.versions.next()),
                None => self.lsm.remove(key, self.versions.next()),
            };
        }
        self.live_bytes.store(live_bytes, Relaxed);
        *head = Head { applied, is_unsealed: true };
    }

    /// Seals the memtable if it has these bytes, and returns true then. A writer that is faster than the flushes or the
    /// compactions does their work.
    pub(crate) fn seal_if_above(&self, bytes: u64) -> bool {
        if self.lsm.active_memtable().size() < bytes {
            return false;
        }
        self.flush();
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
        let numbers = [head.applied, self.live_bytes()].map(u64::to_be_bytes);
        self.lsm.insert(APPLIED, head.applied.to_be_bytes(), self.versions.next());
        self.lsm.insert(LIVE_BYTES, numbers.as_flattened(), self.versions.next());
        self.lsm.rotate_memtable();
        head.is_unsealed = false;
    }

    /// Writes the sealed memtables to a table, durably. That adds a run, so this is where their number is bounded.
    pub(crate) fn flush(&self) {
        if self.lsm.sealed_memtable_count() == 0 {
            return;
        }
        let flushing = self.lsm.get_flush_lock();
        if self.lsm.l0_run_count() >= RUNS_MAX {
            self.merge_runs();
        }
        or_exit(self.lsm.flush(&flushing, LATEST));
        self.has_new_tables.store(true, Relaxed);
        self.has_many_small_rows.store(has_many_small_rows(&self.lsm), Relaxed);
    }

    /// Waits for a compaction that is under way, and returns when the first level has room for another run.
    fn merge_runs(&self) {
        let compaction = lock(&self.compaction);
        while self.lsm.l0_run_count() >= RUNS_MAX {
            if !self.compact_once(&compaction) {
                or_exit(self.lsm.major_compact(TABLE_BYTES, LATEST));
            }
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
            self.commit(0, Vec::new());
            self.sync();
            or_exit(self.lsm.drop_range::<&[u8], _>(..));
            self.live_bytes.store(0, Relaxed);
            self.unread_writes.store(0, Relaxed);
            // The tree deletes its old files at its next flush.
            self.commit(0, Vec::new());
            self.sync();
        }
    }

    /// Writes new rows straight into tables. Their keys must ascend.
    pub(crate) fn ingest<E>(
        &self,
        rows: impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), E>>,
    ) -> Result<(), E> {
        let mut ingestion = or_exit(self.lsm.ingestion());
        let mut bytes = 0;
        for row in rows {
            let (key, value) = row?;
            bytes += row_bytes(key.len(), value.len());
            or_exit(ingestion.write(key, value));
        }
        // The ingestion flushes by itself, and adds a run of its own.
        self.sync();
        or_exit(ingestion.finish());
        self.live_bytes.fetch_add(bytes, Relaxed);
        // This moves the tables to the last level, before a later table overlaps them and has them rewritten.
        self.compact_once(&lock(&self.compaction));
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

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Relaxed)
    }

    /// Estimates what a full compaction would free.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        if self.has_changed.load(Relaxed) { self.table_bytes().saturating_sub(self.live_bytes()) } else { 0 }
    }

    /// Does one step of the merges that new tables have made necessary. Returns true if there was one.
    pub(crate) fn compact(&self) -> bool {
        if !self.has_new_tables.swap(false, Relaxed) {
            return false;
        }
        let has_merged = self.compact_once(&lock(&self.compaction));
        self.has_new_tables.fetch_or(has_merged, Relaxed);
        has_merged
    }

    /// Returns false if there was nothing to do.
    fn compact_once(&self, _compaction: &MutexGuard<'_, ()>) -> bool {
        let shape =
            || (self.table_bytes(), array::from_fn::<_, LEVELS, _>(|at| self.lsm.level_table_count(at)));
        let former = shape();
        let strategy = Leveled::default().with_l0_threshold(RUNS).with_table_target_size(TABLE_BYTES);
        or_exit(self.lsm.compact(Arc::new(strategy), LATEST));
        shape() != former
    }

    /// Rewrites the tree without its deleted and overwritten rows.
    pub(crate) fn compact_fully(&self) {
        self.has_changed.store(false, Relaxed);
        if self.unread_writes.load(Relaxed) > 0 {
            self.recount();
        }
        self.sync();
        let _compaction = lock(&self.compaction);
        or_exit(self.lsm.major_compact(TABLE_BYTES, LATEST));
    }
}

#[cfg(test)]
mod tests;
