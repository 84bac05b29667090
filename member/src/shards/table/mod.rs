//! The table says which member has which replica of each shard. It is the state of the root group, and no write
//! or query waits for it.
//!
//! The table only states the target. A shard's own Raft log decides its membership, and its leader works towards the target. A
//! replica's id is unique within its shard and never reused, so an old table does no harm.
//!
//! # A replica move
//!
//! The root group's leader runs the [`planner`](crate::shards::control::planner) at each tick of its
//! [`coordinator`](crate::shards::control::coordinator), and proposes the result. Every member applies it in [`Root`](super::root_state::Root), and
//! passes [`Table::target`] to its nodes. A move from member A to B takes three tables:
//!
//! 1. **Joining.** The planner's `begin_move` adds a replica at B to [`Row::replicas`], and names it in [`Row::joining`].
//!    - B's coordinator creates the replica with an empty log (`create_replicas`, [`Table::first_base`]).
//!    - The shard's leader adds the replica as a learner ([`placement`](crate::group::membership::placement)), sends it a snapshot, and
//!      promotes it when it has caught up. The shard now has one voter more than before.
//! 2. **Retired.** The leader's [report](crate::shards::health::reporter) shows that the new replica votes and keeps up, and that a
//!    majority has applied the promotion. The planner's `advance_move` then moves A's replica to [`Row::retired`].
//!    - A's replica keeps running. It relays new calls, and gets up to five election timeouts to finish its open calls. If it
//!      leads, it transfers the leadership.
//!    - The shard's leader removes the replica from the membership.
//! 3. **Dropped.** The leader's report shows that a majority has applied the removal. The planner's
//!    `drop_removed` then takes the replica out of the row.
//!    - A closes its replica once [`Table::has_dropped`] is true and a leader reports voters without that replica.
//!    - [`ShardLogs::delete`](crate::shards::storage::logs::ShardLogs::delete) deletes the replica's directory, unless
//!      [`Row::must_keep`] is true.
//!
//! During step 1, `advance_move` cancels the move if B falls silent, has trouble or leaves, or if the move makes no progress: it retires
//! the new replica instead of the old one, and the rest is the same. Like each step, that needs a report from the shard's leader.
//! After step 1 there is no way back, and a lost B is replaced like any other member.
//!
//! The replica of a member that is gone is retired at once, before its successor joins. Otherwise it would raise the majority that
//! the shard needs, and the loss of the successor would cost that majority.

pub(crate) mod moves;
pub(super) mod stored;

use std::collections::BTreeMap;

use crate::apply::checks::Verdict;
use crate::cluster::open::FIRST;
use crate::group::membership::placement::{Target, TargetReplica};
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::wire::hello::Identity;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::membership::{Membership, replica_context};
use crate::wire::version::PROTOCOL_OF_PACKS;

/// A row remembers this many recoveries. Older ones are merged, so the replicas that they retired may be set aside needlessly.
const RECOVERIES_MAX: usize = 8;

/// A row remembers this many rebuilt replicas. Older ones are covered by [`Row::kept_below`].
const REBUILT_MAX: usize = 8;

/// A write to the root group is also a table: it replaces the table of the previous version, and has an empty
/// row for each unchanged row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Table {
    /// Each change adds 1. The table has no rows until all initial members vote in the root group.
    pub(crate) version: u64,
    /// The members that should have replicas, in the order of their ids: the voters of the root group that are not leaving.
    pub(crate) members: Vec<MemberId>,
    /// The members that will be removed from the root group once the shards have removed their replicas.
    pub(crate) leaving: Vec<MemberId>,
    /// The URL that each member had when the table first listed it. It only names a replica in messages, and a
    /// URL change does not update it.
    pub(crate) urls: BTreeMap<MemberId, String>,
    pub(crate) shards: Vec<Row>,
    /// The zone that each member has last reported, if it has one.
    pub(crate) zones: BTreeMap<MemberId, String>,
    /// The `members` that have been silent for too long, or whose disks have hung for as long. Their replicas are replaced.
    pub(crate) absent: Vec<MemberId>,
    /// Until this time, only the removal of a member moves replicas. In microseconds since 1970, by the
    /// [cluster's clock](crate::shards::health::cluster_clock).
    pub(crate) suspended_until: u64,
    /// The id of the cluster whose backup the initial members have restored in parts, or 0.
    pub(crate) restored_from: u64,
    /// The leader priority that each member has last reported, unless that is 0. A planner of release 0.4.0 drops the priorities.
    pub(crate) leader_priorities: BTreeMap<MemberId, u32>,
}

