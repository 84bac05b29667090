//! The file of a member: its log, its vote and its last snapshot, in a database of the crate `redb`. All versions of openraft
//! write the same bytes. Entries and snapshots are in CBOR, and votes and log ids in postcard.

mod file;
mod machine;
mod migration;
mod snapshot;

use std::io::ErrorKind::{InvalidData, UnexpectedEof};
use std::marker::PhantomData;
use std::ops::{RangeBounds, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fmt, io};

pub use machine::Machine;
use raftring::{ClusterId, MemberId};
pub use redb;
use redb::{
    Database, ReadOnlyTable, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    WriteTransaction,
};
use serde::{Serialize, de::DeserializeOwned};
pub use snapshot::{Applied, Snapshot};
use tokio::sync::watch;

use crate::encoding::{EncodingError, Format, fixed};

/// The entries by their index.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");

/// All other values, by key.
const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");

/// The key of the member's vote.
pub const VOTE: &str = "vote";
/// The key of the id of the last committed entry.
pub const COMMITTED: &str = "committed";
/// The key of the id of the last purged entry.
pub const PURGED: &str = "purged";
const SNAPSHOT: &str = "snapshot";
/// The key of the ids of the cluster and the member that the file belongs to.
const OWNER: &str = "owner";

/// How long a purge waits for the snapshot that replaces its entries.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(600);

/// Why a member's file cannot be opened, read or written.
///
/// `Debug` prints the message, so that `main` can return it.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// The file is already open.
    #[error("the file is in use: stop the other member, or give each member its own file")]
    InUse,
    /// The operating system has reported an error. After a failed write, all further writes fail.
    #[error("{0}: check the path, the permissions and the free space, and restart the member")]
    Io(#[source] io::Error),
    /// The file is damaged, or was written by another program.
    #[error("the file is not a valid log ({0}): check the path, or replace the member by one with a new id")]
    Invalid(String),
    /// A value cannot be stored so that it can be read again, or the program's types cannot read a stored value.
    #[error(
        "a value cannot be encoded or decoded ({0}): use types that can read all that the members have written"
    )]
    Encoding(String),
    /// An entry or a snapshot exceeds 3 GiB. Holds its size in bytes.
    #[error("a value of {0} bytes exceeds 3 GiB: use a state machine with snapshots in files")]
    TooLarge(usize),
    /// The state machine panicked, or failed to persist a snapshot.
    #[error("the state machine has failed: look for its error or panic, and restart the member")]
    Machine,
    /// The file that was to be opened is missing or empty.
    #[error(
        "{} is missing or empty: check the path and its volume. Create it only for a new member, and replace a member that \
         has lost it by one with a new id",
        .0.display()
    )]
    Missing(PathBuf),
    /// The file that was to be created has data.
    #[error("{} has data already: open it to restart its member, or give a new member another path", .0.display())]
    Exists(PathBuf),
    /// The file belongs to another member, or to another cluster.
    #[error(
        "the file belongs to member {member} of cluster {cluster}: check the path, the id and the cluster's name"
    )]
    OtherOwner {
        /// The cluster that the file belongs to.
        cluster: ClusterId,
        /// The member that the file belongs to.
        member: MemberId,
    },
}

impl fmt::Debug for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<EncodingError> for DiskError {
    fn from(error: EncodingError) -> Self {
        Self::Encoding(error.to_string())
    }
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        let kind = if let DiskError::Io(cause) = &error { cause.kind() } else { io::ErrorKind::Other };
        Self::new(kind, error)
    }
}

fn failed(error: impl Into<redb::Error>) -> DiskError {
    match error.into() {
        redb::Error::DatabaseAlreadyOpen => DiskError::InUse,
        // The file is another program's, or it is cut short.
        redb::Error::Io(error) if matches!(error.kind(), InvalidData | UnexpectedEof) => {
            DiskError::Invalid(error.to_string())
        }
        redb::Error::Io(error) => DiskError::Io(error),
        redb::Error::Backend(error) => DiskError::Io(io::Error::other(error)),
        redb::Error::PreviousIo => DiskError::Io(io::Error::other("an earlier write has failed")),
        redb::Error::ValueTooLarge(bytes) => DiskError::TooLarge(bytes),
        error => DiskError::Invalid(error.to_string()),
    }
}

/// Encodes a vote or an id.
fn encode_fixed(value: &impl Serialize) -> Result<Vec<u8>, DiskError> {
    let mut bytes = Vec::new();
    fixed::push(&mut bytes, value)?;
    Ok(bytes)
}

