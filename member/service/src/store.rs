//! The state machine: what the member needs of a database.

use std::error::Error;
use std::io::{self, BufRead, Write};
use std::path::Path;

use raftring_member::{Entry, Failure, FrozenView, StateMachine};
use redb::{CommitError, Database, DatabaseError, Durability, ReadableDatabase, StorageError, TableError};

use crate::changes::Changes;
use crate::command::{self, Answer};
use crate::tables::{Tables, View};
use crate::{Result, migration};

/// The database is in the member's data directory, so that both are deleted together.
pub(crate) const FILE: &str = "kv.redb";

pub(crate) const CACHE_BYTES: usize = 128 << 20;

/// The log makes writes durable, so commits need no fsync. But only a durable commit frees the pages of the one before it.
const UNSYNCED_WRITES_MAX: usize = 256;

pub(crate) struct Store {
    database: Database,
    unsynced_writes: usize,
    history_bytes_max: u64,
    changes: Changes,
}

impl Store {
    /// Also opens the database of an earlier release. The caller must hold the lock of the directory.
    pub(crate) fn open_or_migrate(
        dir: &Path,
        history_bytes_max: Option<u64>,
        changes: Changes,
    ) -> Result<Self> {
        match Self::open(dir, history_bytes_max, changes.clone()) {
            Err(error) if migration::is_needed(&*error) => migration::migrate(&dir.join(FILE))?,
            result => return result,
        }
        Self::open(dir, history_bytes_max, changes)
    }

    pub(crate) fn open(dir: &Path, history_bytes_max: Option<u64>, changes: Changes) -> Result<Self> {
        let database = open_database(&dir.join(FILE))?;
        Tables::update(database.begin_write()?, |tables| tables.count_history())?;
        let history_bytes_max = history_bytes_max.unwrap_or(u64::MAX);
        Ok(Self { database, unsynced_writes: 0, history_bytes_max, changes })
    }

    pub(crate) fn view(&self) -> Result<View> {
        Ok(View(self.database.begin_read()?))
    }

    fn commit(&mut self, writes: &[Entry<'_>]) -> Result<Vec<Answer>> {
        let mut transaction = self.database.begin_write()?;
        self.unsynced_writes += writes.len();
        if self.unsynced_writes < UNSYNCED_WRITES_MAX {
            transaction.set_durability(Durability::None)?;
        } else {
            self.unsynced_writes = 0;
        }
        Tables::update(transaction, |tables| {
            let answers = writes.iter().map(|write| command::apply(tables, &self.changes, write));
            let answers = answers.collect::<Result<_>>()?;
            tables.trim_history(self.history_bytes_max)?;
            Ok(answers)
        })
    }
}

/// Checks the whole database, because redb verifies no checksum when it reads. After a crash this also rewrites it.
pub(crate) fn open_database(path: &Path) -> Result<Database, DatabaseError> {
    raftring_redb::open(
        Database::builder().set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true),
        path,
    )
}

impl StateMachine for Store {
    type Answer = Answer;

    fn apply(&mut self, write: Entry<'_>) -> Answer {
        self.apply_all(&[write]).next().expect("each write has an answer")
    }

    /// A panic stops this member, and the others go on.
    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = Answer> {
        self.commit(writes).expect("cannot apply").into_iter()
    }

    fn applied(&self) -> u64 {
        self.view().and_then(|view| view.meta()).expect("cannot read the database").applied
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.database.begin_write().map_err(io::Error::other)?.commit().map_err(io::Error::other)?;
        Ok(true)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let view = self.view();
        Some(Box::new(move |to| view.and_then(|view| view.save(to)).map_err(io::Error::other)))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.view().and_then(|view| view.save(to)).map_err(io::Error::other)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let transaction = self.database.begin_write().map_err(io::Error::other)?;
        Tables::restore(transaction, from).map_err(with_io_kind)?;
        self.changes.wake_all();
        Ok(self)
    }
}

/// The I/O error inside an error of redb, which has no `source`.
fn io_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    let storage_error = if let Some(TableError::Storage(inner)) = error.downcast_ref() {
        inner
    } else if let Some(CommitError::Storage(inner)) = error.downcast_ref() {
        inner
    } else if let Some(DatabaseError::Storage(inner)) = error.downcast_ref() {
        inner
    } else {
        error.downcast_ref()?
    };
    if let StorageError::Io(cause) = storage_error { Some(cause) } else { None }
}

/// Keeps the kind of an I/O error inside redb, so that the member recognizes a full disk.
fn with_io_kind(error: Box<dyn Error + Send + Sync>) -> io::Error {
    io::Error::new(io_cause(&*error).map_or(io::ErrorKind::Other, io::Error::kind), error)
}

/// What helps if the database cannot be opened. An error of the operating system does not mean that the file is damaged.
pub(crate) fn cure_of_open(error: &(dyn Error + 'static)) -> String {
    let Some(errno) = io_cause(error).and_then(io::Error::raw_os_error) else {
        return "if it is damaged and a majority of the members runs without this one, move the directory away and start again"
            .to_owned();
    };
    let cure = Failure::from(io::Error::from_raw_os_error(errno)).cure();
    Vec::from_iter(cure.iter().map(ToString::to_string)).join(", or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_the_system_refuses_to_open_is_not_taken_for_damaged() {
        let cure = |cause: io::Error| cure_of_open(&DatabaseError::Storage(StorageError::Io(cause)));
        assert!(cure(rustix::io::Errno::ACCESS.into()).contains("the owner"));
        assert!(cure(rustix::io::Errno::MFILE.into()).contains("open files"));
        assert!(cure(io::ErrorKind::InvalidData.into()).contains("move the directory away"));
    }

    #[test]
    fn a_full_disk_keeps_its_kind() {
        let full = || StorageError::Io(io::ErrorKind::StorageFull.into());
        for error in [full().into(), TableError::Storage(full()).into(), CommitError::Storage(full()).into()]
        {
            assert_eq!(with_io_kind(error).kind(), io::ErrorKind::StorageFull);
        }
    }
}
