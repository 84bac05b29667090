//! Where the states of the shards come from: each from its own directory, or all from one database.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::database::Database;
use crate::system::directory::Directory;
use crate::{Failure, ReplicaKey, Sharded, SharedDatabase};

/// Opens the states. It runs once at each start, while the data directory is locked.
pub(crate) type OpenStates<S> = Box<dyn FnOnce(&Directory) -> Result<States<S>, Failure> + Send>;

type NewState<S> = Box<dyn Fn(u16, &Path) -> io::Result<S> + Send + Sync>;

pub(crate) enum States<S> {
    Separate(NewState<S>),
    Shared(Arc<Database<S>>),
}

impl<S: Sharded> States<S> {
    pub(crate) fn separate(
        new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static,
    ) -> OpenStates<S> {
        Box::new(|_| Ok(Self::Separate(Box::new(new))))
    }

    pub(crate) fn shared<D: SharedDatabase<State = S>>(
        open: impl FnOnce(&Path) -> io::Result<D> + Send + 'static,
    ) -> OpenStates<S> {
        Box::new(|dir| Ok(Self::Shared(Arc::new(Database::open(dir, open)?))))
    }

    /// `dir` is the directory for the state's own files.
    pub(super) fn open(&self, shard: u16, key: ReplicaKey, dir: &Directory) -> io::Result<S> {
        match self {
            Self::Separate(new) => new(shard, dir.path()),
            Self::Shared(database) => database.open_state(shard, key),
        }
    }

    pub(super) const fn database(&self) -> Option<&Arc<Database<S>>> {
        match self {
            Self::Separate(_) => None,
            Self::Shared(database) => Some(database),
        }
    }
}