/// Appends a value in CBOR, and reads it back. A stored value that its own type cannot read would prevent each restart.
fn encode_readable<T: Serialize + DeserializeOwned>(
    bytes: &mut Vec<u8>,
    value: T,
) -> Result<(), EncodingError> {
    let start = bytes.len();
    Format::Cbor.push(bytes, &value)?;
    drop(value);
    Format::Cbor.decode::<T>(&bytes[start..]).map(drop)
}

/// Runs blocking work outside the async runtime's threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> Result<T, DiskError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| DiskError::Io(error.into()))?
}

/// Which entries the snapshot in the file replaces.
#[derive(Clone, Copy)]
enum Replaced {
    /// The application has its own state machine.
    Unknown,
    /// The entries below this index.
    Below(u64),
    /// A snapshot could not be persisted.
    Failed,
}

/// Encoded entries of the type `E`, with their indexes.
#[derive(Debug)]
pub struct Entries<E>(Vec<(u64, Vec<u8>)>, PhantomData<E>);

impl<E: Serialize + DeserializeOwned> Entries<E> {
    /// Encodes entries.
    pub fn new(entries: impl IntoIterator<Item = E>, index: impl Fn(&E) -> u64) -> Result<Self, DiskError> {
        let mut encoded = Vec::new();
        for entry in entries {
            let (index, mut bytes) = (index(&entry), Vec::new());
            encode_readable(&mut bytes, entry)?;
            encoded.push((index, bytes));
        }
        Ok(Self(encoded, PhantomData))
    }
}

/// A purge with the encoded id of its last entry.
#[derive(Clone, Debug)]
pub struct Purge {
    last: u64,
    id: Vec<u8>,
}

impl Purge {
    /// The purge up to the entry with this index and id.
    pub fn new(last: u64, id: &impl Serialize) -> Result<Self, DiskError> {
        Ok(Self { last, id: encode_fixed(id)? })
    }

    /// The index of the last purged entry.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The id of the last purged entry.
    pub fn id<L: DeserializeOwned>(&self) -> Result<L, DiskError> {
        Ok(fixed::decode(&self.id)?)
    }
}

/// An open file. Each change is atomic, and is durable when its method returns.
///
/// The methods of the log take the type `E` of its entries, because the first call may have to migrate them.
#[derive(Clone)]
pub struct Store {
    database: Arc<Database>,
    /// The entries are in CBOR.
    is_migrated: Arc<AtomicBool>,
    replaced: watch::Sender<Replaced>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

impl Store {
    /// Creates the file of a new member.
    pub fn create(path: &Path, member: MemberId, cluster: ClusterId) -> Result<Self, DiskError> {
        Self::new(file::create(path)?, member, cluster)
    }

    /// Opens an existing file.
    pub fn open(path: &Path, member: MemberId, cluster: ClusterId) -> Result<Self, DiskError> {
        Self::new(file::open(path)?, member, cluster)
    }

    /// Uses a storage backend instead of a file.
    pub fn with_backend(
        backend: impl StorageBackend,
        member: MemberId,
        cluster: ClusterId,
    ) -> Result<Self, DiskError> {
        Self::new(file::with_backend(backend)?, member, cluster)
    }

    fn new(database: Database, member: MemberId, cluster: ClusterId) -> Result<Self, DiskError> {
        let change = database.begin_write().map_err(failed)?;
        let is_migrated = !migration::is_due(&change).map_err(failed)?;
        if is_migrated {
            migration::create_log(&change).map_err(failed)?;
        }
        bind(&change, member, cluster)?;
        change.commit().map_err(failed)?;
        Ok(Self {
            database: Arc::new(database),
            is_migrated: Arc::new(is_migrated.into()),
            replaced: watch::Sender::new(Replaced::Unknown),
        })
    }

    async fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error> + Send + 'static,
    ) -> Result<(), DiskError> {
        let database = Arc::clone(&self.database);
        blocking(move || commit(&database, change)).await
    }

    /// Persists a vote or an id under its key.
    pub async fn save(&self, name: &'static str, value: &(impl Serialize + Sync)) -> Result<(), DiskError> {
        let value = encode_fixed(value)?;
        self.write(move |change| put(change, name, &value)).await
    }

    /// Reads the vote or the id with this key.
    pub fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, DiskError> {
        Ok(self.bytes(name)?.map(|bytes| fixed::decode(&bytes)).transpose()?)
    }

    fn bytes(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let table = self.database.begin_read().map_err(failed)?.open_table(STATE).map_err(failed)?;
        Ok(table.get(name).map_err(failed)?.map(|value| value.value().to_vec()))
    }

