//! Opens the database with the settings of a log.

use std::path::Path;

use redb::{Builder, Database, StorageBackend};

use super::{DiskError, failed};

/// The size of redb's page cache.
const CACHE_BYTES_MAX: usize = 64 << 20;

pub(super) fn open(path: &Path) -> Result<Database, DiskError> {
    raftring_redb::open(&builder(), path).map_err(failed)
}

/// Opens the application's storage.
pub(super) fn with_backend(backend: impl StorageBackend) -> Result<Database, DiskError> {
    raftring_redb::with_backend(&builder(), backend).map_err(failed)
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES_MAX);
    builder
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_unfinished_file_is_replaced_and_others_are_left_alone() {
        let dir = std::env::temp_dir().join(format!("raftring-disk-{}", std::process::id()));
        let path = dir.join("log");
        let unfinished = dir.join("log.unfinished");
        assert!(matches!(open(&path), Err(DiskError::Io(_))), "the directory is missing");
        fs::create_dir(&dir).expect("a directory");

        fs::write(&unfinished, [0; 5000]).expect("a file");
        let first = open(&path).expect("it begins again");
        assert!(!unfinished.exists());
        assert!(matches!(open(&path), Err(DiskError::InUse)));
        drop(first);
        open(&path).expect("it is closed");

        fs::write(&path, "of another program").expect("a file");
        assert!(matches!(open(&path), Err(DiskError::Invalid(_))));
        assert_eq!(fs::read_to_string(&path).expect("it is there"), "of another program");
        fs::remove_dir_all(dir).expect("it is ours");
    }
}
