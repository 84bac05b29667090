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

/// A row remembers this many recoveries. Older ones are merged, so their replicas may be set aside without need.
const RECOVERIES_MAX: usize = 8;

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
    /// The oldest comes first. A member that returns much later still finds the recovery that has retired its replica.
    #[prost(message, repeated, tag = "7")]
    pub(crate) recoveries: Vec<RecoveryRecord>,
}

/// From which replica a recovery has gone on, and how far the log of that replica went.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct RecoveryRecord {
    /// The version of the first table that has this record.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) survivor: Placed,
    /// The recovery has retired all other replicas whose ids are below this one.
    #[prost(uint64, tag = "3")]
    pub(crate) next_id: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) last_term: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) last_index: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) committed: u64,
}

impl RecoveryRecord {
    /// True if the survivor had every entry that may have been committed in a log with this last entry.
    pub(super) const fn covers(&self, (term, index): (u64, u64)) -> bool {
        let is_prefix = term == self.last_term && index <= self.last_index;
        // The survivor has the committed entry at each of these indexes, so an entry that differs from it was never committed.
        let is_superseded = term < self.last_term && index <= self.committed;
        is_prefix || is_superseded
    }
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
        self.joining.is_some() || !self.retired.is_empty() || self.is_recovering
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

    /// Keeps the survivor, even if a move has retired it, and retires all other replicas.
    pub(super) fn begin_recovery(&mut self, record: RecoveryRecord) {
        assert!(self.listed().any(|replica| *replica == record.survivor), "the survivor is not listed");
        self.retire(|_| true);
        self.retired.retain(|replica| *replica != record.survivor);
        self.replicas.push(record.survivor);
        self.is_recovering = true;
        self.recoveries.push(record);
        if self.recoveries.len() > RECOVERIES_MAX {
            // The shorter log of the oldest record stands for both.
            let RecoveryRecord { last_term, last_index, committed, .. } = self.recoveries.remove(0);
            self.recoveries[0] = RecoveryRecord { last_term, last_index, committed, ..self.recoveries[0] };
        }
    }

    /// The recovery since which the shard has gone on without this replica, if there is one.
    pub(crate) fn retiring_recovery(&self, replica: u64) -> Option<&RecoveryRecord> {
        let since_it_survived = self.recoveries.iter().rev().take_while(|it| it.survivor.id != replica);
        since_it_survived.filter(|it| replica < it.next_id).last()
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

    pub(super) fn is_retired_by_recovery(&self, shard: u16, replica: u64) -> bool {
        self.row(shard).is_some_and(|row| row.retiring_recovery(replica).is_some())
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a replica and recovers the shard from it. The survivor's log ends at ten times its id, in the term of its id.
    fn recover_from_new_replica(row: &mut Row) -> u64 {
        let id = row.add(row.next_id);
        let survivor = Placed { id, home: id };
        row.begin_recovery(RecoveryRecord {
            version: id,
            survivor,
            next_id: row.next_id,
            last_term: id,
            last_index: 10 * id,
            committed: 10 * id - 2,
        });
        id
    }

    #[test]
    fn a_replica_is_compared_with_the_first_recovery_that_it_has_not_survived() {
        let mut row = Row { next_id: 1, ..Row::default() };
        let first = row.add(1);
        let second = recover_from_new_replica(&mut row);
        let third = recover_from_new_replica(&mut row);
        let later = row.add(9);
        let versions = [first, second, third, later].map(|id| row.retiring_recovery(id).map(|it| it.version));
        assert_eq!(versions, [Some(second), Some(third), None, None]);
    }

    #[test]
    fn a_merged_record_covers_no_more_than_each_of_its_recoveries() {
        let mut row = Row { next_id: 1, ..Row::default() };
        for _ in 0..3 * RECOVERIES_MAX {
            recover_from_new_replica(&mut row);
        }
        assert_eq!(row.recoveries.len(), RECOVERIES_MAX);
        for retired in &row.retired {
            let record = row.retiring_recovery(retired.id).expect("a recovery has retired it");
            assert!(record.last_term <= retired.id + 1, "replica {}", retired.id);
        }
        assert!(row.retiring_recovery(row.replicas[0].id).is_none());
    }

    #[test]
    fn a_log_is_covered_only_if_none_of_its_entries_can_be_a_lost_write() {
        let record =
            RecoveryRecord { last_term: 5, last_index: 50, committed: 48, ..RecoveryRecord::default() };
        for covered in [(0, 0), (4, 48), (5, 50)] {
            assert!(record.covers(covered), "{covered:?}");
        }
        for later in [(4, 49), (5, 51), (6, 10)] {
            assert!(!record.covers(later), "{later:?}");
        }
    }
}
