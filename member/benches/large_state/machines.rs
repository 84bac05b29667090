//! Two stores of values of 4 KiB: one in memory, and one on redb. A write is a value that begins with its key.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raftring_member::{Entry, FrozenView, StateMachine};
use redb::backends::FileBackend;
use redb::{
    BackendError, Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition,
};

pub(crate) const VALUE_BYTES: usize = 4 << 10;
const CACHE_BYTES: usize = 64 << 20;

/// What redb has written in this process, and how often a state was restored.
pub(crate) static DATABASE_BYTES: AtomicU64 = AtomicU64::new(0);
pub(crate) static RESTORES: AtomicU64 = AtomicU64::new(0);

type Failed = Box<dyn std::error::Error + Send + Sync>;

pub(crate) trait Store: StateMachine<Answer = ()> {
    fn open(dir: &Path) -> Result<Self, Failed>;
}

fn key(value: &[u8]) -> u64 {
    value.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

fn for_each_value(
    from: &mut dyn BufRead,
    mut take: impl FnMut(&[u8]) -> Result<(), Failed>,
) -> Result<(), Failed> {
    RESTORES.fetch_add(1, Relaxed);
    let mut value = [0; VALUE_BYTES];
    while !from.fill_buf()?.is_empty() {
        from.read_exact(&mut value)?;
        take(&value)?;
    }
    Ok(())
}

/// Its clones share the values, so a copy is cheap and frozen. Keys begin at 0 and have no gaps.
#[derive(Clone, Default)]
pub(crate) struct InMemory(Vec<Arc<[u8]>>);

impl InMemory {
    fn set(&mut self, value: &[u8]) {
        match self.0.get_mut(key(value) as usize) {
            Some(old) => *old = value.into(),
            None => self.0.push(value.into()),
        }
    }
}

impl Store for InMemory {
    fn open(_: &Path) -> Result<Self, Failed> {
        Ok(Self::default())
    }
}

impl StateMachine for InMemory {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.set(write.data);
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|value| to.write_all(value))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut state = Self::default();
        let set = |value: &[u8]| {
            state.set(value);
            Ok(())
        };
        for_each_value(from, set).map_err(io::Error::other)?;
        Ok(state)
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

const VALUES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("values");
const APPLIED: TableDefinition<'_, (), u64> = TableDefinition::new("applied");

pub(crate) struct OnRedb(Database);

impl OnRedb {
    /// One transaction, which has the index of its last write.
    fn update(
        &self,
        applied: u64,
        change: impl FnOnce(&mut redb::Table<'_, u64, &[u8]>) -> Result<(), Failed>,
    ) -> Result<(), Failed> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        change(&mut transaction.open_table(VALUES)?)?;
        transaction.open_table(APPLIED)?.insert((), applied)?;
        Ok(transaction.commit()?)
    }
}

fn applied(transaction: &ReadTransaction) -> Result<u64, Failed> {
    Ok(transaction.open_table(APPLIED)?.get(())?.map_or(0, |index| index.value()))
}

fn save(transaction: &ReadTransaction, to: &mut dyn Write) -> Result<(), Failed> {
    to.write_all(&applied(transaction)?.to_le_bytes())?;
    transaction.open_table(VALUES)?.iter()?.try_for_each(|row| Ok(to.write_all(row?.1.value())?))
}

impl Store for OnRedb {
    fn open(dir: &Path) -> Result<Self, Failed> {
        std::fs::create_dir_all(dir)?;
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(dir.join("values.redb"))?;
        let store = Self(
            Database::builder()
                .set_cache_size(CACHE_BYTES)
                .create_with_backend(Counted(FileBackend::new(file)))?,
        );
        store.update(0, |_| Ok(()))?;
        Ok(store)
    }
}

impl StateMachine for OnRedb {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.apply_all(&[write]).for_each(drop);
    }

    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = ()> {
        let last = writes.last().expect("a batch is not empty").index;
        self.update(last, |values| {
            writes.iter().try_for_each(|write| Ok(values.insert(key(write.data), write.data).map(drop)?))
        })
        .expect("the database works");
        writes.iter().map(drop)
    }

    fn applied(&self) -> u64 {
        self.0.begin_read().map_err(Failed::from).and_then(|it| applied(&it)).expect("the database works")
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.0.begin_write().map_err(io::Error::other)?.commit().map_err(io::Error::other)?;
        Ok(true)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        save(&self.0.begin_read().map_err(io::Error::other)?, to).map_err(io::Error::other)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let transaction = self.0.begin_read().ok()?;
        Some(Box::new(move |to| save(&transaction, to).map_err(io::Error::other)))
    }

    /// No key is ever removed, so the snapshot has all keys that the database has.
    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut applied = [0; 8];
        from.read_exact(&mut applied)?;
        self.update(u64::from_le_bytes(applied), |values| {
            for_each_value(from, |value| Ok(values.insert(key(value), value).map(drop)?))
        })
        .map_err(io::Error::other)?;
        Ok(self)
    }
}

/// Counts what redb writes, which is not the member's.
#[derive(Debug)]
struct Counted(FileBackend);

impl StorageBackend for Counted {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.0.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        DATABASE_BYTES.fetch_add(data.len() as u64, Relaxed);
        self.0.write(offset, data)
    }
}
