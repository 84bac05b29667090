//! Opens the database, so that a power cut at any time leaves a file that can be opened again.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Database, StorageBackend};

use super::{DiskError, failed, recovery};

/// The size of redb's page cache.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// Opens a file. A new file is renamed into place when it is complete, because redb refuses a
/// half-initialised file.
pub(super) fn open(path: &Path) -> Result<Database, DiskError> {
    let database = if has_data(path)? { reopen(path)? } else { create(path)? };
    // Also for an existing file: the process that renamed it may have been killed before this fsync.
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = File::open(folder.unwrap_or_else(|| Path::new(".")));
    folder.and_then(|folder| folder.sync_all()).map_err(DiskError::Io)?;
    Ok(database)
}

fn reopen(path: &Path) -> Result<Database, DiskError> {
    let locked = lock(path)?;
    File::open(path).and_then(|file| recovery::rewrite_file(&file, &locked)).map_err(DiskError::Io)?;
    database(locked)
}

fn create(path: &Path) -> Result<Database, DiskError> {
    let new = unfinished(path);
    let file = lock(&new)?;
    if has_data(path)? {
        // Another process has created it meanwhile.
        return Err(DiskError::InUse);
    }
    file.set_len(0).map_err(DiskError::Io)?;
    let database = database(file)?;
    fs::rename(new, path).map_err(DiskError::Io)?;
    Ok(database)
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".unfinished");
    name.into()
}

fn has_data(path: &Path) -> Result<bool, DiskError> {
    match fs::metadata(path) {
        Ok(file) => Ok(file.len() > 0 || !file.is_file()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(DiskError::Io(error)),
    }
}

fn lock(path: &Path) -> Result<FileBackend, DiskError> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path);
    FileBackend::new(file.map_err(DiskError::Io)?).map_err(failed)
}

/// Opens the application's storage.
pub(super) fn with_backend(backend: impl StorageBackend) -> Result<Database, DiskError> {
    recovery::rewrite_backend(&backend).map_err(DiskError::Io)?;
    database(backend)
}

fn database(backend: impl StorageBackend) -> Result<Database, DiskError> {
    recovery::replace_torn_slot(&backend).map_err(DiskError::Io)?;
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES_MAX).create_with_file_format_v3(true);
    builder.create_with_backend(DurableLength(backend)).map_err(failed)
}

/// Fsyncs each change of the file's length. redb writes a header with the new length before it fsyncs, and
/// panics when it opens a file that is shorter than its header says.
#[derive(Debug)]
struct DurableLength<B>(B);

impl<B: StorageBackend> StorageBackend for DurableLength<B> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.0.read(offset, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)?;
        self.0.sync_data(false)
    }

    fn sync_data(&self, eventual: bool) -> io::Result<()> {
        self.0.sync_data(eventual)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_file_is_replaced_and_others_are_left_alone() {
        let folder = std::env::temp_dir().join(format!("raftring-disk-{}", std::process::id()));
        let path = folder.join("log");
        assert!(matches!(open(&path), Err(DiskError::Io(_))), "the folder is missing");
        fs::create_dir(&folder).expect("a folder");

        fs::write(unfinished(&path), [0; 5000]).expect("a file");
        let first = open(&path).expect("it begins again");
        assert!(!unfinished(&path).exists());
        assert!(matches!(open(&path), Err(DiskError::InUse)));
        drop(first);
        open(&path).expect("it is closed");

        fs::write(&path, "of another program").expect("a file");
        assert!(matches!(open(&path), Err(DiskError::Invalid(_))));
        assert_eq!(fs::read_to_string(&path).expect("it is there"), "of another program");
        fs::remove_dir_all(folder).expect("it is ours");
    }
}