/// The replicas of one shard. [`Row::broken_invariant`] lists what holds for every row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Row {
    /// The replicas that the shard should have, in the order of preference for the leadership.
    pub(crate) replicas: Vec<Placed>,
    /// The id of the next new replica.
    pub(crate) next_id: ReplicaId,
    /// The voters with which the shard's log begins. They never change.
    pub(crate) initial: Vec<Placed>,
    /// The replicas that the shard must remove. They keep running until it has removed them.
    pub(crate) retired: Vec<Placed>,
    pub(crate) joining: Option<Joining>,
    /// True during a [recovery](crate::shards::control::recovery): `replicas` has only the survivor, which removes the retired
    /// ones without a majority.
    pub(crate) is_recovering: bool,
    /// The shard's recoveries, the oldest first. A member that returns much later still finds the one that has
    /// retired its replica.
    pub(crate) recoveries: Vec<RecoveryRecord>,
    /// The ids of the last replicas that a [rebuild](crate::shards::control::rebuild) has retired. Their members keep their
    /// directories.
    pub(crate) rebuilt: Vec<ReplicaId>,
    /// The listed replicas whose state [differs](crate::shards::control::sources). A planner of release 0.5.0 drops this field and
    /// the next one.
    pub(crate) different: Vec<Difference>,
    /// The version of the table with the last verdict on the replicas, or 0.
    pub(crate) judged_at: u64,
    /// The replicas that the last verdict has found right. They do not inherit the difference of a replica from which they were
    /// copied. A planner of release 0.6.0 drops this field and the next one.
    pub(crate) upheld: Vec<ReplicaId>,
    /// The value of `next_id` at the last verdict, choice or recovery. Any of those may have been wrong, so the replicas with lower
    /// ids are [never deleted](Row::must_keep), whichever side they were on.
    pub(crate) kept_below: ReplicaId,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Difference {
    pub(crate) replica: ReplicaId,
    /// The difference is at this write index or before it. The index is 0 if an operator has chosen another replica.
    pub(crate) index: u64,
}

/// The replica from which a recovery has continued, and how far that replica's log went.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RecoveryRecord {
    /// The version of the first table that has this record.
    pub(crate) version: u64,
    pub(crate) survivor: Placed,
    /// The recovery has retired all other replicas whose ids are below this one.
    pub(crate) next_id: ReplicaId,
    /// The term and the index of the survivor's last entry.
    pub(crate) last_term: u64,
    pub(crate) last_index: u64,
    /// The survivor's commit index.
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

/// The new replica of a spread shard, until it votes. It is the last one in [`Row::replicas`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Joining {
    pub(crate) id: ReplicaId,
    /// The replica that is retired when the new one votes, or `None` if the shard has too few replicas.
    pub(crate) replaces: Option<ReplicaId>,
    /// True if that replica leaves a disk that is filling. Only the history needs this.
    pub(crate) is_evacuation: bool,
}

/// A replica and its place.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Placed {
    pub(crate) id: ReplicaId,
    /// The member that has the replica.
    pub(crate) home: MemberId,
}

impl Row {
    /// True if the shard should have this replica, which excludes a retired one.
    pub(crate) fn has(&self, id: ReplicaId) -> bool {
        self.replicas.iter().any(|replica| replica.id == id)
    }

    /// True if the shard should have this replica, and no replica move is still adding it.
    pub(super) fn has_joined(&self, id: ReplicaId) -> bool {
        self.has(id) && self.joining.is_none_or(|joining| joining.id != id)
    }

