//! Locks, modes, and files that are cut short. The tests of openraft's `Disk` and of the reference service have the crashes.

use std::assert_matches;
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTableMetadata, TableDefinition};
use tempfile::TempDir;

const ROWS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("rows");
const PAGE_BYTES: usize = 4096;

fn new_path() -> (TempDir, PathBuf) {
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("test.redb");
    (dir, path)
}

fn open(path: &Path) -> Result<Database, DatabaseError> {
    crate::open(&Database::builder(), path)
}

fn open_as_backend(path: &Path) -> Result<Database, DatabaseError> {
    let file = File::options().read(true).write(true).open(path).expect("the file");
    crate::with_backend(&Database::builder(), FileBackend::new(file))
}

fn insert(database: &Database, key: u64, value: &[u8]) {
    let transaction = database.begin_write().expect("a transaction");
    transaction.open_table(ROWS).expect("the table").insert(key, value).expect("a row");
    transaction.commit().expect("a commit");
}

fn count_rows(database: &Database) -> u64 {
    let transaction = database.begin_read().expect("a transaction");
    transaction.open_table(ROWS).expect("the table").len().expect("its length")
}

#[test]
fn a_new_file_is_private() {
    let (_dir, path) = new_path();
    drop(open(&path).expect("a new file"));
    assert_eq!(fs::metadata(path).expect("the file").mode() & 0o777, 0o600);
}

#[test]
fn a_file_that_is_open_is_neither_opened_nor_rewritten() {
    let ways = [open, open_as_backend, |path: &Path| Database::open(path)];
    let (_dir, path) = new_path();
    drop(open(&path).expect("a new file"));
    for first in ways {
        let _database = first(&path).expect("it is closed");
        let file = File::open(&path).expect("the file");
        file.set_modified(std::time::UNIX_EPOCH).expect("it is ours");
        for second in ways {
            assert_matches!(second(&path), Err(DatabaseError::DatabaseAlreadyOpen));
        }
        assert_eq!(file.metadata().and_then(|file| file.modified()).ok(), Some(std::time::UNIX_EPOCH));
    }
}

#[test]
fn the_flock_of_redb_2_and_our_lock_exclude_each_other() {
    let (_dir, path) = new_path();
    let database = open(&path).expect("a new file");
    let earlier_build = File::open(&path).expect("the file");
    assert_matches!(earlier_build.try_lock(), Err(TryLockError::WouldBlock));

    // This keeps the descriptor open.
    let _transaction = database.begin_read().expect("a transaction");
    drop(database);
    earlier_build.try_lock().expect("it is closed");
    assert_matches!(open(&path), Err(DatabaseError::DatabaseAlreadyOpen));
}

#[test]
fn a_file_that_is_cut_short_after_a_crash_loses_no_commit_silently() {
    let (_dir, path) = new_path();
    let database = open(&path).expect("a new file");
    insert(&database, 1, b"small");
    insert(&database, 2, &[7; 20 * PAGE_BYTES]);
    let crashed = fs::read(&path).expect("the file");
    drop(database);

    for length in (PAGE_BYTES..crashed.len()).step_by(PAGE_BYTES) {
        fs::write(&path, &crashed[..length]).expect("it is ours");
        let rows = open(&path).map(|database| count_rows(&database));
        assert_matches!(rows, Ok(2) | Err(_), "with {length} of {} bytes", crashed.len());
    }
    fs::write(&path, crashed).expect("it is ours");
    assert_eq!(count_rows(&open(&path).expect("it is whole")), 2);
}
