//! The rows of one replica, and their index by expiry.
//!
//! ```text
//!   key in the tree                             value
//!   1, name of a row                            the row, which is a `Record`
//!   2, expiry in microseconds, name of a row    the size of the row
//! ```
//!
//! The index follows from the rows alone, so it is the same at all replicas, and no snapshot has it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::Thread;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use lsm_tree::Slice;
use serde::{Deserialize, Serialize};

use crate::messages::{decode, encode};
use crate::tree::{Change, Tree, row_bytes};

const ROWS: u8 = 1;
const EXPIRIES: u8 = 2;

/// The bytes before the name in a key of the index.
const EXPIRY_PREFIX_BYTES: usize = 9;

#[derive(Deserialize, Serialize)]
pub(crate) struct Record {
    pub(crate) value: Bytes,
    pub(crate) expiry: Option<SystemTime>,
}

/// A record that is read without a copy of its value.
#[derive(Deserialize)]
struct RecordView<'a> {
    _value: &'a [u8],
    expiry: Option<SystemTime>,
}

pub(crate) fn expiry_of(row: &[u8]) -> Option<SystemTime> {
    decode::<RecordView<'_>>(row).expiry
}

fn row_key(name: &[u8]) -> Vec<u8> {
    [&[ROWS], name].concat()
}

fn expiry_key(expiry: SystemTime, name: &[u8]) -> Vec<u8> {
    let micros = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
    [&[EXPIRIES][..], &micros.to_be_bytes(), name].concat()
}

/// About the space that a row and its entry in the index take in a tree.
pub(crate) fn stored_bytes(name: &[u8], row: &[u8]) -> u64 {
    let indexed = expiry_of(row).map(|_| row_bytes(EXPIRY_PREFIX_BYTES + name.len(), index_value(row).len()));
    row_bytes(row_key(name).len(), row.len()) + indexed.unwrap_or(0)
}

fn without_prefix((key, row): (Slice, Slice)) -> (Slice, Slice) {
    (key[1..].into(), row)
}

pub(crate) struct Rows {
    tree: Arc<Tree>,
    /// The size at which the memtable is sealed, and the thread that flushes it then.
    memtable_bytes: Arc<AtomicU64>,
    flusher: Thread,
    /// No key of the index is below this one, so a search skips the tombstones of earlier keys. It is `None` without any key.
    first_expiry: Option<Vec<u8>>,
}

impl Rows {
    pub(crate) fn new(tree: Arc<Tree>, memtable_bytes: Arc<AtomicU64>, flusher: Thread) -> Self {
        let first_expiry = tree.range(vec![EXPIRIES]..).next().map(|(key, _)| key.to_vec());
        Self { tree, memtable_bytes, flusher, first_expiry }
    }