    /// True if the row no longer lists this replica. A row from before the replica's creation says nothing about it.
    pub(super) fn has_dropped(&self, id: ReplicaId) -> bool {
        let knows_replica = id < self.next_id || !Rule::OnlyDroppedReplicaIsDeleted.holds();
        knows_replica && self.listed().all(|it| it.id != id)
    }

    /// The replicas that may be in the shard's membership: the wanted ones and the retired ones.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Placed> + Clone {
        self.replicas.iter().chain(&self.retired)
    }

    /// The replicas that the shard has when its move is done.
    pub(super) fn staying(&self) -> impl Iterator<Item = &Placed> + Clone {
        self.replicas.iter().filter(|replica| self.joining.is_none_or(|it| it.replaces != Some(replica.id)))
    }

    /// The member that is getting the new replica.
    pub(crate) fn joining_home(&self) -> Option<MemberId> {
        self.replicas.last().filter(|_| self.joining.is_some()).map(|replica| replica.home)
    }

    /// The member whose replica the new one replaces.
    pub(crate) fn replaced_home(&self) -> Option<MemberId> {
        let replaced = self.joining?.replaces?;
        self.listed().find(|replica| replica.id == replaced).map(|replica| replica.home)
    }

    pub(crate) fn is_at(&self, member: MemberId) -> bool {
        self.listed().any(|replica| replica.home == member)
    }

    pub(crate) const fn is_moving(&self) -> bool {
        self.joining.is_some() || !self.retired.is_empty() || self.is_recovering
    }

    /// Adds a replica at this member, and returns its id.
    pub(crate) fn add(&mut self, home: MemberId) -> ReplicaId {
        let id = self.next_id;
        self.replicas.push(Placed { id, home });
        self.next_id.0 += 1;
        id
    }

    /// Retires the matching replicas. If the joining replica is among them, its move is cancelled.
    pub(crate) fn retire(&mut self, is_retired: impl Fn(&Placed) -> bool) {
        self.retired.extend(self.replicas.extract_if(.., |replica| is_retired(replica)));
        self.joining = self.joining.filter(|joining| self.has(joining.id));
    }

    /// Retires a replica whose directory must be kept. The planner then repairs the shard.
    pub(super) fn begin_rebuild(&mut self, id: ReplicaId) {
        self.retire(|replica| replica.id == id);
        self.rebuilt.push(id);
        for forgotten in self.rebuilt.drain(..self.rebuilt.len().saturating_sub(REBUILT_MAX)) {
            self.kept_below = self.kept_below.max(ReplicaId(forgotten.0 + 1));
        }
    }

    /// True if only an operator may delete the files and the rows of this replica.
    pub(crate) fn must_keep(&self, id: ReplicaId) -> bool {
        id < self.kept_below && Rule::DoubtedReplicaIsKept.holds()
            || self.rebuilt.contains(&id) && Rule::RebuiltReplicaIsKept.holds()
    }

    /// The write index at or before which this replica is known to differ.
    pub(crate) fn difference(&self, id: ReplicaId) -> Option<u64> {
        self.different.iter().find(|it| it.replica == id).map(|it| it.index)
    }

    pub(crate) fn differs(&self, id: ReplicaId) -> bool {
        self.difference(id).is_some()
    }

    /// Records a verdict in the table with this version. It does not clear a difference that was found at a later index.
    pub(super) fn judge(&mut self, verdict: &Verdict, version: u64) {
        self.different.retain(|it| !verdict.equal.contains(&it.replica) || it.index > verdict.index);
        for &replica in &verdict.different {
            if self.listed().any(|it| it.id == replica) && !self.differs(replica) {
                self.different.push(Difference { replica, index: verdict.index });
            }
        }
        self.upheld.clone_from(&verdict.equal);
        self.judged_at = version;
        self.kept_below = self.next_id;
    }

    /// Drops the retired replicas that match.
    pub(super) fn drop_retired(&mut self, is_dropped: impl Fn(ReplicaId) -> bool) {
        for dropped in self.retired.extract_if(.., |replica| is_dropped(replica.id)) {
            self.different.retain(|it| it.replica != dropped.id);
        }
    }

    /// Keeps the survivor, even if a move has retired it, and retires all other replicas.
    pub(super) fn begin_recovery(&mut self, record: RecoveryRecord) {
        assert!(self.listed().any(|replica| *replica == record.survivor), "the survivor is not listed");
        self.retire(|_| true);
        self.retired.retain(|replica| *replica != record.survivor);
        self.replicas.push(record.survivor);
        self.is_recovering = true;
        self.kept_below = self.next_id;
        self.recoveries.push(record);
        if self.recoveries.len() > RECOVERIES_MAX {
            // The two oldest records are merged. The shorter log, which is that of the oldest, stands for both.
            let RecoveryRecord { last_term, last_index, committed, .. } = self.recoveries.remove(0);
            self.recoveries[0] = RecoveryRecord { last_term, last_index, committed, ..self.recoveries[0] };
        }
    }

    /// The recovery since which the shard has continued without this replica, if there is one.
    pub(crate) fn retiring_recovery(&self, replica: ReplicaId) -> Option<&RecoveryRecord> {
        let since_it_survived = self.recoveries.iter().rev().take_while(|it| it.survivor.id != replica);
        since_it_survived.filter(|it| replica < it.next_id).last()
    }

    /// Describes what is wrong with this row, if anything is.
    fn broken_invariant(&self) -> Option<&'static str> {
        if has_duplicates(self.replicas.iter().map(|replica| replica.home)) {
            Some("a member has two replicas")
        } else if has_duplicates(self.listed().map(|replica| replica.id)) {
            Some("two replicas have the same id")
        } else if self.listed().any(|replica| replica.id >= self.next_id) {
            Some("a replica's id is not below `next_id`")
        } else if self.different.iter().any(|it| self.listed().all(|replica| replica.id != it.replica)) {
            Some("a replica that differs is not listed")
        } else if self
            .joining
            .is_some_and(|joining| self.replicas.last().is_none_or(|last| last.id != joining.id))
        {
            Some("the joining replica is not the last one")
        } else {
            None
        }
    }

    /// Describes why this row cannot follow `former`, if it cannot.
    fn broken_succession(&self, former: &Self) -> Option<&'static str> {
        let is_new_or_kept =
            |replica: &Placed| replica.id >= former.next_id || former.listed().any(|it| it == replica);
        if self.next_id < former.next_id {
            Some("`next_id` goes back")
        } else if self.kept_below < former.kept_below {
            Some("a replica that must be kept could be deleted")
        } else if !self.listed().all(is_new_or_kept) {
            Some("a replica's id is reused")
        } else if self.initial != former.initial {
            Some("the initial voters change")
        } else {
            None
        }
    }
}

