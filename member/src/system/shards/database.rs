//! Ties the rows of a [`SharedDatabase`] to the directories of the replicas.
//!
//! A replica gets a random key, as the name of an empty file in its `state/` directory. That file is durable before the database
//! learns the key. So rows whose key is in no directory are garbage, whatever a crash has interrupted, and a sweep deletes them. A
//! replica that is set aside or was rebuilt keeps its rows until an operator deletes its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, TryLockError};

use crate::disk::{Dir as _, File as _};
use crate::error::lock;
use crate::shards::names::STATE;
use crate::shards::set_aside::is_of_replica;
use crate::system::directory::Directory;
use crate::system::host::random_id;
use crate::{Failure, ReplicaKey, Sharded, SharedDatabase};

/// The subdirectory of the data directory that the database gets.
const DATABASE: &str = "database";

pub(crate) struct Database<S> {
    // This field comes before `data`, so that the database is closed while the directory is still locked.
    application: Box<dyn SharedDatabase<State = S>>,
    data: Directory,
    /// The key of each shard's open state. Its rows stay even if its directory vanishes.
    open_keys: Mutex<BTreeMap<u16, ReplicaKey>>,
    closed_count: AtomicU64,
    /// What the last successful sweep has seen. The lock is held during a sweep.
    swept: Mutex<Option<Outline>>,
}

/// Rows can become garbage only when this changes.
#[derive(PartialEq)]
struct Outline {
    /// The number of replicas that were closed. It shows a replica that has come and gone between two sweeps.
    closed_count: u64,
    directories: BTreeSet<String>,
}

impl<S: Sharded> Database<S> {
    pub(super) fn open<D: SharedDatabase<State = S>>(
        data: &Directory,
        open: impl FnOnce(&Path) -> io::Result<D>,
    ) -> Result<Self, Failure> {
        let dir = data.create_child(DATABASE)?;
        data.sync()?;
        let application = open(dir.path()).map_err(|error| {
            let cure = "if it is damaged, let the member rejoin with an empty directory";
            let text = format!("the database in {}: {error}; {cure}", dir.path().display());
            Failure::Open(Arc::new(io::Error::new(error.kind(), text)))
        })?;
        Ok(Self {
            application: Box::new(application),
            data: data.clone(),
            open_keys: Mutex::default(),
            closed_count: AtomicU64::default(),
            swept: Mutex::default(),
        })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.data.path().join(DATABASE)
    }

    pub(super) fn open_state(&self, shard: u16, state_dir: &Directory) -> io::Result<S> {
        let key = match ReplicaKey::of(state_dir.path())? {
            Some(key) => key,
            None => {
                let key = ReplicaKey(random_id().to_be_bytes());
                state_dir.create(&key.file_name())?.sync()?;
                key
            }
        };
        // After a kill, the name of an existing file may be only in the page cache.
        state_dir.sync()?;
        lock(&self.open_keys).insert(shard, key);
        self.application.open(shard, key)
    }

    /// The replica of this shard is closed, and its state is dropped.
    pub(super) fn note_closed(&self, shard: u16) {
        lock(&self.open_keys).remove(&shard);
        self.closed_count.fetch_add(1, SeqCst);
    }

    /// Deletes the rows of the replicas that have left. Returns at once while another sweep runs, and ends early if `is_stopping`.
    pub(super) fn sweep(&self, is_stopping: impl Fn() -> bool) -> io::Result<()> {
        let mut swept = match self.swept.try_lock() {
            Ok(swept) => swept,
            // The application's code has panicked in an earlier sweep.
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Ok(()),
        };
        let outline =
            Outline { closed_count: self.closed_count.load(SeqCst), directories: self.directories()? };
        if swept.as_ref() == Some(&outline) {
            return Ok(());
        }
        // The keys are listed before the directories, so that the directory of a new replica is seen.
        let mut garbage = BTreeSet::from_iter(self.application.replicas()?);
        // A scan can miss a directory while it is set aside, but that renaming happens only once.
        for _ in 0..2 {
            if !garbage.is_empty() {
                garbage = &garbage - &self.keys_in_use()?;
            }
        }
        for key in garbage.into_iter().take_while(|_| !is_stopping()) {
            self.application.delete(key)?;
        }
        *swept = Some(outline);
        Ok(())
    }

    fn directories(&self) -> io::Result<BTreeSet<String>> {
        Ok(self.data.names()?.into_iter().filter(|name| is_of_replica(name)).collect())
    }

    fn keys_in_use(&self) -> io::Result<BTreeSet<ReplicaKey>> {
        let mut keys = BTreeSet::from_iter(lock(&self.open_keys).values().copied());
        for name in self.directories()? {
            keys.extend(ReplicaKey::of(&self.data.path().join(name).join(STATE))?);
        }
        Ok(keys)
    }
}
