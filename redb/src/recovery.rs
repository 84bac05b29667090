//! Prepares the storage for redb's recovery, which trusts everything that it reads.
//!
//! After a failed fsync Linux keeps the pages in its cache and marks them clean. redb would find their checksums valid, and
//! build later commits on pages that a power cut loses.

use std::fs::File;
use std::io;
use std::ops::Range;

use redb::{BackendError, StorageBackend};
use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::io::Errno;

/// A file of redb's formats 2 and 3 begins with these bytes and a byte of flags, as the design document of redb specifies.
const MAGIC: &[u8] = b"redb\x1a\x0a\xa9\x0d\x0a";

/// The flag of a file that was not closed.
const RECOVERY_REQUIRED: u8 = 2;

/// The bytes that are rewritten at a time.
const REWRITE_BYTES_MAX: usize = 1 << 20;

/// After a crash, makes everything that can be read from a file durable. `storage` is the same file.
pub(super) fn rewrite_file(file: &File, storage: &impl StorageBackend) -> Result<(), BackendError> {
    if !has_crashed(storage)? {
        return Ok(());
    }
    // Holes stay holes: the disk may be nearly full.
    let mut end = 0;
    loop {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            start => start.map_err(io::Error::from)?,
        };
        end = seek(file, SeekFrom::Hole(start)).map_err(io::Error::from)?;
        rewrite(storage, start..end)?;
    }
    storage.sync_data()?;
    // Evict the page cache, so that redb checks what is on disk. Evicting without the rewrite can leave pages
    // that ext4 refuses to read.
    Ok(fadvise(file, 0, None, Advice::DontNeed).map_err(io::Error::from)?)
}

/// After a crash, makes everything that can be read from the application's storage durable.
pub(super) fn rewrite_backend(storage: &impl StorageBackend) -> Result<(), BackendError> {
    if !has_crashed(storage)? {
        return Ok(());
    }
    rewrite(storage, 0..storage.len()?)?;
    storage.sync_data()
}

fn has_crashed(storage: &impl StorageBackend) -> Result<bool, BackendError> {
    let mut header = [0; MAGIC.len() + 1];
    if storage.len()? < header.len() as u64 {
        return Ok(false);
    }
    storage.read(0, &mut header)?;
    let [magic @ .., flags] = header;
    Ok(magic == MAGIC && flags & RECOVERY_REQUIRED != 0)
}

/// Marks pages dirty. Their bytes do not change, so a crash in here does no harm.
fn rewrite(storage: &impl StorageBackend, range: Range<u64>) -> Result<(), BackendError> {
    range.clone().step_by(REWRITE_BYTES_MAX).try_for_each(|offset| {
        let mut bytes = vec![0; (range.end - offset).min(REWRITE_BYTES_MAX as u64) as usize];
        storage.read(offset, &mut bytes)?;
        storage.write(offset, &bytes)
    })
}