fn has_duplicates(values: impl Iterator<Item: Ord>) -> bool {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.windows(2).any(|pair| pair[0] == pair[1])
}

impl Table {
    pub(crate) fn row(&self, shard: u16) -> Option<&Row> {
        self.shards.get(usize::from(shard))
    }

    /// Returns the next version of this table, with a change.
    pub(super) fn changed(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = Self { version: self.version + 1, ..self.clone() };
        change(&mut next);
        next.assert_follows(self);
        next
    }

    /// Panics unless this table, which this member has built from `former`, keeps all invariants. That keeps a
    /// bug out of the root group.
    ///
    /// Another member, perhaps of another release, has built `former`. So a row that was already broken there is not checked.
    pub(super) fn assert_follows(&self, former: &Self) {
        assert_eq!(self.version, former.version + 1, "a table skips a version");
        assert!(
            former.shards.is_empty() || self.shards.len() == former.shards.len(),
            "the number of shards changes"
        );
        for (shard, row) in self.shards.iter().enumerate() {
            let broken = match former.shards.get(shard) {
                Some(former) if former == row || former.broken_invariant().is_some() => None,
                Some(former) => row.broken_invariant().or_else(|| row.broken_succession(former)),
                None => row.broken_invariant(),
            };
            if let Some(broken) = broken {
                panic!("in the row of shard {shard}, {broken}: {row:?}");
            }
        }
    }

