//! The log and the map of one member, in one database. Nothing here concerns the transport.

use std::fs::{self, DirBuilder, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use prost::Message as _;
use raft::prelude::{Entry, HardState, RaftState, Snapshot, SnapshotMetadata, Storage};
use raft::{GetEntriesContext, StorageError};
use redb::{
    Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};

use crate::join::Cluster;
use crate::members::{Member, Members};

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const MAP: TableDefinition<&str, &[u8]> = TableDefinition::new("map");
const META: TableDefinition<(), &[u8]> = TableDefinition::new("meta");
/// Without a row, only the applied entries are known to be committed.
const COMMIT: TableDefinition<(), u64> = TableDefinition::new("commit");
/// It is stored with the first entry or snapshot, so a start with a wrong name leaves no trace.
const CLUSTER: TableDefinition<(), &[u8]> = TableDefinition::new("cluster");

const CACHE_BYTES: usize = 64 << 20;

/// The map as it was at one moment. Later writes do not change it.
pub(crate) type View = ReadOnlyTable<&'static str, &'static [u8]>;

pub(crate) type Map<'t> = Table<'t, &'static str, &'static [u8]>;

/// Each transaction writes all of this.
#[derive(Default, Deserialize, Serialize)]
struct Meta {
    id: u64,
    directory: u64,
    term: u64,
    vote: u64,
    /// The last entry that the log no longer has.
    compacted: u64,
    compacted_term: u64,
    last: u64,
    applied: u64,
    members: Members,
}

pub(crate) struct Store {
    database: Database,
    meta: Meta,
    commit: u64,
    cluster: Cluster,
    is_cluster_stored: bool,
}

impl Store {
    /// Returns `None` if there is no database, and it may not be created.
    pub(crate) fn open(directory: &Path, name: &str, id: u64, may_create: bool) -> Result<Option<Self>> {
        let path = directory.join("map.redb");
        let database = open_database(directory, &path, may_create);
        let Some(database) = database.with_context(|| format!("cannot open {}", path.display()))? else {
            return Ok(None);
        };
        let meta = Meta { id, directory: RandomState::new().hash_one(id), ..Meta::default() };
        let cluster = Cluster::without_stored_id(name);
        let mut store = Self { database, meta, commit: 0, cluster, is_cluster_stored: false };
        let (commit, stored_cluster) = store.write(Durability::Immediate, |transaction, meta| {
            transaction.open_table(LOG)?;
            transaction.open_table(MAP)?;
            if let Some(saved) = transaction.open_table(META)?.get(())? {
                *meta = postcard::from_bytes_exact(saved.value())?;
            }
            let commit = transaction.open_table(COMMIT)?.get(())?.map_or(0, |row| row.value());
            Ok((commit, transaction.open_table(CLUSTER)?.get(())?.map(|row| row.value().to_vec())))
        })?;
        let directory = directory.display();
        ensure!(store.meta.id == id, "{directory} belongs to member {}, not to member {id}", store.meta.id);
        if let Some(stored) = stored_cluster {
            store.cluster = postcard::from_bytes_exact(&stored)?;
            store.is_cluster_stored = true;
        }
        let own = &store.cluster.name;
        ensure!(own == name, "{directory} belongs to the cluster {own:?}, not to {name:?}");
        store.commit = commit;
        Ok(Some(store))
    }

    /// After an error `meta` may be ahead of the disk, so the member must stop.
    fn write<T>(
        &mut self,
        durability: Durability,
        change: impl FnOnce(&WriteTransaction, &mut Meta) -> Result<T>,
    ) -> Result<T> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(durability)?;
        let result = change(&transaction, &mut self.meta)?;
        transaction.open_table(META)?.insert((), &postcard::to_vec(&self.meta)?[..])?;
        transaction.commit()?;
        Ok(result)
    }

    pub(crate) const fn directory_id(&self) -> u64 {
        self.meta.directory
    }

    pub(crate) const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// For a member without a snapshot, which has just joined.
    pub(crate) fn set_cluster(&mut self, cluster: Cluster) {
        self.cluster = cluster;
    }

    /// Returns the row of the cluster if the next write must store it.
    fn take_unstored_cluster(&mut self) -> Result<Option<Vec<u8>>> {
        let was_stored = mem::replace(&mut self.is_cluster_stored, true);
        Ok((!was_stored).then(|| postcard::to_vec(&self.cluster)).transpose()?)
    }

    pub(crate) const fn members(&self) -> &Members {
        &self.meta.members
    }

    pub(crate) const fn applied(&self) -> u64 {
        self.meta.applied
    }

    pub(crate) fn view(&self) -> Result<View> {
        Ok(self.database.begin_read()?.open_table(MAP)?)
    }

    /// The first member begins with a compacted log, so each later one gets the membership by a snapshot.
    pub(crate) fn create_cluster(&mut self, own: Member) -> Result<()> {
        self.cluster = Cluster::new(&self.cluster.name);
        let mut members = Members::default();
        members.present.insert(self.meta.id, Member { is_learner: false, ..own });
        self.install(&SnapshotMetadata { index: 1, term: 1, conf_state: None }, members, |_| Ok(()))
    }

    /// The next call of `save` writes it.
    pub(crate) const fn set_hard_state(&mut self, state: &HardState) {
        self.meta.term = state.term;
        self.meta.vote = state.vote;
        self.commit = state.commit;
    }

    /// Appends entries in the place of any others from their index on, and syncs them with the hard state.
    pub(crate) fn save(&mut self, entries: &[Entry]) -> Result<()> {
        let commit = self.commit;
        let cluster = if entries.is_empty() { None } else { self.take_unstored_cluster()? };
        self.write(Durability::Immediate, |transaction, meta| {
            store_cluster(transaction, cluster)?;
            transaction.open_table(COMMIT)?.insert((), commit)?;
            let Some(last) = entries.last() else { return Ok(()) };
            let mut log = transaction.open_table(LOG)?;
            for entry in entries {
                log.insert(entry.index, &entry.encode_to_vec()[..])?;
            }
            log.retain_in(last.index + 1.., |_, _| false)?;
            meta.last = last.index;
            Ok(())
        })
    }

    /// Lets `apply` change the state up to this index. That needs no sync: after a crash the log is applied again.
    pub(crate) fn apply<T>(
        &mut self,
        index: u64,
        apply: impl FnOnce(&mut Map<'_>, &mut Members) -> Result<T>,
    ) -> Result<T> {
        self.write(Durability::None, |transaction, meta| {
            meta.applied = index;
            apply(&mut transaction.open_table(MAP)?, &mut meta.members)
        })
    }

    /// Removes the entries up to this applied index. A crash that loses their effect loses their removal too.
    pub(crate) fn compact(&mut self, index: u64) -> Result<()> {
        if index <= self.meta.compacted {
            return Ok(());
        }
        let term = self.term(index)?;
        self.write(Durability::None, |transaction, meta| {
            meta.compacted = index;
            meta.compacted_term = term;
            Ok(transaction.open_table(LOG)?.retain_in(..=index, |_, _| false)?)
        })
    }

    /// Replaces the log and the state in one transaction. `fill` gets an empty map.
    pub(crate) fn install(
        &mut self,
        at: &SnapshotMetadata,
        members: Members,
        fill: impl FnOnce(&mut Map<'_>) -> Result<()>,
    ) -> Result<()> {
        let cluster = self.take_unstored_cluster()?;
        self.write(Durability::Immediate, |transaction, meta| {
            store_cluster(transaction, cluster)?;
            transaction.open_table(LOG)?.retain(|_, _| false)?;
            transaction.delete_table(MAP)?;
            if at.term > meta.term {
                meta.term = at.term;
                meta.vote = raft::INVALID_ID;
            }
            meta.compacted = at.index;
            meta.compacted_term = at.term;
            meta.last = at.index;
            meta.applied = at.index;
            meta.members = members;
            fill(&mut transaction.open_table(MAP)?)
        })
    }

    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for row in self.database.begin_read()?.open_table(LOG)?.range(low..high)? {
            let (_, entry) = row?;
            bytes += entry.value().len() as u64;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(Entry::decode(entry.value())?);
        }
        Ok(entries)
    }
}

/// `raftring_redb` makes a kill during the creation harmless, and also a failed fsync.
fn open_database(directory: &Path, path: &Path, may_create: bool) -> Result<Option<Database>> {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    let database = if may_create {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        Some(raftring_redb::open(&builder, path)?)
    } else {
        raftring_redb::open_existing(&builder, path)?
    };
    if database.is_some() {
        // A file that was restored from a copy may be open to all users.
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
    }
    Ok(database)
}

fn store_cluster(transaction: &WriteTransaction, row: Option<Vec<u8>>) -> Result<()> {
    if let Some(row) = row {
        transaction.open_table(CLUSTER)?.insert((), &row[..])?;
    }
    Ok(())
}

impl Storage for Store {
    /// raft-rs panics if more is applied than committed.
    fn initial_state(&self) -> raft::Result<RaftState> {
        let Meta { term, vote, applied, .. } = self.meta;
        let commit = self.commit.max(applied);
        Ok(RaftState::new(HardState { term, vote, commit }, self.meta.members.conf_state()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.meta.compacted {
            return Err(StorageError::Compacted.into());
        }
        let entries = self.read(low, high, bytes_max.into().unwrap_or(u64::MAX));
        entries.map_err(|error| StorageError::Other(error.into()).into())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.meta.compacted {
            return Ok(self.meta.compacted_term);
        }
        let entries = self.entries(index, index + 1, None, GetEntriesContext::empty(false))?;
        Ok(entries.first().ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.meta.compacted + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.meta.last)
    }

    /// This is only the small part of a snapshot. The map follows as a file.
    fn snapshot(&self, _index_min: u64, _to: u64) -> raft::Result<Snapshot> {
        let Meta { applied, members, .. } = &self.meta;
        let conf_state = Some(members.conf_state());
        let metadata = SnapshotMetadata { index: *applied, term: self.term(*applied)?, conf_state };
        let data = postcard::to_vec(members).map_err(|error| StorageError::Other(error.into()))?;
        Ok(Snapshot { data, metadata: Some(metadata) })
    }
}
