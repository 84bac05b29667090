//! Creates and opens the database, with the settings and the tables of a log.

use std::io::{self, Write};
use std::path::Path;

use raftring::internals::private_files;
use redb::{
    Builder, Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend, TableHandle,
};
use tracing::subscriber::NoSubscriber;

use super::migration::POSTCARD_LOG;
use super::{DiskError, OWNER, STATE, failed};

/// The size of redb's page cache.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// Accepts a file that has nothing but its owner, so that a creation can be repeated after a kill.
pub(super) fn create(path: &Path) -> Result<Database, DiskError> {
    let database = raftring_redb::open(&builder(), path).map_err(failed)?;
    if has_data(&database).map_err(failed)? {
        return Err(DiskError::Exists(path.to_owned()));
    }
    accept(database, path)
}

pub(super) fn open(path: &Path) -> Result<Database, DiskError> {
    let database = raftring_redb::open_existing(&builder(), path).map_err(failed)?;
    accept(database.ok_or_else(|| DiskError::Missing(path.to_owned()))?, path)
}

/// Opens the application's storage.
pub(super) fn with_backend(backend: impl StorageBackend) -> Result<Database, DiskError> {
    raftring_redb::with_backend(&builder(), backend).map_err(failed)
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES_MAX);
    // redb verifies no checksum when it reads, so the member would apply and replicate a damaged entry.
    builder.set_check_integrity_on_open(true);
    builder
}

/// Refuses the database of another program, which would pass for an empty log, and makes the file private.
fn accept(database: Database, path: &Path) -> Result<Database, DiskError> {
    if is_foreign(&database).map_err(failed)? {
        return Err(DiskError::Invalid("it has the tables of another program".to_owned()));
    }
    if let Some(exposure) = private_files::close(path) {
        warn(&exposure.to_string());
    }
    Ok(database)
}

fn has_data(database: &Database) -> Result<bool, redb::Error> {
    let transaction = database.begin_read()?;
    for table in transaction.list_tables()? {
        let has_owner = table.name() == STATE.name() && transaction.open_table(STATE)?.get(OWNER)?.is_some();
        if transaction.open_untyped_table(table)?.len()? > u64::from(has_owner) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A file has no table at all if its creation was killed before the first commit. Otherwise the file of any release has
/// a table with the name of the first releases' log.
fn is_foreign(database: &Database) -> Result<bool, redb::Error> {
    let tables = Vec::from_iter(database.begin_read()?.list_tables()?);
    Ok(!tables.is_empty() && tables.iter().all(|table| table.name() != POSTCARD_LOG.name()))
}

/// Logs where openraft does, or to standard error if the application has no subscriber.
fn warn(text: &str) {
    if tracing::dispatcher::get_default(|subscriber| subscriber.is::<NoSubscriber>()) {
        let _ = writeln!(io::stderr(), "{text}");
    } else {
        tracing::warn!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::{assert_matches, fs};

    use raftring::{ClusterId, MemberId};
    use redb::TableDefinition;
    use tempfile::TempDir;

    use super::super::{Store, VOTE, commit};
    use super::*;

    const MEMBER: MemberId = MemberId(2);
    const CLUSTER: ClusterId = ClusterId(7);
    const STORED_VOTE: &str = "the vote of this member";

    fn new_path() -> (TempDir, PathBuf) {
        let dir = TempDir::new().expect("a directory");
        let path = dir.path().join("log");
        (dir, path)
    }

    async fn create_with_vote(path: &Path) {
        Store::create(path, MEMBER, CLUSTER)
            .expect("a new file")
            .save(VOTE, &STORED_VOTE)
            .await
            .expect("the disk works");
    }

    #[test]
    fn a_missing_or_empty_file_is_not_opened() {
        let (dir, path) = new_path();
        assert_matches!(open(&path), Err(DiskError::Missing(missing)) if missing == path);
        assert_matches!(open(&path.join("unmounted")), Err(DiskError::Missing(_)));
        assert_matches!(create(&path.join("unmounted")), Err(DiskError::Io(_)));
        assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 0);

        fs::write(&path, "").expect("a file");
        assert_matches!(open(&path), Err(DiskError::Missing(_)));
    }

    #[test]
    fn a_creation_that_is_killed_at_any_step_can_be_repeated() {
        let (_dir, path) = new_path();
        let unfinished = path.with_added_extension("unfinished");
        fs::write(&unfinished, [0; 5000]).expect("a file");
        assert_matches!(open(&path), Err(DiskError::Missing(_)));

        // The file has its name, but no tables.
        let first = create(&path).expect("it begins again");
        assert!(!unfinished.exists());
        assert_matches!(create(&path), Err(DiskError::InUse));
        assert_matches!(open(&path), Err(DiskError::InUse));
        drop(first);
        open(&path).expect("it is closed");

        Store::create(&path, MEMBER, CLUSTER).expect("it gets its tables");
        Store::create(&path, MEMBER, CLUSTER).expect("they have nothing but the owner");
    }

    #[tokio::test]
    async fn a_file_with_data_is_not_created_again() {
        let (_dir, path) = new_path();
        create_with_vote(&path).await;
        assert_matches!(create(&path), Err(DiskError::Exists(_)));
        let vote: Option<String> =
            Store::open(&path, MEMBER, CLUSTER).and_then(|store| store.load(VOTE)).expect("it is whole");
        assert_eq!(vote.as_deref(), Some(STORED_VOTE));
    }

    #[test]
    fn the_file_of_another_member_or_cluster_is_refused() {
        let (_dir, path) = new_path();
        Store::create(&path, MEMBER, CLUSTER).expect("a new file");
        for way in [Store::open, Store::create] {
            for (member, cluster) in [(MemberId(3), CLUSTER), (MEMBER, ClusterId(8))] {
                assert_matches!(
                    way(&path, member, cluster),
                    Err(DiskError::OtherOwner { cluster: CLUSTER, member: MEMBER })
                );
            }
        }
        Store::open(&path, MEMBER, CLUSTER).expect("it is the owner");
    }

    #[test]
    fn the_file_of_another_program_is_refused() {
        let (_dir, path) = new_path();
        let other = TableDefinition::<u64, u64>::new("other");
        let database = Database::create(&path).expect("a database");
        commit(&database, |change| Ok(change.open_table(other).map(drop)?)).expect("a table");
        drop(database);
        for way in [create, open] {
            assert_matches!(way(&path), Err(DiskError::Invalid(_)));
        }

        fs::write(&path, "of another program").expect("a file");
        for way in [create, open] {
            assert_matches!(way(&path), Err(DiskError::Invalid(_)));
        }
        assert_eq!(fs::read_to_string(&path).expect("it is there"), "of another program");
    }

    #[tokio::test]
    async fn a_file_that_was_damaged_while_it_was_closed_is_refused() {
        let (_dir, path) = new_path();
        create_with_vote(&path).await;
        let mut bytes = fs::read(&path).expect("the file");
        let at = bytes.windows(STORED_VOTE.len()).position(|part| part == STORED_VOTE.as_bytes());
        bytes[at.expect("the vote")] ^= 1;
        fs::write(&path, bytes).expect("it is ours");
        assert_matches!(open(&path), Err(DiskError::Invalid(_)));
    }
}
