//! Stands in for the own log of a replica whose files are damaged or missing.
//!
//! The replica has stopped, but the journal may have records that it has acknowledged, and that never reached its own log. These
//! go to the file `unfiled-shard-7-2` before the journal is recycled. So the replica loses nothing if its files return, as after a
//! directory was moved by mistake: each start tries the own log again, with those records.

use prost::Message as _;

use super::journal::{LogMark, ShardRecord};
use super::names::{directory_name, replica_of};
use crate::Failure;
use crate::disk::{Dir, read_sealed, write_sealed};
use crate::rules::Rule;
use crate::wire::ids::ReplicaId;

const PREFIX: &str = "unfiled-";
const MAGIC: &[u8; 8] = b"RAFTRUNF";
const FORMAT: u32 = 1;

/// The journal's manifest has this checkpoint for a damaged log. No own log reaches it, so no release opens the replica without
/// its unfiled records.
const UNREACHABLE: u64 = u64::MAX;

/// The contents of the file.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Unfiled {
    /// How far the own log went before the damage.
    #[prost(message, required, tag = "1")]
    pub(crate) mark: LogMark,
    #[prost(message, repeated, tag = "2")]
    pub(crate) records: Vec<ShardRecord>,
}

pub(super) struct DamagedLog<D> {
    dir: D,
    name: String,
    unfiled: Unfiled,
    is_saved: bool,
}

impl Unfiled {
    /// Returns what an earlier process has kept for the replica with this mark in the journal's manifest.
    pub(super) fn read(data: &impl Dir, shard: u16, mark: LogMark) -> Result<Self, Failure> {
        if mark.checkpoint != UNREACHABLE {
            return Ok(Self { mark, records: Vec::new() });
        }
        let name = file_name(shard, ReplicaId(mark.replica));
        let body = if data.has(&name)? { read_sealed(data, &name, MAGIC, FORMAT, u64::MAX)? } else { None };
        let unfiled = body.and_then(|body| Self::decode(&*body).ok());
        // Without the file the mark stays out of reach.
        Ok(unfiled.unwrap_or(Self { mark, records: Vec::new() }))
    }
}

impl<D: Dir> DamagedLog<D> {
    pub(super) fn new(data: &D, shard: u16, unfiled: Unfiled) -> Self {
        let replica = unfiled.mark.replica;
        let dir = data.child(&directory_name(shard, ReplicaId(replica)));
        Self { dir, name: file_name(shard, ReplicaId(replica)), unfiled, is_saved: false }
    }

    /// The directory of the replica, which may be missing.
    pub(super) const fn dir(&self) -> &D {
        &self.dir
    }

    pub(super) const fn replica(&self) -> ReplicaId {
        ReplicaId(self.unfiled.mark.replica)
    }

    pub(super) const fn mark(&self) -> LogMark {
        LogMark { checkpoint: UNREACHABLE, ..self.unfiled.mark }
    }

    /// Takes a record that was on its way when the damage was found.
    pub(super) fn add(&mut self, record: ShardRecord) {
        self.unfiled.records.push(record);
        self.is_saved = false;
    }

    /// Makes the records durable outside the journal.
    pub(super) fn save(&mut self, data: &D) -> Result<(), Failure> {
        if !Rule::DamagedLogKeepsRecords.holds() {
            self.unfiled.records.clear();
        }
        if !self.is_saved {
            write_sealed(data, &self.name, MAGIC, FORMAT, &self.unfiled.encode_to_vec())?;
            self.is_saved = true;
        }
        Ok(())
    }

    /// Writes the records into the replica's own directory too, which is about to be set aside.
    pub(super) fn copy_records(&self) -> Result<(), Failure> {
        Ok(write_sealed(&self.dir, &self.name, MAGIC, FORMAT, &self.unfiled.encode_to_vec())?)
    }
}

fn file_name(shard: u16, replica: ReplicaId) -> String {
    format!("{PREFIX}{}", directory_name(shard, replica))
}

/// Removes the files of the replicas for which `is_damaged` returns false. The journal's manifest must not refer to them.
pub(super) fn remove_unused(
    data: &impl Dir,
    is_damaged: impl Fn(u16, ReplicaId) -> bool,
) -> Result<(), Failure> {
    for name in data.names()? {
        let Some(rest) = name.strip_prefix(PREFIX) else { continue };
        if replica_of(rest).is_none_or(|(shard, replica)| !is_damaged(shard, replica)) {
            data.remove(&name)?;
        }
    }
    Ok(())
}
