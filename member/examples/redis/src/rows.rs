//! The one database of a member, and the rows of one replica in it.
//!
//! ```text
//!   key                              value
//!   replica key                      the index of the replica's last write
//!   replica key, name of a row       the row
//! ```
//!
//! All rows are in one keyspace with one journal, so a crash keeps a change only with all earlier ones.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{io, process};

use fjall::{Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Slice};
use raftring_member::{ReplicaKey, SharedDatabase};

use crate::store::Store;

const MEMTABLE_BYTES: u64 = 16 << 20;
const OPEN_FILES_MAX: usize = 64;

/// The tables are compacted when former replicas take their size divided by this.
const GARBAGE_DIVISOR: u64 = 4;

/// An error of the database concerns all replicas, and must not become an answer. So the member exits, and the others go on.
fn or_exit<T>(result: fjall::Result<T>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("raftring-redis: the database fails ({error}): make room on its disk, or rejoin with an empty directory");
        process::exit(1)
    })
}

fn first_bytes(bytes: &[u8]) -> [u8; 8] {
    *bytes.first_chunk().expect("each key and each index has eight bytes")
}

#[derive(Clone)]
pub(crate) struct Database {
    fjall: fjall::Database,
    keyspace: Keyspace,
    /// The size of the replicas that were deleted since the last compaction.
    garbage_bytes: Arc<AtomicU64>,
}

impl Database {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        // Raft's log has every write, so the journal may stay in its buffer until `sync_applied`.
        let builder = fjall::Database::builder(dir).manual_journal_persist(true);
        let fjall = builder.max_cached_files(Some(OPEN_FILES_MAX)).open().map_err(io::Error::other)?;
        let options =
            KeyspaceCreateOptions::default().manual_journal_persist(true).max_memtable_size(MEMTABLE_BYTES);
        let keyspace = fjall.keyspace("rows", || options).map_err(io::Error::other)?;
        Ok(Self { fjall, keyspace, garbage_bytes: Arc::default() })
    }

    fn rows(&self, replica: ReplicaKey) -> Rows {
        Rows { database: self.clone(), prefix: replica.0 }
    }

    /// A deletion only adds tombstones. Without later writes nothing else would free the space.
    fn compact_if_due(&self, deleted_bytes: u64) -> io::Result<()> {
        let garbage = self.garbage_bytes.fetch_add(deleted_bytes, Relaxed) + deleted_bytes;
        let size = self.keyspace.disk_space();
        let volume = rustix::fs::statvfs(self.keyspace.path())?;
        // A compaction copies the live rows, and must not fill the disk.
        let has_room = volume.f_bavail * volume.f_frsize > 2 * size.saturating_sub(garbage);
        if garbage > size / GARBAGE_DIVISOR && has_room {
            self.garbage_bytes.store(0, Relaxed);
            or_exit(self.keyspace.rotate_memtable_and_wait());
            or_exit(self.keyspace.major_compact());
            // fjall deletes the old tables at a later rotation.
            or_exit(self.keyspace.remove([0; 8]));
            or_exit(self.keyspace.rotate_memtable_and_wait());
        }
        Ok(())
    }
}

impl SharedDatabase for Database {
    type State = Store;

    fn open(&self, _shard: u16, key: ReplicaKey) -> io::Result<Store> {
        Ok(Store::open(self.rows(key)))
    }

    fn replicas(&self) -> io::Result<Vec<ReplicaKey>> {
        let mut replicas = Vec::new();
        let mut from = Some(0_u64);
        while let Some(row) = from.and_then(|from| self.keyspace.range(from.to_be_bytes()..).next()) {
            let prefix = first_bytes(&or_exit(row.key()));
            replicas.push(ReplicaKey(prefix));
            from = u64::from_be_bytes(prefix).checked_add(1);
        }
        Ok(replicas)
    }

    fn delete(&self, key: ReplicaKey) -> io::Result<()> {
        self.compact_if_due(self.rows(key).clear())
    }
}

/// The rows of one replica. Their names are not empty.
pub(crate) struct Rows {
    database: Database,
    prefix: [u8; 8],
}

impl Rows {
    fn key(&self, name: &[u8]) -> Vec<u8> {
        [&self.prefix, name].concat()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Slice> {
        or_exit(self.database.keyspace.get(self.key(name)))
    }

    pub(crate) fn applied(&self) -> u64 {
        self.get(&[]).map_or(0, |index| u64::from_be_bytes(first_bytes(&index)))
    }

    /// Stores the index of the last write in one transaction with the row that it changes. A change without a value deletes.
    pub(crate) fn commit(&self, applied: u64, change: Option<(&[u8], Option<&[u8]>)>) {
        let Database { fjall, keyspace, .. } = &self.database;
        let mut batch = fjall.batch();
        batch.insert(keyspace, self.prefix, applied.to_be_bytes());
        match change {
            Some((name, Some(value))) => batch.insert(keyspace, self.key(name), value),
            Some((name, None)) => batch.remove(keyspace, self.key(name)),
            None => {}
        }
        or_exit(batch.commit());
    }

    /// Returns the names and values from this name on, in order. Later changes do not show.
    pub(crate) fn scan(&self, from: &[u8]) -> impl Iterator<Item = (Slice, Slice)> + Send + use<> {
        let prefix_bytes = self.prefix.len();
        let end = u64::from_be_bytes(self.prefix).checked_add(1).map(|next| next.to_be_bytes().to_vec());
        let start = if from.is_empty() { Excluded(self.key(from)) } else { Included(self.key(from)) };
        let range = (start, end.map_or(Unbounded, Excluded));
        self.database.fjall.snapshot().range(&self.database.keyspace, range).map(move |row| {
            let (key, value) = or_exit(row.into_inner());
            (key[prefix_bytes..].into(), value)
        })
    }

    /// Deletes the index first, so that a replica that is half deleted counts as empty. Returns the size of the rows.
    pub(crate) fn clear(&self) -> u64 {
        let keyspace = &self.database.keyspace;
        let mut bytes = 0;
        for row in keyspace.prefix(self.prefix) {
            let (key, value) = or_exit(row.into_inner());
            bytes += (key.len() + value.len()) as u64;
            or_exit(keyspace.remove(key));
        }
        bytes
    }

    pub(crate) fn sync(&self) {
        or_exit(self.database.fjall.persist(PersistMode::SyncData));
    }
}
