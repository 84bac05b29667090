//! A durable log, and a state machine with a durable snapshot.

use std::fmt::Debug;
use std::io::{self, Cursor};
use std::ops::RangeBounds;
use std::path::Path;

use futures_util::{Stream, TryStreamExt};
use openraft::alias::{
    DefaultEntryOf, EntryOf, EntryPayloadOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::entry::RaftEntry;
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine,
};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, RaftTypeConfig};
use raftring::{ClusterId, MemberId};
use raftring_openraft_shared::disk::redb::StorageBackend;
use raftring_openraft_shared::disk::{self, COMMITTED, DiskError, Entries, PURGED, Purge, Store, VOTE};
use serde::{Serialize, de::DeserializeOwned};

/// The durable log of a member, in one file. Clones share it. It needs tokio.
///
/// Each change is atomic, and is fsynced before openraft learns that it is done. The file format is the same
/// for openraft 0.9 and 0.10. The state machine may be a [`Machine`], or the application's own.
#[derive(Clone, Debug)]
pub struct Disk(Store);

impl Disk {
    /// Creates the file of a new member in an existing directory, with mode 0600. After a kill it can be called again.
    /// The file belongs to this member of this cluster, whose IDs are those of `raftring::Config::new`.
    ///
    /// Call it in a separate command, and never because [`Disk::open`] has failed: a member that runs under its old ID
    /// without its vote and its log can lose committed writes.
    ///
    /// # Errors
    /// [`DiskError::Exists`] if a member has stored anything in the file. Also if the file is in use, has another owner, or
    /// cannot be written.
    pub fn create(
        path: impl AsRef<Path>,
        member: impl Into<MemberId>,
        cluster: impl Into<ClusterId>,
    ) -> Result<Self, DiskError> {
        Store::create(path.as_ref(), member.into(), cluster.into()).map(Self)
    }

    /// Opens a file that [`Disk::create`] has made. It blocks while it checks the file, which it also rewrites after a crash.
    ///
    /// A file of raftring 0.10.0 or earlier gets these IDs if it has none. [`Machine::open`] or `Raft::new` then migrates it.
    ///
    /// If all users of the machine have rights to the file, it removes those and logs a warning.
    ///
    /// # Errors
    /// [`DiskError::Missing`] after a wrong path, an unmounted volume or a lost disk. [`DiskError::OtherOwner`] for the file of
    /// another member or cluster, whose log this member would otherwise serve as its own. Also if the file is in use, cannot be
    /// read or written, is damaged, or is not such a log.
    pub fn open(
        path: impl AsRef<Path>,
        member: impl Into<MemberId>,
        cluster: impl Into<ClusterId>,
    ) -> Result<Self, DiskError> {
        Store::open(path.as_ref(), member.into(), cluster.into()).map(Self)
    }

    /// Uses a storage backend instead of a file, such as
    /// [`InMemoryBackend`](crate::redb::backends::InMemoryBackend) in tests. An empty backend becomes a new log, so the
    /// application must notice itself if a member has lost its storage.
    ///
    /// # Errors
    /// If the backend is in use, has another owner, cannot be read or written, is damaged, or is not such a log.
    pub fn with_backend(
        backend: impl StorageBackend,
        member: impl Into<MemberId>,
        cluster: impl Into<ClusterId>,
    ) -> Result<Self, DiskError> {
        Store::with_backend(backend, member.into(), cluster.into()).map(Self)
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for Disk {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<C>>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.0.entries(range)?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        Ok(self.0.load(VOTE)?)
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for Disk {
    type LogReader = Self;

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let last_purged_log_id: Option<LogIdOf<C>> = self.0.load(PURGED)?;
        let last: Option<EntryOf<C>> = self.0.last_entry()?;
        let last_log_id = last.map(|entry| entry.log_id()).or_else(|| last_purged_log_id.clone());
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        Ok(self.0.save(VOTE, vote).await?)
    }

    /// After a restart the member applies the log up to this entry, so that its reads do not go back in time,
    /// even without a quorum.
    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        Ok(self.0.save(COMMITTED, &committed).await?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.0.load(COMMITTED)?.flatten())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<C>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Entries::new(entries, |entry| entry.index())?;
        self.0.append(entries).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        Ok(self.0.truncate::<C::Entry>(last.next_index()).await?)
    }

    async fn purge(&mut self, last: LogIdOf<C>) -> io::Result<()> {
        Ok(self.0.purge::<C::Entry>(Purge::new(last.index, &last)?).await?)
    }
}

/// The replicated state. A snapshot is a clone of the state, encoded in CBOR.
pub trait State<C: RaftTypeConfig>:
    Clone + Default + DeserializeOwned + Serialize + Send + Sync + 'static
{
    /// Applies a committed write. The result must be the same on all members.
    fn apply(&mut self, write: C::D) -> C::R;
}

/// An in-memory state machine, with its last snapshot in the file of a [`Disk`]. Clones share the state.
#[derive(Clone, Debug)]
pub struct Machine<C: RaftTypeConfig, T>(disk::Machine<LogIdOf<C>, StoredMembershipOf<C>, T>);

impl<C: RaftTypeConfig, T: State<C>> Machine<C, T> {
    /// Loads the last snapshot. `Raft::new` applies the committed entries after it.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    pub fn open(disk: Disk) -> Result<Self, DiskError> {
        disk::Machine::open::<C::Entry>(disk.0, |id: &LogIdOf<C>| id.index).map(Self)
    }

    /// Reads this member's state, which may be stale: see
    /// [`Network::ensure_linearizable`](crate::Network::ensure_linearizable). Writes are not applied during
    /// the read.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.0.read(read)
    }
}

type Snapshot<C> = SnapshotOf<C, Cursor<Vec<u8>>>;

fn snapshot<C: RaftTypeConfig>(saved: disk::Snapshot<LogIdOf<C>, StoredMembershipOf<C>>) -> Snapshot<C> {
    let meta = SnapshotMetaOf::<C> { last_log_id: saved.last, last_membership: saved.membership };
    Snapshot::<C> { meta, snapshot: Cursor::new(saved.data) }
}

impl<C: RaftTypeConfig, T: State<C>> RaftSnapshotBuilder<C> for Machine<C, T> {
    type SnapshotData = Cursor<Vec<u8>>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<C>> {
        Ok(snapshot::<C>(self.0.build_snapshot().await?))
    }
}

/// Entries that are not writes get `R::default()` as their response.
impl<C, T: State<C>> RaftStateMachine<C> for Machine<C, T>
where
    C: RaftTypeConfig<Payload = EntryPayloadOf<C>, Entry = DefaultEntryOf<C>, R: Default>,
{
    type SnapshotData = Cursor<Vec<u8>>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        let applied = self.0.lock()?;
        Ok((applied.last.clone(), applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut applied = self.0.lock()?;
            applied.last = Some(entry.log_id.clone());
            let mut response = C::R::default();
            match entry.payload {
                EntryPayload::Normal(write) => response = applied.state.apply(write),
                EntryPayload::Membership(members) => {
                    applied.membership = StoredMembershipOf::<C>::new(Some(entry.log_id), members);
                }
                EntryPayload::Blank => {}
            }
            drop(applied);
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, data: Cursor<Vec<u8>>) -> io::Result<()> {
        Ok(self.0.install_snapshot(data.into_inner()).await?)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<C>>> {
        Ok(self.0.snapshot().await?.map(snapshot::<C>))
    }
}
