//! A part: the shards that one initial member has restored from a backup.
//!
//! They wait as snapshot files until the first table places them at that member. The file `restored` lists them until then.

use std::collections::BTreeMap;

use prost::Message as _;

use super::journal::LogMark;
use super::names::directory_name;
use super::own_log::own_log_bytes;
use crate::cluster::restore::create_after_gap;
use crate::disk::{Dir, read_sealed, write_sealed};
use crate::shards::table::Table;
use crate::snapshot::backup::Label;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;
use crate::wire::ids::ReplicaId;
use crate::wire::version::PROTOCOL_OF_APP_VERSIONS;
use crate::{Config, Failure, Place};

pub(crate) const NAME: &str = "restored";
const MAGIC: &[u8; 8] = b"RAFTRPRT";
const FORMAT: u32 = 1;
/// Release 0.4.0 must refuse a part whose shards have foreign keys.
const FORMAT_OF_SPLIT: u32 = 2;

/// The most bytes that are read. An intact file has less than 32 KiB.
const BYTES_MAX: u64 = 64 << 10;

/// A restored shard begins with one replica, which has this id.
pub(super) const RESTORED_REPLICA: ReplicaId = ReplicaId(1);

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Part {
    /// The name, the id and the layout of the cluster that was backed up.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(fixed64, tag = "2")]
    pub(crate) cluster: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) shards: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) replicas: u32,
    /// The time of the restore, in microseconds since 1970.
    #[prost(uint64, tag = "5")]
    pub(crate) time: u64,
    /// For each restored shard, the last entry that its snapshot covers.
    #[prost(btree_map = "uint32, message", tag = "6")]
    pub(crate) snapshots: BTreeMap<u32, LastEntry>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LastEntry {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// True if the snapshot is that of the shard's parent.
    #[prost(bool, tag = "3")]
    pub(crate) has_foreign_keys: bool,
}

impl LastEntry {
    pub(super) const fn of(label: &Label) -> Self {
        Self { index: label.index, term: label.term, has_foreign_keys: label.has_foreign_keys }
    }
}

impl Part {
    pub(crate) fn read(dir: &impl Dir) -> Result<Option<Self>, Failure> {
        if !dir.has(NAME)? {
            return Ok(None);
        }
        let part = read_sealed(dir, NAME, MAGIC, FORMAT_OF_SPLIT, BYTES_MAX)?
            .and_then(|body| Self::decode(&*body).ok());
        part.map(Some).ok_or_else(|| Failure::Damaged(format!("{NAME} is damaged")))
    }

    pub(super) fn write(&self, dir: &impl Dir) -> Result<(), Failure> {
        let format =
            if self.snapshots.values().any(|last| last.has_foreign_keys) { FORMAT_OF_SPLIT } else { FORMAT };
        Ok(write_sealed(dir, NAME, MAGIC, format, &self.encode_to_vec())?)
    }

    /// Removes the part's file, and the directories of the replicas for which `is_used` returns false.
    pub(super) fn remove(
        &self,
        dir: &impl Dir,
        is_used: impl Fn(u16, ReplicaId) -> bool,
    ) -> Result<(), Failure> {
        for shard in self.snapshots.keys().map(|shard| *shard as u16) {
            let name = directory_name(shard, RESTORED_REPLICA);
            if !is_used(shard, RESTORED_REPLICA) && dir.has(&name)? {
                dir.remove_child(&name)?;
            }
        }
        dir.remove(NAME)?;
        Ok(dir.sync()?)
    }

    pub(super) fn has(&self, shard: u16, replica: ReplicaId) -> bool {
        replica == RESTORED_REPLICA && self.snapshots.contains_key(&shard.into())
    }

    pub(super) fn check_settings(&self, config: &Config) -> Result<(), Failure> {
        if self.name != config.name {
            let own = config.name.clone();
            let other = self.name.clone();
            return Err(Failure::OtherCluster { own, other, place: Place::DataDirectory });
        }
        config.check_shards("the restored backup", self.shards, self.replicas)
    }

    pub(crate) fn check_cluster(&self, table: &Table) -> Result<(), Failure> {
        let text = "this member has restored a part of a backup, but has joined a cluster that did not begin with that backup: \
                    stop that cluster and restore again, or delete this member's directory";
        if table.restored_from == self.cluster { Ok(()) } else { Err(Failure::Layout(text.to_owned())) }
    }

    /// Creates the own log of a replica that is in this part.
    pub(super) fn create_log(
        &self,
        dir: &impl Dir,
        log_bytes: u64,
        base: MemberBase,
    ) -> Result<LogMark, Failure> {
        create_log(dir, log_bytes, self.snapshots[&base.identity.shard()], base, self.time)
    }
}

/// Creates the own log of the initial replica `base`. The log continues from the snapshot file in `dir`.
pub(super) fn create_log(
    dir: &impl Dir,
    log_bytes: u64,
    LastEntry { index, term, has_foreign_keys }: LastEntry,
    base: MemberBase,
    time: u64,
) -> Result<LogMark, Failure> {
    let MemberBase { identity, checkpoint } = base;
    let mut checkpoint = snapshot_file::checkpoint(dir, SnapshotMeta { index, term, ..checkpoint.snapshot })?;
    if has_foreign_keys {
        checkpoint.head.has_foreign_keys = true;
        checkpoint.snapshot.membership.needs = PROTOCOL_OF_APP_VERSIONS;
    }
    let replica = identity.id;
    let end =
        create_after_gap(dir, own_log_bytes(log_bytes), MemberBase { identity, checkpoint }, time)?.end();
    Ok(LogMark { replica, segment: end.segment, offset: end.offset, checkpoint: index })
}