    /// Encodes the write that turns `former` into this table.
    ///
    /// Unchanged rows are left empty, because a rebalance makes several writes a second, and each goes to all members.
    pub(crate) fn into_write(mut self, former: &Self) -> Vec<u8> {
        for (row, former) in self.shards.iter_mut().zip(&former.shards) {
            if row == former {
                *row = Row::default();
            }
        }
        self.encode()
    }

    /// Returns the table after this write, or `None` if the write was made for another version.
    pub(crate) fn after_write(&self, write: &[u8]) -> Option<Self> {
        let mut next = Self::decode(write).ok().filter(|next| next.version == self.version + 1)?;
        for (row, former) in next.shards.iter_mut().zip(&self.shards) {
            let is_unchanged = row.next_id == ReplicaId(0);
            if is_unchanged {
                row.clone_from(former);
            }
        }
        Some(next)
    }

    pub(super) fn has_dropped(&self, shard: u16, replica: ReplicaId) -> bool {
        self.row(shard).is_some_and(|row| row.has_dropped(replica))
    }

    pub(super) fn is_rebuilt(&self, shard: u16, replica: ReplicaId) -> bool {
        self.row(shard).is_some_and(|row| row.rebuilt.contains(&replica))
    }

    pub(super) fn is_retired_by_recovery(&self, shard: u16, replica: ReplicaId) -> bool {
        self.row(shard).is_some_and(|row| row.retiring_recovery(replica).is_some())
    }

    /// True if a rebuild or a recovery has retired this replica.
    pub(super) fn is_given_up(&self, shard: u16, replica: ReplicaId) -> bool {
        self.is_rebuilt(shard, replica) || self.is_retired_by_recovery(shard, replica)
    }

    /// The number of shards in which this member has a replica.
    pub(crate) fn count_at(&self, member: MemberId) -> usize {
        self.shards.iter().filter(|row| row.is_at(member)).count()
    }

    /// True if a member that is leaving has no replica left. No later table takes that back.
    pub(super) fn is_departing(&self, member: MemberId) -> bool {
        self.leaving.contains(&member) && self.count_at(member) == 0
    }

    pub(super) fn leader_priority(&self, member: MemberId) -> u8 {
        self.leader_priorities.get(&member).map_or(0, |priority| *priority as u8)
    }

    pub(crate) fn url(&self, home: MemberId) -> String {
        self.urls.get(&home).cloned().unwrap_or_default()
    }

    /// The row of a shard, in the form that the shard's node works towards.
    pub(crate) fn target(&self, shard: u16) -> Option<Target> {
        let row = self.row(shard)?;
        let replica = |&Placed { id, home }| TargetReplica { id: id.0, home: home.0, url: self.url(home) };
        Some(Target {
            replicas: row.replicas.iter().map(replica).collect(),
            lost: row.retired.iter().filter(|it| self.is_gone(it.home)).map(|it| it.id.0).collect(),
            next_id: row.next_id.0,
        })
    }

    /// True for a member that once had replicas, and that the root group has removed. It can never take part again.
    pub(super) fn is_gone(&self, member: MemberId) -> bool {
        !self.members.contains(&member) && !self.leaving.contains(&member)
    }

    /// The base of the log of a new replica, at the member whose identity in the root group is `root`.
    ///
    /// An initial replica begins as a voter. A later one begins empty, and waits for a snapshot.
    pub(crate) fn first_base(&self, shard: u16, root: &Identity) -> Option<MemberBase> {
        let row = self.row(shard)?;
        let own = row.replicas.iter().find(|replica| replica.home == MemberId(root.id))?;
        let identity = Identity {
            id: own.id.0,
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
            membership.add(id.0, &replica_context(&self.url(home), home.0));
            membership.promote(id.0);
        }
        let snapshot = SnapshotMeta { index: FIRST, term: FIRST, membership };
        let head = SnapshotHead { index: FIRST, ..SnapshotHead::default() };
        Some(MemberBase { identity, checkpoint: Checkpoint { snapshot, head, file_bytes: None } })
    }
}

#[cfg(test)]
mod tests;