    pub(crate) fn applied(&self) -> u64 {
        self.tree.applied()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Record> {
        self.tree.get(&row_key(name)).map(|row| decode(&row))
    }

    /// Returns the names and rows from this name on, in order.
    pub(crate) fn scan(&self, from: &[u8]) -> impl Iterator<Item = (Slice, Slice)> + use<> {
        self.tree.range(row_key(from)..vec![EXPIRIES]).map(without_prefix)
    }

    /// Returns all names and rows, in order. Later changes do not show.
    pub(crate) fn frozen_scan(&self) -> impl Iterator<Item = (Slice, Slice)> + Send + use<> {
        let rows = self.tree.frozen_range(vec![ROWS]..vec![EXPIRIES]);
        self.flusher.unpark();
        rows.map(without_prefix)
    }

    /// Notes the index of a write that changes nothing.
    pub(crate) fn keep(&self, applied: u64) {
        self.commit(applied, Vec::new());
    }

    pub(crate) fn put(&mut self, applied: u64, name: &[u8], record: &Record) {
        let row = encode(record);
        // The former row of a tree with an index must be read, because it may have an entry there.
        let weight = if self.first_expiry.is_some() { 1 } else { self.tree.weight(applied, row.len()) };
        let old = if weight > 0 { self.tree.get(&row_key(name)) } else { None };
        let mut changes = Vec::from_iter(old.as_ref().and_then(|old| unindex(name, old)));
        changes.extend(self.index(name, &row));
        changes.push(Change {
            key: row_key(name),
            value: Some(row),
            former_length: old.map(|old| old.len()),
            weight,
        });
        self.commit(applied, changes);
    }

    /// Returns the row, if there was one.
    pub(crate) fn delete(&self, applied: u64, name: &[u8]) -> Option<Slice> {
        let old = self.tree.get(&row_key(name));
        let mut changes = Vec::new();
        if let Some(old) = &old {
            changes.extend(unindex(name, old));
            changes.push(deletion(row_key(name), old.len()));
        }
        self.commit(applied, changes);
        old
    }

    /// False if no row has expired by this time. It reads nothing from the tree.
    pub(crate) fn may_have_expired(&self, now: SystemTime) -> bool {
        self.first_expiry.as_ref().is_some_and(|first| *first < expiry_key(now, &[]))
    }

    /// Deletes up to `count` of the rows that have expired before `now`, the earliest first. Returns their number.
    pub(crate) fn delete_expired(&mut self, applied: u64, now: SystemTime, count: usize) -> usize {
        let end = expiry_key(now, &[]);
        let mut index =
            self.first_expiry.take().into_iter().flat_map(|first| self.tree.range(first..)).peekable();
        let mut changes = Vec::new();
        let mut deleted = 0;
        while let Some((key, size)) = index.next_if(|(key, _)| deleted < count && **key < *end) {
            changes.push(deletion(row_key(&key[EXPIRY_PREFIX_BYTES..]), decode::<u64>(&size) as usize));
            changes.push(deletion(key.to_vec(), size.len()));
            deleted += 1;
        }
        self.first_expiry = index.next().map(|(key, _)| key.to_vec());
        self.commit(applied, changes);
        deleted
    }

    /// Replaces all rows by these, whose names must ascend. The index of the last write stays 0 until the end, so after a crash the
    /// member restores the snapshot again.
    pub(crate) fn replace(
        &mut self,
        applied: u64,
        rows: impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>>,
    ) -> io::Result<()> {
        self.tree.clear();
        self.first_expiry = None;
        Arc::clone(&self.tree).ingest(rows.map(|row| {
            let (name, row) = row?;
            if let Some(change) = self.index(&name, &row) {
                self.commit(0, vec![change]);
            }
            io::Result::Ok((row_key(&name), row))
        }))?;
        self.keep(applied);
        Ok(())
    }

    pub(crate) fn sync(&self) {
        self.tree.sync();
    }

    /// Returns the change that adds a row to the index, if the row expires.
    fn index(&mut self, name: &[u8], row: &[u8]) -> Option<Change> {
        let key = expiry_key(expiry_of(row)?, name);
        if self.first_expiry.as_ref().is_none_or(|first| key < *first) {
            self.first_expiry = Some(key.clone());
        }
        Some(Change { key, value: Some(index_value(row)), former_length: None, weight: 1 })
    }

    fn commit(&self, applied: u64, changes: Vec<Change>) {
        self.tree.commit(applied, changes);
        if self.tree.seal_if_above(self.memtable_bytes.load(Relaxed)) {
            self.flusher.unpark();
        }
    }
}

/// Returns the change that removes a row from the index, if the row expires.
fn unindex(name: &[u8], row: &[u8]) -> Option<Change> {
    Some(deletion(expiry_key(expiry_of(row)?, name), index_value(row).len()))
}

fn index_value(row: &[u8]) -> Vec<u8> {
    encode(&(row.len() as u64))
}

const fn deletion(key: Vec<u8>, length: usize) -> Change {
    Change { key, value: None, former_length: Some(length), weight: 1 }
}
