//! One database for the states of all replicas at a member: what the application implements.

use std::path::Path;
use std::{fmt, fs, io};

use crate::Sharded;

/// The file that names a replica's key has this prefix, and the key in hexadecimal digits.
const KEY_FILE_PREFIX: &str = "replica-key-";

/// A database with the states of all replicas at one member, for [`Shards::start_shared`](crate::Shards::start_shared).
///
/// Each replica stores its rows under its own [`ReplicaKey`], such as a prefix of the keys in an LSM tree. The member deletes the
/// rows when the replica has left for good. It compares [`replicas`](Self::replicas) with its durable list of such replicas at each
/// start and after each deletion, so **no method needs to sync, and a crash may interrupt each**.
///
/// Several threads call the methods at once, but never for the same key, apart from [`size`](Self::size).
pub trait SharedDatabase: Send + Sync + 'static {
    /// The state of one shard. It implements [`applied`](crate::StateMachine::applied) and
    /// [`sync_applied`](crate::StateMachine::sync_applied), because its rows outlast a restart.
    ///
    /// Its `restore` need not be one transaction. It must set `applied` to 0 first, and to the snapshot's value last, and a crash
    /// must not keep a later step without the earlier ones.
    type State: Sharded;

    /// Opens the state of a replica of this shard. For a key without rows, the state must be the same at all members.
    ///
    /// # Errors
    /// An error [fails only this replica](crate::Problem::FailedReplica).
    fn open(&self, shard: u16, key: ReplicaKey) -> io::Result<Self::State>;

    /// Returns the keys of all replicas that have any rows, also those whose deletion or restore was interrupted.
    ///
    /// # Errors
    /// After an error the member warns, and tries again later.
    fn replicas(&self) -> io::Result<Vec<ReplicaKey>>;

    /// Deletes all rows of a replica that has left for good. Its state has been dropped, and its key is never used again.
    /// Start a compaction if the space would otherwise stay in use.
    ///
    /// # Errors
    /// After an error the member warns, and tries again later.
    fn delete(&self, key: ReplicaKey) -> io::Result<()>;

    /// Returns about how many bytes the rows of this replica have. The member asks every two seconds. It shows the size to
    /// operators, and plans replica moves with it. With `None`, the replica counts as an equal share of the database's files.
    fn size(&self, key: ReplicaKey) -> Option<u64> {
        let _ = key;
        None
    }

    /// Returns the free bytes that the database needs for its largest compaction. The member asks every two seconds, and refuses
    /// writes before they take that room. It keeps at most half of the volume free for this.
    fn room_needed(&self) -> u64 {
        0
    }

    /// Gives the space of deleted and overwritten rows back to the file system. The member calls this every two seconds while
    /// its disk is filling, so return at once if there is nothing to gain. A start on a full disk calls it before it opens the logs
    /// and the states.
    ///
    /// The states go on running, and may be called at the same time. A stop waits for this method, so free a large database in
    /// several calls.
    ///
    /// # Errors
    /// After an error the member warns, and tries again later.
    fn free_space(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Names the rows of one replica in a [`SharedDatabase`]. A shard that returns to a member gets a new key. Keys differ between
/// members, so they must not appear in snapshots, answers or digests.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ReplicaKey(pub [u8; 8]);

impl ReplicaKey {
    /// Returns the key of the replica whose state has this directory, such as the one that
    /// [`read_set_aside`](crate::read_set_aside) passes. A replica that was never opened in a shared database has none.
    ///
    /// # Errors
    /// If the directory exists and cannot be read.
    pub fn of(state_dir: &Path) -> io::Result<Option<Self>> {
        let entries = match fs::read_dir(state_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            entries => entries?,
        };
        for entry in entries {
            if let Some(key) = entry?.file_name().to_str().and_then(Self::from_file_name) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    pub(crate) fn file_name(self) -> String {
        format!("{KEY_FILE_PREFIX}{self}")
    }

    pub(crate) fn from_file_name(name: &str) -> Option<Self> {
        let number = u64::from_str_radix(name.strip_prefix(KEY_FILE_PREFIX)?, 16).ok()?;
        Some(Self(number.to_be_bytes()))
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}