    fn read_log<E: Serialize + DeserializeOwned>(
        &self,
    ) -> Result<ReadOnlyTable<u64, &'static [u8]>, DiskError> {
        self.migrate::<E>(None)?;
        self.database.begin_read().map_err(failed)?.open_table(ENTRIES).map_err(failed)
    }

    async fn write_log<E: Serialize + DeserializeOwned>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error> + Send + 'static,
    ) -> Result<(), DiskError> {
        self.migrate::<E>(None)?;
        self.write(change).await
    }

    /// Reads the entries with these indexes, as far as the log has them.
    pub fn entries<E: Serialize + DeserializeOwned>(
        &self,
        range: impl RangeBounds<u64>,
    ) -> Result<Vec<E>, DiskError> {
        let table = self.read_log::<E>()?;
        let rows = table.range((range.start_bound(), range.end_bound())).map_err(failed)?;
        rows.map(|row| Ok(Format::Cbor.decode(row.map_err(failed)?.1.value())?)).collect()
    }

    /// Reads the last entry.
    pub fn last_entry<E: Serialize + DeserializeOwned>(&self) -> Result<Option<E>, DiskError> {
        let table = self.read_log::<E>()?;
        Ok(table.last().map_err(failed)?.map(|(_, entry)| Format::Cbor.decode(entry.value())).transpose()?)
    }

    /// Appends entries.
    pub async fn append<E: Serialize + DeserializeOwned>(
        &self,
        Entries(entries, _): Entries<E>,
    ) -> Result<(), DiskError> {
        self.write_log::<E>(move |change| {
            let mut log = change.open_table(ENTRIES)?;
            Ok(entries.iter().try_for_each(|(index, entry)| log.insert(index, &**entry).map(drop))?)
        })
        .await
    }

    /// Removes the entries from this index on.
    pub async fn truncate<E: Serialize + DeserializeOwned>(&self, first: u64) -> Result<(), DiskError> {
        self.write_log::<E>(move |change| remove(change, first..=u64::MAX)).await
    }

    /// Removes the entries of a purge.
    pub async fn purge<E: Serialize + DeserializeOwned>(
        &self,
        Purge { last, id }: Purge,
    ) -> Result<(), DiskError> {
        self.write_log::<E>(move |change| {
            put(change, PURGED, &id)?;
            remove(change, 0..=last)
        })
        .await
    }

    /// Whether the snapshots of the state machine are in this file.
    #[must_use]
    pub fn has_machine(&self) -> bool {
        !matches!(*self.replaced.borrow(), Replaced::Unknown)
    }

    /// Waits until the [`Machine`] of this file, if it has one, has persisted a snapshot that includes this
    /// entry.
    pub async fn until_replaced(&self, index: u64) -> Result<(), DiskError> {
        let mut replaced = self.replaced.subscribe();
        let saved = replaced.wait_for(|now| !matches!(*now, Replaced::Below(end) if end <= index));
        match tokio::time::timeout(SNAPSHOT_WAIT_MAX, saved).await {
            Ok(Ok(now)) if !matches!(*now, Replaced::Failed) => Ok(()),
            _ => Err(DiskError::Machine),
        }
    }
}

/// Stores the owner if the file has none, and refuses any other owner.
fn bind(change: &WriteTransaction, member: MemberId, cluster: ClusterId) -> Result<(), DiskError> {
    let mut state = change.open_table(STATE).map_err(failed)?;
    let own = (cluster.0, member.0);
    let stored = state.get(OWNER).map_err(failed)?.map(|owner| fixed::decode(owner.value()));
    match stored.transpose()? {
        Some(owner) if owner == own => Ok(()),
        Some((cluster, member)) => {
            Err(DiskError::OtherOwner { cluster: ClusterId(cluster), member: MemberId(member) })
        }
        None => state.insert(OWNER, &*encode_fixed(&own)?).map(drop).map_err(failed),
    }
}

fn commit(
    database: &Database,
    change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), DiskError> {
    let transaction = database.begin_write().map_err(failed)?;
    change(&transaction).map_err(failed)?;
    transaction.commit().map_err(failed)
}

fn put(change: &WriteTransaction, name: &str, value: &[u8]) -> Result<(), redb::Error> {
    Ok(change.open_table(STATE)?.insert(name, value).map(drop)?)
}

fn remove(change: &WriteTransaction, indexes: RangeInclusive<u64>) -> Result<(), redb::Error> {
    Ok(change.open_table(ENTRIES)?.retain_in(indexes, |_, _| false)?)
}
