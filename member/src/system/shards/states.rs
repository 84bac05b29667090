//! Where the states of the shards come from: each from its own directory, or all from one database.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::database::{DATABASE, Database};
use crate::disk::{Dir as _, reserve};
use crate::shards::start::Opening;
use crate::system::directory::Directory;
use crate::{Config, Failure, ReplicaKey, Sharded, SharedDatabase};

/// How the application opens its states.
pub(crate) enum OpenStates<S> {
    Separate(NewState<S>),
    Shared(OpenDatabase<S>),
}

type NewState<S> = Box<dyn Fn(u16, &Path) -> io::Result<S> + Send + Sync>;
type OpenDatabase<S> = Box<dyn FnOnce(&Directory) -> Result<Database<S>, Failure> + Send>;

impl<S> OpenStates<S> {
    /// This runs once at each start, while the data directory is locked.
    fn open(self, data: &Directory) -> Result<States<S>, Failure> {
        match self {
            Self::Separate(new) => Ok(States::Separate(new)),
            Self::Shared(open) => Ok(States::Shared(Arc::new(open(data)?))),
        }
    }
}

pub(crate) enum States<S> {
    Separate(NewState<S>),
    Shared(Arc<Database<S>>),
}

impl<S: Sharded> States<S> {
    pub(crate) fn separate(
        new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static,
    ) -> OpenStates<S> {
        OpenStates::Separate(Box::new(new))
    }

    pub(crate) fn shared<D: SharedDatabase<State = S>>(
        open: impl FnOnce(&Path) -> io::Result<D> + Send + 'static,
    ) -> OpenStates<S> {
        OpenStates::Shared(Box::new(|dir| Database::open(dir, open)))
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

/// Opens the logs and the states. A database that cannot be opened must fail the start before this member joins.
pub(super) fn open_storage<S: Sharded>(
    dir: &Directory,
    config: &Config,
    open_states: OpenStates<S>,
) -> Result<(Opening<Directory>, States<S>), Failure> {
    let lacks_room = dir.free_bytes()? < reserve(config.log_bytes, dir.volume_bytes()?);
    if !lacks_room || !dir.has(DATABASE)? {
        return Ok((Opening::new(dir, config)?, open_states.open(dir)?));
    }
    // The replay of the journal writes to the disk, so the database goes first, and gives its garbage back.
    let states = open_states.open(dir)?;
    if let Some(database) = states.database()
        && let Err(error) = database.free_space()
    {
        slog::warn!(config.logger, "the database cannot free its space: {}", error);
    }
    Ok((Opening::new(dir, config)?, states))
}
