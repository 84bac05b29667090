//! Which member has which replica. The table is the state of the root group, and no write or query waits for it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::sync::Arc;

use prost::Message as _;

use crate::cluster::open::FIRST;
use crate::group::placement::{Target, TargetReplica};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::wire::hello::Identity;
use crate::wire::membership::{Membership, replica_context};
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Entry, StateMachine};

/// A write to the root group is a whole table, which replaces the one whose version is lower by 1.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Table {
    /// It is 0 until all initial members vote in the root group. The table is empty until then.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    /// The members that have replicas, in the order of their ids.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) members: Vec<u64>,
    /// The members that are removed from the root group once the shards have removed their replicas.
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) leaving: Vec<u64>,
    /// The URL that each home of a replica had when it got its first one.
    #[prost(btree_map = "fixed64, string", tag = "4")]
    pub(crate) urls: BTreeMap<u64, String>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) shards: Vec<Row>,
}

/// One shard.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Row {
    /// In the order of preference for the leadership.
    #[prost(message, repeated, tag = "1")]
    pub(crate) replicas: Vec<Placed>,
    /// Each new replica takes this id, and raises it.
    #[prost(uint64, tag = "2")]
    pub(crate) next_id: u64,
    /// The voters with which the shard's log begins. They never change.
    #[prost(message, repeated, tag = "3")]
    pub(crate) initial: Vec<Placed>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Placed {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// The member that has it.
    #[prost(fixed64, tag = "2")]
    pub(crate) home: u64,
}

impl Row {
    pub(crate) fn has(&self, id: u64) -> bool {
        self.replicas.iter().any(|replica| replica.id == id)
    }
}

impl Table {
    fn url(&self, home: u64) -> String {
        self.urls.get(&home).cloned().unwrap_or_default()
    }

    pub(crate) fn target(&self, shard: u16) -> Option<Target> {
        let row = self.shards.get(usize::from(shard))?;
        let replica = |&Placed { id, home }| TargetReplica { id, home, url: self.url(home) };
        Some(Target { replicas: row.replicas.iter().map(replica).collect(), next_id: row.next_id })
    }

    /// What the replica of a shard at the member `root` begins with. An initial one is a voter. A later one waits for a snapshot.
    pub(crate) fn first_base(&self, shard: u16, root: &Identity) -> Option<MemberBase> {
        let row = self.shards.get(usize::from(shard))?;
        let own = row.replicas.iter().find(|replica| replica.home == root.id)?;
        let identity = Identity {
            id: own.id,
            url: self.url(own.home),
            moves: 0,
            shard: Some(shard.into()),
            ..root.clone()
        };
        if !row.initial.contains(own) {
            return Some(MemberBase { identity, ..MemberBase::default() });
        }
        let mut membership = Membership::default();
        membership.needs = PROTOCOL_OF_PACKS;
        for &Placed { id, home } in &row.initial {
            membership.add(id, &replica_context(&self.url(home), home));
            membership.promote(id);
        }
        let snapshot = SnapshotMeta { index: FIRST, term: FIRST, membership };
        let head = SnapshotHead { index: FIRST, ..SnapshotHead::default() };
        Some(MemberBase { identity, checkpoint: Checkpoint { snapshot, head, file_bytes: None } })
    }
}

/// The state machine of the root group.
pub(crate) struct Root {
    table: Arc<Table>,
    /// Gets each new table.
    report: Box<dyn Fn(Arc<Table>) + Send>,
}

impl Root {
    pub(crate) fn new(table: Table, report: impl Fn(Arc<Table>) + Send + 'static) -> Self {
        Self { table: Arc::new(table), report: Box::new(report) }
    }

    fn set(&mut self, table: Table) {
        self.table = Arc::new(table);
        (self.report)(Arc::clone(&self.table));
    }
}

impl StateMachine for Root {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        if let Some(table) = Table::decode(write.data).ok().filter(|it| it.version == self.table.version + 1)
        {
            self.set(table);
        }
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.table.encode_to_vec())
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        self.set(Table::decode(&*bytes)?);
        Ok(self)
    }
}
