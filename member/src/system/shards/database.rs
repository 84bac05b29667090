//! Opens a [`SharedDatabase`], and deletes the rows that the [keys](crate::shards::storage::replica_keys) call garbage.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::disk::Dir as _;
use crate::error::lock;
use crate::os_error::with_context;
use crate::shards::storage::replica_keys::ReplicaKeys;
use crate::system::directory::Directory;
use crate::{Failure, ReplicaKey, Sharded, SharedDatabase};

/// The subdirectory of the data directory that the database gets.
pub(super) const DATABASE: &str = "database";

pub(crate) struct Database<S> {
    // This field comes before `data`, so that the database is closed while the directory is still locked.
    application: Box<dyn SharedDatabase<State = S>>,
    data: Directory,
    /// What the last successful sweep has seen.
    swept: Mutex<Option<Outline>>,
}

/// Rows can become garbage only when this changes.
#[derive(PartialEq)]
struct Outline {
    keys: Arc<ReplicaKeys>,
    names: BTreeSet<String>,
}

impl<S: Sharded> Database<S> {
    pub(super) fn open<D: SharedDatabase<State = S>>(
        data: &Directory,
        open: impl FnOnce(&Path) -> io::Result<D>,
    ) -> Result<Self, Failure> {
        let dir = data.create_child(DATABASE)?;
        data.sync()?;
        let application = open(dir.path()).map_err(|error| {
            let context = format!("the database in {}", dir.path().display());
            Failure::Open(Arc::new(with_context(error, context)))
        })?;
        Ok(Self { application: Box::new(application), data: data.clone(), swept: Mutex::default() })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.data.path().join(DATABASE)
    }

    pub(super) fn open_state(&self, shard: u16, key: ReplicaKey) -> io::Result<S> {
        self.application.open(shard, key)
    }

    pub(super) fn size(&self, key: ReplicaKey) -> Option<u64> {
        self.application.size(key)
    }

    pub(super) fn room_needed(&self) -> u64 {
        self.application.room_needed()
    }

    pub(super) fn free_space(&self) -> io::Result<()> {
        self.application.free_space()
    }

    /// Deletes the rows of the replicas that have left. The sweep ends early if `is_stopping`.
    pub(super) fn sweep(
        &self,
        keys: Arc<ReplicaKeys>,
        logger: &slog::Logger,
        is_stopping: impl Fn() -> bool,
    ) -> io::Result<()> {
        let mut swept = lock(&self.swept);
        let outline = Outline { keys, names: BTreeSet::from_iter(self.data.names()?) };
        if swept.as_ref() == Some(&outline) {
            return Ok(());
        }
        let stored = self.application.replicas()?;
        for &key in stored.iter().take_while(|_| !is_stopping()) {
            if outline.keys.is_garbage(key, &self.data)? {
                self.application.delete(key)?;
            }
        }
        let count_foreign = |keys: &ReplicaKeys| stored.iter().filter(|key| keys.is_foreign(**key)).count();
        let foreign = count_foreign(&outline.keys);
        if foreign > swept.as_ref().map_or(0, |former| count_foreign(&former.keys)) {
            slog::warn!(
                logger,
                "the database has rows under {} keys of no known replica, which are kept: put back the files of the replicas that \
                 have failed",
                foreign
            );
        }
        *swept = Some(outline);
        Ok(())
    }
}
