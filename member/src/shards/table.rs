//! Which member has which replica. The table is the state of the root group, and no write or query waits for it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::sync::Arc;

use prost::Message as _;

use crate::cluster::open::FIRST;
use crate::group::placement::{Target, TargetReplica};
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::wire::hello::Identity;
use crate::wire::membership::{Membership, replica_context};
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Entry, StateMachine};

/// A write to the root group is a table, which replaces the one whose version is lower by 1. The rows that it keeps are empty in it.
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
    /// The zone that each member has last reported, if it has one.
    #[prost(btree_map = "fixed64, string", tag = "6")]
    pub(crate) zones: BTreeMap<u64, String>,
    /// The `members` that have been silent for too long. Their replicas are replaced.
    #[prost(fixed64, repeated, tag = "7")]
    pub(crate) absent: Vec<u64>,
    /// Until then only removals move replicas. In microseconds since 1970.
    #[prost(uint64, tag = "8")]
    pub(crate) suspended_until: u64,
    /// The cluster whose backup the initial members have restored in parts, or 0.
    #[prost(fixed64, tag = "9")]
    pub(crate) restored_from: u64,
}

/// One shard. A replica moves in three tables: another one is `joining`, then it is `retired`, then it is not listed.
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
    /// The replicas that the shard must remove. They run until it has.
    #[prost(message, repeated, tag = "4")]
    pub(crate) retired: Vec<Placed>,
    #[prost(message, optional, tag = "5")]
    pub(crate) joining: Option<Joining>,
    /// The only one of `replicas` removes the retired ones without a majority.
    #[prost(bool, tag = "6")]
    pub(crate) is_recovering: bool,
}

/// The last of the `replicas` of a spread shard, until it votes.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Joining {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// The replica that is retired then, unless the shard has too few.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) replaces: Option<u64>,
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

    /// The replicas that may still be in the shard.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Placed> + Clone {
        self.replicas.iter().chain(&self.retired)
    }

    pub(crate) fn is_at(&self, member: u64) -> bool {
        self.listed().any(|replica| replica.home == member)
    }

    pub(crate) const fn is_moving(&self) -> bool {
        self.joining.is_some() || !self.retired.is_empty()
    }

    /// Returns the id of the new replica.
    pub(crate) fn add(&mut self, home: u64) -> u64 {
        self.replicas.push(Placed { id: self.next_id, home });
        self.next_id += 1;
        self.next_id - 1
    }

    pub(crate) fn retire(&mut self, is_retired: impl Fn(&Placed) -> bool) {
        self.retired.extend(self.replicas.extract_if(.., |replica| is_retired(replica)));
        self.joining = self.joining.filter(|joining| self.has(joining.id));
    }
}

impl Table {
    pub(crate) fn row(&self, shard: u16) -> Option<&Row> {
        self.shards.get(usize::from(shard))
    }

    /// The write that turns `former` into this table. A rebalance makes several a second, and each goes to all members.
    pub(crate) fn into_write(mut self, former: &Self) -> Vec<u8> {
        for (row, _) in self.shards.iter_mut().zip(&former.shards).filter(|(row, former)| row == former) {
            *row = Row::default();
        }
        self.encode_to_vec()
    }

    /// Returns `None` if the write was made for another table.
    pub(crate) fn after_write(&self, write: &[u8]) -> Option<Self> {
        let mut next = Self::decode(write).ok().filter(|next| next.version == self.version + 1)?;
        for (row, former) in next.shards.iter_mut().zip(&self.shards).filter(|(row, _)| row.next_id == 0) {
            row.clone_from(former);
        }
        Some(next)
    }

    /// True if this replica can be deleted. A table from before its creation says nothing about it.
    pub(super) fn has_dropped(&self, shard: u16, replica: u64) -> bool {
        let is_newer = |row: &Row| replica < row.next_id || !Rule::OnlyDroppedReplicaIsDeleted.holds();
        self.row(shard).is_some_and(|row| is_newer(row) && row.listed().all(|it| it.id != replica))
    }

    /// The number of shards in which this member has a replica.
    pub(crate) fn count_at(&self, member: u64) -> usize {
        self.shards.iter().filter(|row| row.is_at(member)).count()
    }

    /// True if a member that is leaving has no replica left. No later table takes that back.
    pub(super) fn is_departing(&self, member: u64) -> bool {
        self.leaving.contains(&member) && self.count_at(member) == 0
    }

    pub(crate) fn url(&self, home: u64) -> String {
        self.urls.get(&home).cloned().unwrap_or_default()
    }

    pub(crate) fn target(&self, shard: u16) -> Option<Target> {
        let row = self.row(shard)?;
        let replica = |&Placed { id, home }| TargetReplica { id, home, url: self.url(home) };
        Some(Target { replicas: row.replicas.iter().map(replica).collect(), next_id: row.next_id })
    }

    /// What the replica of a shard at the member `root` begins with. An initial one is a voter. A later one waits for a snapshot.
    pub(crate) fn first_base(&self, shard: u16, root: &Identity) -> Option<MemberBase> {
        let row = self.row(shard)?;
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
        if let Some(table) = self.table.after_write(write.data) {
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
