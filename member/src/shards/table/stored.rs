//! The format of the table in the root group's entries and snapshots. The types of the same names in [`super`] describe the fields.

use std::collections::BTreeMap;

use prost::{DecodeError, Message as _};

use crate::wire::ids::{MemberId, ReplicaId};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Table {
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) members: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) leaving: Vec<u64>,
    #[prost(btree_map = "fixed64, string", tag = "4")]
    pub(crate) urls: BTreeMap<u64, String>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) shards: Vec<Row>,
    #[prost(btree_map = "fixed64, string", tag = "6")]
    pub(crate) zones: BTreeMap<u64, String>,
    #[prost(fixed64, repeated, tag = "7")]
    pub(crate) absent: Vec<u64>,
    #[prost(uint64, tag = "8")]
    pub(crate) suspended_until: u64,
    #[prost(fixed64, tag = "9")]
    pub(crate) restored_from: u64,
    #[prost(btree_map = "fixed64, uint32", tag = "10")]
    pub(crate) leader_priorities: BTreeMap<u64, u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Row {
    #[prost(message, repeated, tag = "1")]
    pub(crate) replicas: Vec<Placed>,
    #[prost(uint64, tag = "2")]
    pub(crate) next_id: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) initial: Vec<Placed>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) retired: Vec<Placed>,
    #[prost(message, optional, tag = "5")]
    pub(crate) joining: Option<Joining>,
    #[prost(bool, tag = "6")]
    pub(crate) is_recovering: bool,
    #[prost(message, repeated, tag = "7")]
    pub(crate) recoveries: Vec<RecoveryRecord>,
    #[prost(uint64, repeated, tag = "8")]
    pub(crate) rebuilt: Vec<u64>,
    #[prost(message, repeated, tag = "9")]
    pub(crate) different: Vec<Difference>,
    #[prost(uint64, tag = "10")]
    pub(crate) judged_at: u64,
    #[prost(uint64, repeated, tag = "11")]
    pub(crate) upheld: Vec<u64>,
    #[prost(uint64, tag = "12")]
    pub(crate) kept_below: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Difference {
    #[prost(uint64, tag = "1")]
    pub(crate) replica: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct RecoveryRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) survivor: Placed,
    #[prost(uint64, tag = "3")]
    pub(crate) next_id: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) last_term: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) last_index: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) committed: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Joining {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(uint64, optional, tag = "2")]
    pub(crate) replaces: Option<u64>,
    #[prost(bool, tag = "3")]
    pub(crate) is_evacuation: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Placed {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) home: u64,
}

impl super::Table {
    pub(crate) fn encode(&self) -> Vec<u8> {
        Table::from(self.clone()).encode_to_vec()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Table::decode(bytes).map(Self::from)
    }
}

fn convert<A, B: From<A>>(values: Vec<A>) -> Vec<B> {
    values.into_iter().map(B::from).collect()
}

impl From<Table> for super::Table {
    fn from(table: Table) -> Self {
        Self {
            version: table.version,
            members: table.members.into_iter().map(MemberId).collect(),
            leaving: table.leaving.into_iter().map(MemberId).collect(),
            urls: table.urls.into_iter().map(|(id, value)| (MemberId(id), value)).collect(),
            shards: convert(table.shards),
            zones: table.zones.into_iter().map(|(id, value)| (MemberId(id), value)).collect(),
            absent: table.absent.into_iter().map(MemberId).collect(),
            suspended_until: table.suspended_until,
            restored_from: table.restored_from,
            leader_priorities: table
                .leader_priorities
                .into_iter()
                .map(|(id, value)| (MemberId(id), value))
                .collect(),
        }
    }
}

