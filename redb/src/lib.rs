//! Opens a database of redb 2.6, so that a kill, a power cut or a failed fsync at any time leaves a file that can be opened
//! again, with all durable commits. The file format is redb's own. Linux only.

mod recovery;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError, StorageBackend};

/// Opens a file or creates it, in place of [`Builder::create`]. After a crash this rewrites the whole file.
///
/// A new file is renamed into place when it is complete, because redb refuses a half-initialised file. Until then its name ends
/// in `.unfinished`.
pub fn open(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let database = if has_data(path)? { reopen(builder, path)? } else { create(builder, path)? };
    // Also for an existing file: the process that renamed it may have been killed before this fsync.
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or_else(|| Path::new(".")))?.sync_all()?;
    Ok(database)
}

/// The same for the application's storage, in place of [`Builder::create_with_backend`].
pub fn with_backend(builder: &Builder, backend: impl StorageBackend) -> Result<Database, DatabaseError> {
    recovery::rewrite_backend(&backend)?;
    database(builder, backend)
}

fn reopen(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let locked = lock(path)?;
    recovery::rewrite_file(&File::open(path)?, &locked)?;
    database(builder, locked)
}

fn create(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let new = unfinished(path);
    let file = lock(&new)?;
    if has_data(path)? {
        // Another process has created it meanwhile.
        return Err(DatabaseError::DatabaseAlreadyOpen);
    }
    file.set_len(0)?;
    let database = database(builder, file)?;
    fs::rename(new, path)?;
    Ok(database)
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".unfinished");
    name.into()
}

fn has_data(path: &Path) -> io::Result<bool> {
    match fs::metadata(path) {
        Ok(file) => Ok(file.len() > 0 || !file.is_file()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn lock(path: &Path) -> Result<FileBackend, DatabaseError> {
    FileBackend::new(File::options().read(true).write(true).create(true).truncate(false).open(path)?)
}

fn database(builder: &Builder, backend: impl StorageBackend) -> Result<Database, DatabaseError> {
    recovery::check_length(&backend)?;
    recovery::replace_torn_slot(&backend)?;
    builder.create_with_backend(DurableLength(backend))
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
