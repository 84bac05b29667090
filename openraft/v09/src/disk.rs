//! A durable log, and a state machine with a durable snapshot.

use std::fmt::Debug;
use std::io::Cursor;
use std::ops::RangeBounds;
use std::path::Path;

use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    AnyError, Entry, EntryPayload, ErrorSubject, ErrorVerb, LogId, LogState, NodeId, OptionalSend, RaftLogId,
    RaftLogReader, RaftSnapshotBuilder, RaftTypeConfig, Snapshot, SnapshotMeta, StorageError, StorageIOError,
    StoredMembership, Vote,
};
use raftring::{ClusterId, MemberId};
use raftring_openraft_shared::disk::redb::StorageBackend;
use raftring_openraft_shared::disk::{self, COMMITTED, DiskError, Entries, PURGED, Purge, Store, VOTE};
use serde::{Serialize, de::DeserializeOwned};

type Id<C> = LogId<<C as RaftTypeConfig>::NodeId>;
type Members<C> = StoredMembership<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>;
type Stored<C, T> = Result<T, StorageError<<C as RaftTypeConfig>::NodeId>>;

fn unread<N: NodeId>(error: DiskError) -> StorageError<N> {
    StorageIOError::new(ErrorSubject::Store, ErrorVerb::Read, AnyError::error(error)).into()
}

fn unwritten<N: NodeId>(error: DiskError) -> StorageError<N> {
    StorageIOError::new(ErrorSubject::Store, ErrorVerb::Write, AnyError::error(error)).into()
}

