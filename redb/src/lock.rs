//! Locks the storage before redb does, because a rewrite beside another writer would undo that writer's changes.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::ops::Bound::Unbounded;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};

/// Only its owner can read and write a new file.
const FILE_MODE: u32 = 0o600;

/// A file that no release of redb can open until it is closed.
///
/// redb 5 holds only byte-range locks, and redb 2.6 looks only for an `flock`. This holds both, so that an earlier build of the
/// program cannot write to the file beside a later one. redb takes no further locks, because this backend offers it none.
#[derive(Debug)]
pub(super) struct LockedFile {
    storage: FileBackend,
    file: File,
}

impl LockedFile {
    pub(super) fn open(path: &Path) -> Result<Self, DatabaseError> {
        Self::open_with(path, &mut File::options())
    }

    pub(super) fn open_or_create(path: &Path) -> Result<Self, DatabaseError> {
        Self::open_with(path, File::options().create(true).truncate(false).mode(FILE_MODE))
    }

    fn open_with(path: &Path, options: &mut OpenOptions) -> Result<Self, DatabaseError> {
        let file = options.read(true).write(true).open(path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DatabaseError::DatabaseAlreadyOpen,
            TryLockError::Error(error) => error.into(),
        })?;
        let storage = FileBackend::new(file.try_clone()?);
        lock(&storage)?;
        Ok(Self { storage, file })
    }
}

impl StorageBackend for LockedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.storage.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.storage.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.storage.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.storage.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.storage.write(offset, data)
    }

    /// Unlocks explicitly, because a read transaction or a forked process may keep the descriptor open.
    fn close(&self) -> Result<(), BackendError> {
        self.storage.close()?;
        Ok(self.file.unlock()?)
    }
}

/// Runs `work` while all of the application's storage is locked, if that has locks.
pub(super) fn while_locked(
    storage: &impl StorageBackend,
    work: impl FnOnce() -> Result<(), BackendError>,
) -> Result<(), DatabaseError> {
    let is_locked = lock(storage)?;
    let result = work();
    if is_locked {
        storage.unlock_range(Unbounded, Unbounded)?;
    }
    Ok(result?)
}

/// Locks all bytes. Returns false if the storage has no locks.
fn lock(storage: &impl StorageBackend) -> Result<bool, DatabaseError> {
    match storage.try_lock_range(Unbounded, Unbounded) {
        Ok(true) => Ok(true),
        Ok(false) => Err(DatabaseError::DatabaseAlreadyOpen),
        Err(BackendError::Unsupported) => Ok(false),
        // A backend may say it in either way.
        Err(BackendError::Io(error)) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
        Err(error) => Err(error.into()),
    }
}
