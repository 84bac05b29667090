//! Opens a database of redb 5, so that a kill, a power cut or a failed fsync at any time leaves a file that can be opened
//! again, with all durable commits. The file format is redb's own. Linux only.

mod lock;
mod recovery;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io;
use std::path::Path;

use redb::{Builder, Database, DatabaseError, StorageBackend};

use crate::lock::{LockedFile, while_locked};

/// Opens a file or creates it, in place of [`Builder::create`]. After a crash this rewrites the whole file.
///
/// A new file is renamed into place when it is complete, because redb refuses a half-initialised file. Until then its name ends
/// in `.unfinished`. It has mode 0600.
///
/// No other process can open the file until it is closed, so the builder must have the default [`redb::ConcurrencyMode`].
pub fn open(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let database = if has_data(path)? { reopen(builder, path)? } else { create(builder, path)? };
    sync_name(path)?;
    Ok(database)
}

/// Like [`open`], but never creates a database. Returns `None` if the file is missing or empty.
pub fn open_existing(builder: &Builder, path: &Path) -> Result<Option<Database>, DatabaseError> {
    if !has_data(path)? {
        return Ok(None);
    }
    let database = reopen(builder, path)?;
    sync_name(path)?;
    Ok(Some(database))
}

/// Like [`open`] for the application's storage, in place of [`Builder::create_with_backend`].
pub fn with_backend(builder: &Builder, backend: impl StorageBackend) -> Result<Database, DatabaseError> {
    while_locked(&backend, || recovery::rewrite_backend(&backend))?;
    builder.create_with_backend(backend)
}

fn reopen(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let locked = LockedFile::open(path)?;
    recovery::rewrite_file(&File::open(path)?, &locked)?;
    builder.create_with_backend(locked)
}

fn create(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let new = path.with_added_extension("unfinished");
    let locked = LockedFile::open_or_create(&new)?;
    if has_data(path)? {
        // Another process has created it meanwhile.
        return Err(DatabaseError::DatabaseAlreadyOpen);
    }
    locked.set_len(0)?;
    let database = builder.create_with_backend(locked)?;
    fs::rename(new, path)?;
    Ok(database)
}

/// An existing file needs this too, because the process that renamed it may have been killed before the fsync.
fn sync_name(path: &Path) -> io::Result<()> {
    fs::canonicalize(path)?.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

fn has_data(path: &Path) -> io::Result<bool> {
    match fs::metadata(path) {
        Ok(file) => Ok(file.len() > 0 || !file.is_file()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
