//! The one database of a member, and the rows of one replica in it.
//!
//! ```text
//!   key                              value
//!   replica key                      the index of the replica's last write
//!   replica key, name of a row       the row
//! ```
//!
//! All rows are in one keyspace with one journal, so a crash keeps a change only with all earlier ones.

use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::path::Path;

use fjall::{Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Slice};
use raftring_member::{ReplicaKey, SharedDatabase};

use crate::store::Store;

const MEMTABLE_BYTES: u64 = 16 << 20;
const OPEN_FILES_MAX: usize = 64;

#[derive(Clone)]
pub(crate) struct Database {
    fjall: fjall::Database,
    keyspace: Keyspace,
}

impl Database {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        // Raft's log has every write, so the journal may stay in its buffer until `sync_applied`.
        let builder = fjall::Database::builder(dir).manual_journal_persist(true);
        let fjall = builder.max_cached_files(Some(OPEN_FILES_MAX)).open().map_err(io::Error::other)?;
        let options = || {
            KeyspaceCreateOptions::default().manual_journal_persist(true).max_memtable_size(MEMTABLE_BYTES)
        };
        let keyspace = fjall.keyspace("rows", options).map_err(io::Error::other)?;
        Ok(Self { fjall, keyspace })
    }

    fn rows(&self, replica: ReplicaKey) -> Rows {
        Rows { database: self.clone(), prefix: replica.0 }
    }
}

impl SharedDatabase for Database {
    type State = Store;

    fn open(&self, _shard: u16, key: ReplicaKey) -> io::Result<Store> {
        Store::open(self.rows(key))
    }

    fn replicas(&self) -> io::Result<Vec<ReplicaKey>> {
        let mut replicas = Vec::new();
        let mut from = Some(0_u64);
        while let Some(row) = from.and_then(|from| self.keyspace.range(from.to_be_bytes()..).next()) {
            let key = row.key().map_err(io::Error::other)?;
            let prefix = *key.first_chunk().ok_or(io::ErrorKind::InvalidData)?;
            replicas.push(ReplicaKey(prefix));
            from = u64::from_be_bytes(prefix).checked_add(1);
        }
        Ok(replicas)
    }

    fn delete(&self, key: ReplicaKey) -> io::Result<()> {
        self.rows(key).clear()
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

    pub(crate) fn get(&self, name: &[u8]) -> io::Result<Option<Slice>> {
        self.database.keyspace.get(self.key(name)).map_err(io::Error::other)
    }

    pub(crate) fn applied(&self) -> io::Result<u64> {
        let Some(index) = self.get(&[])? else { return Ok(0) };
        Ok(u64::from_be_bytes(*index.first_chunk().ok_or(io::ErrorKind::InvalidData)?))
    }

    /// Stores the index of the last write in one transaction with the row that it changes. A change without a value deletes.
    pub(crate) fn commit(&self, applied: u64, change: Option<(&[u8], Option<&[u8]>)>) -> io::Result<()> {
        let Database { fjall, keyspace } = &self.database;
        let mut batch = fjall.batch();
        batch.insert(keyspace, self.prefix, applied.to_be_bytes());
        match change {
            Some((name, Some(value))) => batch.insert(keyspace, self.key(name), value),
            Some((name, None)) => batch.remove(keyspace, self.key(name)),
            None => {}
        }
        batch.commit().map_err(io::Error::other)
    }

    /// Returns the names and values from this name on, in order. Later changes do not show.
    pub(crate) fn scan(
        &self,
        from: &[u8],
    ) -> impl Iterator<Item = io::Result<(Slice, Slice)>> + Send + use<> {
        let prefix_bytes = self.prefix.len();
        let end = u64::from_be_bytes(self.prefix).checked_add(1).map(|next| next.to_be_bytes().to_vec());
        let start = if from.is_empty() { Excluded(self.key(from)) } else { Included(self.key(from)) };
        let range = (start, end.map_or(Unbounded, Excluded));
        self.database.fjall.snapshot().range(&self.database.keyspace, range).map(move |row| {
            let (key, value) = row.into_inner().map_err(io::Error::other)?;
            Ok((key[prefix_bytes..].into(), value))
        })
    }

    /// Deletes the index first, so that a replica that is half deleted counts as empty.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let keyspace = &self.database.keyspace;
        let remove = |row: fjall::Guard| keyspace.remove(row.key()?);
        keyspace.prefix(self.prefix).try_for_each(remove).map_err(io::Error::other)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.database.fjall.persist(PersistMode::SyncData).map_err(io::Error::other)
    }
}
