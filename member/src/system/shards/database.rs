//! Ties the rows of a [`SharedDatabase`] to the directories of the replicas.
//!
//! A replica gets a random key, as the name of an empty file in its `state/` directory. That file is durable before the database
//! learns the key. So rows whose key is in no directory are garbage, whatever a crash has interrupted, and a sweep deletes them. A
//! replica that is set aside or was rebuilt keeps its rows until an operator deletes its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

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
    /// What the last successful sweep has seen. The lock is held during a sweep.
    swept: Mutex<Option<Holders>>,
}

/// All that can keep rows alive.
#[derive(PartialEq)]
struct Holders {
    directories: BTreeSet<String>,
    open_keys: BTreeSet<ReplicaKey>,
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
    }

    /// Deletes the rows of the replicas that have left. Returns at once while another sweep runs, and ends early if `is_stopping`.
    pub(super) fn sweep(&self, is_stopping: impl Fn() -> bool) -> io::Result<()> {
        let Ok(mut swept) = self.swept.try_lock() else { return Ok(()) };
        let holders = self.holders()?;
        if swept.as_ref() == Some(&holders) {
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
        *swept = Some(holders);
        Ok(())
    }

    fn holders(&self) -> io::Result<Holders> {
        Ok(Holders {
            directories: self.data.names()?.into_iter().filter(|name| is_of_replica(name)).collect(),
            open_keys: lock(&self.open_keys).values().copied().collect(),
        })
    }

    fn keys_in_use(&self) -> io::Result<BTreeSet<ReplicaKey>> {
        let Holders { directories, open_keys: mut keys } = self.holders()?;
        for name in directories {
            keys.extend(ReplicaKey::of(&self.data.path().join(name).join(STATE))?);
        }
        Ok(keys)
    }
}