/// The durable log of a member, in one file. Clones share it. It needs tokio.
///
/// Each change is atomic, and is fsynced before openraft learns that it is done. The file format is the same
/// for openraft 0.9 and 0.10. The state machine may be a [`Machine`], or the application's own.
///
/// With the application's own state machine, the purge for a snapshot from the leader is persisted only after
/// `install_snapshot` has returned. The snapshot must be durable by then.
#[derive(Clone, Debug)]
pub struct Disk {
    store: Store,
    /// A purge that openraft regards as done, and that the next change persists. The clones that the application has kept
    /// do not share it: a raft that is restarted with one of them needs the log as it is in the file.
    deferred: Option<Purge>,
}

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
        Store::create(path.as_ref(), member.into(), cluster.into()).map(Self::new)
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
        Store::open(path.as_ref(), member.into(), cluster.into()).map(Self::new)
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
        Store::with_backend(backend, member.into(), cluster.into()).map(Self::new)
    }

    fn new(store: Store) -> Self {
        Self { store, deferred: None }
    }

    /// The store for a change, after the deferred purge. openraft changes nothing more until a snapshot is installed: its
    /// commands run in order, and the response to the leader, which follows the purge, waits for the state machine.
    #[expect(clippy::result_large_err, reason = "the error is openraft's")]
    async fn writable<C: RaftTypeConfig>(&mut self) -> Stored<C, &Store> {
        if let Some(purge) = &self.deferred {
            self.store.purge::<C::Entry>(purge.clone()).await.map_err(unwritten)?;
            self.deferred = None;
        }
        Ok(&self.store)
    }

    fn is_purged(&self, index: u64) -> bool {
        self.deferred.as_ref().is_some_and(|purge| index <= purge.last())
    }

    /// The last entry that is known to be committed. All purged entries are.
    fn committed<N: NodeId>(&self) -> Result<Option<LogId<N>>, DiskError> {
        let committed: Option<LogId<N>> = self.store.load(COMMITTED)?.flatten();
        if self.store.load::<Vote<N>>(VOTE)?.is_none() {
            // No raft has run here. openraft's storage test suite purges such a log beyond its state machine.
            return Ok(committed);
        }
        Ok(committed.max(self.store.load(PURGED)?))
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for Disk {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Stored<C, Vec<C::Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut entries: Vec<C::Entry> = self.store.entries(range).map_err(unread)?;
        entries.retain(|entry| !self.is_purged(entry.get_log_id().index));
        Ok(entries)
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for Disk {
    type LogReader = Self;

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn get_log_state(&mut self) -> Stored<C, LogState<C>> {
        let last_purged_log_id: Option<Id<C>> = match &self.deferred {
            Some(purge) => Some(purge.id().map_err(unread)?),
            None => self.store.load(PURGED).map_err(unread)?,
        };
        let last: Option<C::Entry> = self.store.last_entry().map_err(unread)?;
        let last = last.filter(|entry| !self.is_purged(entry.get_log_id().index));
        let last_log_id = last.map(|entry| entry.get_log_id().clone()).or_else(|| last_purged_log_id.clone());
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn save_vote(&mut self, vote: &Vote<C::NodeId>) -> Stored<C, ()> {
        self.writable::<C>().await?.save(VOTE, vote).await.map_err(unwritten)
    }

    async fn read_vote(&mut self) -> Stored<C, Option<Vote<C::NodeId>>> {
        self.store.load(VOTE).map_err(unread)
    }

    /// After a restart the member applies the log up to this entry, so that its reads do not go back in time,
    /// even without a quorum.
    async fn save_committed(&mut self, committed: Option<Id<C>>) -> Stored<C, ()> {
        self.writable::<C>().await?.save(COMMITTED, &committed).await.map_err(unwritten)
    }

    /// `Raft::new` fails with a state machine that is behind the purged log, because it cannot read the entries up to here.
    async fn read_committed(&mut self) -> Stored<C, Option<Id<C>>> {
        self.committed().map_err(unread)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<C>) -> Stored<C, ()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Entries::new(entries, |entry| entry.get_log_id().index).map_err(unwritten)?;
        self.writable::<C>().await?.append(entries).await.map_err(unwritten)?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, first: Id<C>) -> Stored<C, ()> {
        self.writable::<C>().await?.truncate::<C::Entry>(first.index).await.map_err(unwritten)
    }

    /// openraft 0.9 purges the log while it installs a snapshot. A crash must not leave the member with neither.
    async fn purge(&mut self, last: Id<C>) -> Stored<C, ()> {
        let purge = Purge::new(last.index, &last).map_err(unwritten)?;
        let store = self.writable::<C>().await?;
        if store.has_machine() {
            store.until_replaced(last.index).await.map_err(unwritten)?;
        } else if self.committed().map_err(unread)?.as_ref() < Some(&last) {
            // Only a snapshot from the leader reaches beyond the commit index.
            self.deferred = Some(purge);
            return Ok(());
        }
        self.store.purge::<C::Entry>(purge).await.map_err(unwritten)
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
pub struct Machine<C: RaftTypeConfig, T>(disk::Machine<Id<C>, Members<C>, T>);

impl<C: RaftTypeConfig, T: State<C>> Machine<C, T> {
    /// Loads the last snapshot. `Raft::new` applies the committed entries after it.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    pub fn open(disk: Disk) -> Result<Self, DiskError> {
        disk::Machine::open::<C::Entry>(disk.store, |id: &Id<C>| id.index).map(Self)
    }

    /// Reads this member's state, which may be stale: see
    /// [`Network::ensure_linearizable`](crate::Network::ensure_linearizable). Writes are not applied during
    /// the read.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.0.read(read)
    }
}

fn snapshot<C>(saved: disk::Snapshot<Id<C>, Members<C>>) -> Snapshot<C>
where
    C: RaftTypeConfig<SnapshotData = Cursor<Vec<u8>>>,
{
    let snapshot_id = saved.last.as_ref().map_or_else(|| "0".to_owned(), ToString::to_string);
    let meta = SnapshotMeta { last_log_id: saved.last, last_membership: saved.membership, snapshot_id };
    Snapshot { meta, snapshot: Box::new(Cursor::new(saved.data)) }
}

impl<C: RaftTypeConfig<SnapshotData = Cursor<Vec<u8>>>, T: State<C>> RaftSnapshotBuilder<C>
    for Machine<C, T>
{
    async fn build_snapshot(&mut self) -> Stored<C, Snapshot<C>> {
        self.0.build_snapshot().await.map(snapshot).map_err(unwritten)
    }
}

/// Entries that are not writes get `R::default()` as their response.
impl<C, T: State<C>> RaftStateMachine<C> for Machine<C, T>
where
    C: RaftTypeConfig<Entry = Entry<C>, SnapshotData = Cursor<Vec<u8>>, R: Default>,
{
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Stored<C, (Option<Id<C>>, Members<C>)> {
        let applied = self.0.lock().map_err(unread)?;
        Ok((applied.last.clone(), applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<C, Vec<C::R>>
    where
        I: IntoIterator<Item = Entry<C>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut applied = self.0.lock().map_err(unwritten)?;
        let apply = |entry: Entry<C>| {
            applied.last = Some(entry.log_id.clone());
            match entry.payload {
                EntryPayload::Normal(write) => return applied.state.apply(write),
                EntryPayload::Membership(members) => {
                    applied.membership = StoredMembership::new(Some(entry.log_id), members);
                }
                EntryPayload::Blank => {}
            }
            C::R::default()
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<C, Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<C::NodeId, C::Node>,
        data: Box<Cursor<Vec<u8>>>,
    ) -> Stored<C, ()> {
        self.0.install_snapshot(data.into_inner()).await.map_err(unwritten)
    }

    async fn get_current_snapshot(&mut self) -> Stored<C, Option<Snapshot<C>>> {
        Ok(self.0.snapshot().await.map_err(unread)?.map(snapshot))
    }
}
