//! The log and the map of one member, in one database. Nothing here concerns the transport.

use std::fs::DirBuilder;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::fs::DirBuilderExt;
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

use crate::members::{Member, Members};

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const MAP: TableDefinition<&str, &[u8]> = TableDefinition::new("map");
const META: TableDefinition<(), &[u8]> = TableDefinition::new("meta");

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
}

impl Store {
    pub(crate) fn open(directory: &Path, id: u64) -> Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let path = directory.join("map.redb");
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(&path);
        let database = database.with_context(|| format!("cannot open {}", path.display()))?;
        std::fs::File::open(directory)?.sync_all()?;
        let new = Meta { id, directory: RandomState::new().hash_one(id), ..Meta::default() };
        let mut store = Self { database, meta: new };
        store.write(Durability::Immediate, |transaction, meta| {
            transaction.open_table(LOG)?;
            transaction.open_table(MAP)?;
            if let Some(saved) = transaction.open_table(META)?.get(())? {
                *meta = postcard::from_bytes(saved.value())?;
            }
            Ok(())
        })?;
        ensure!(store.meta.id == id, "{} belongs to member {}", directory.display(), store.meta.id);
        Ok(store)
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
    pub(crate) fn begin_cluster(&mut self, id: u64, own: Member) -> Result<()> {
        let mut members = Members::default();
        members.present.insert(id, Member { is_learner: false, ..own });
        self.install(&SnapshotMetadata { index: 1, term: 1, conf_state: None }, members, |_| Ok(()))
    }

    /// Appends entries in the place of any others from their index on, and syncs them with the term and the vote.
    pub(crate) fn save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<()> {
        self.write(Durability::Immediate, |transaction, meta| {
            if let Some(state) = state {
                meta.term = state.term;
                meta.vote = state.vote;
            }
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
        self.write(Durability::Immediate, |transaction, meta| {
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

impl Storage for Store {
    /// The leader tells what else is committed.
    fn initial_state(&self) -> raft::Result<RaftState> {
        let Meta { term, vote, applied, .. } = self.meta;
        Ok(RaftState::new(HardState { term, vote, commit: applied }, self.meta.members.conf_state()))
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