impl From<super::Table> for Table {
    fn from(table: super::Table) -> Self {
        Self {
            version: table.version,
            members: table.members.into_iter().map(|id| id.0).collect(),
            leaving: table.leaving.into_iter().map(|id| id.0).collect(),
            urls: table.urls.into_iter().map(|(id, value)| (id.0, value)).collect(),
            shards: convert(table.shards),
            zones: table.zones.into_iter().map(|(id, value)| (id.0, value)).collect(),
            absent: table.absent.into_iter().map(|id| id.0).collect(),
            suspended_until: table.suspended_until,
            restored_from: table.restored_from,
            leader_priorities: table.leader_priorities.into_iter().map(|(id, value)| (id.0, value)).collect(),
        }
    }
}

impl From<Row> for super::Row {
    fn from(row: Row) -> Self {
        // An earlier release has dropped the field, so any replica may have been there at the verdict or the recovery.
        let lacks_kept_below = row.kept_below == 0 && (row.judged_at > 0 || !row.recoveries.is_empty());
        let kept_below = if lacks_kept_below { row.next_id } else { row.kept_below };
        Self {
            replicas: convert(row.replicas),
            next_id: ReplicaId(row.next_id),
            initial: convert(row.initial),
            retired: convert(row.retired),
            joining: row.joining.map(Into::into),
            is_recovering: row.is_recovering,
            recoveries: convert(row.recoveries),
            rebuilt: row.rebuilt.into_iter().map(ReplicaId).collect(),
            different: convert(row.different),
            judged_at: row.judged_at,
            upheld: row.upheld.into_iter().map(ReplicaId).collect(),
            kept_below: ReplicaId(kept_below),
        }
    }
}

impl From<super::Row> for Row {
    fn from(row: super::Row) -> Self {
        Self {
            replicas: convert(row.replicas),
            next_id: row.next_id.0,
            initial: convert(row.initial),
            retired: convert(row.retired),
            joining: row.joining.map(Into::into),
            is_recovering: row.is_recovering,
            recoveries: convert(row.recoveries),
            rebuilt: row.rebuilt.into_iter().map(|id| id.0).collect(),
            different: convert(row.different),
            judged_at: row.judged_at,
            upheld: row.upheld.into_iter().map(|id| id.0).collect(),
            kept_below: row.kept_below.0,
        }
    }
}

impl From<Difference> for super::Difference {
    fn from(difference: Difference) -> Self {
        Self { replica: ReplicaId(difference.replica), index: difference.index }
    }
}

impl From<super::Difference> for Difference {
    fn from(difference: super::Difference) -> Self {
        Self { replica: difference.replica.0, index: difference.index }
    }
}

impl From<RecoveryRecord> for super::RecoveryRecord {
    fn from(record: RecoveryRecord) -> Self {
        Self {
            version: record.version,
            survivor: record.survivor.into(),
            next_id: ReplicaId(record.next_id),
            last_term: record.last_term,
            last_index: record.last_index,
            committed: record.committed,
        }
    }
}

impl From<super::RecoveryRecord> for RecoveryRecord {
    fn from(record: super::RecoveryRecord) -> Self {
        Self {
            version: record.version,
            survivor: record.survivor.into(),
            next_id: record.next_id.0,
            last_term: record.last_term,
            last_index: record.last_index,
            committed: record.committed,
        }
    }
}

impl From<Joining> for super::Joining {
    fn from(joining: Joining) -> Self {
        Self {
            id: ReplicaId(joining.id),
            replaces: joining.replaces.map(ReplicaId),
            is_evacuation: joining.is_evacuation,
        }
    }
}

impl From<super::Joining> for Joining {
    fn from(joining: super::Joining) -> Self {
        Self {
            id: joining.id.0,
            replaces: joining.replaces.map(|id| id.0),
            is_evacuation: joining.is_evacuation,
        }
    }
}

impl From<Placed> for super::Placed {
    fn from(placed: Placed) -> Self {
        Self { id: ReplicaId(placed.id), home: MemberId(placed.home) }
    }
}

impl From<super::Placed> for Placed {
    fn from(placed: super::Placed) -> Self {
        Self { id: placed.id.0, home: placed.home.0 }
    }
}
