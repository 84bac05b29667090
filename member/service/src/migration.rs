//! Migrates a database in redb's file format 2, which the service wrote up to 0.9.0, to format 3.
//!
//! redb 2.6 converts a copy, which replaces the original when it is complete and durable. So a crash at any point leaves one
//! of the two files whole, and the next start begins again.

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::panic::catch_unwind;
use std::path::Path;

use redb::{DatabaseError, StorageError};

use crate::store::{CACHE_BYTES, open_database};

/// Whether a database could not be opened because it needs [`migrate`].
pub(crate) fn is_needed(error: &(dyn Error + 'static)) -> bool {
    matches!(error.downcast_ref(), Some(DatabaseError::UpgradeRequired(_)))
}

/// The caller must hold the lock of the data directory. Its next `raftring_redb::open` makes the rename durable.
pub(crate) fn migrate(path: &Path) -> Result<(), DatabaseError> {
    // A symbolic link may lead to another disk, on which the database must stay.
    let original = fs::canonicalize(path)?;
    let copy = original.with_added_extension("migrating");
    tracing::info!("migrating {} to redb's file format 3, which needs space for a copy", original.display());
    if let Err(error) = write_converted_copy(&original, &copy) {
        // The copy may have filled the disk.
        let _ = fs::remove_file(&copy);
        return Err(error);
    }
    fs::rename(copy, &original)?;
    tracing::info!("migrated {}", original.display());
    Ok(())
}

fn write_converted_copy(original: &Path, copy: &Path) -> Result<(), DatabaseError> {
    // `fs::copy` would keep the mode of the original, which all users could read.
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(copy)?;
    io::copy(&mut File::open(original)?, &mut file)?;
    let metadata = fs::metadata(original)?;
    // Only root may give a file away. Any other user can open its own copy.
    let _ = chown(copy, Some(metadata.uid()), Some(metadata.gid()));
    file.sync_all()?;
    // redb 2.6 panics at some kinds of damage, such as a file that is cut short.
    catch_unwind(|| convert(copy))
        .map_err(|_| StorageError::Corrupted("redb 2.6 cannot read the file".to_owned()))??;
    open_database(copy)?.close()
}

fn convert(path: &Path) -> Result<(), StorageError> {
    let mut database = redb_2::Database::builder().set_cache_size(CACHE_BYTES).open(path).map_err(failed)?;
    // The conversion commits, so it would build on pages that are damaged.
    database.check_integrity().map_err(failed)?;
    database.upgrade().map_err(failed)?;
    Ok(())
}

/// Keeps errors of the operating system apart from damage, because their cures differ.
fn failed(error: impl Into<redb_2::Error>) -> StorageError {
    match error.into() {
        redb_2::Error::Io(cause) => StorageError::Io(cause),
        redb_2::Error::Corrupted(cause) => StorageError::Corrupted(cause),
        error => StorageError::Corrupted(error.to_string()),
    }
}
