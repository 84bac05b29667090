//! Decides when a member may begin to leave, and until when its removal can be cancelled.
//!
//! The shards remove a member's replicas before the root group removes the member, which ends its process. In the other order a
//! shard would have to remove a dead voter, and might lack the majority for that.

use std::collections::BTreeSet;
use std::time::Duration;

use super::context::{Context, Step};
use crate::Refusal;
use crate::group::membership::conf_change_requests::{MAJORITY_WAIT, MAJORITY_WAIT_TICKS};
use crate::group::status::view::View;
use crate::shards::health::reporter::describe;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::report::LeaderReport;

/// One call of `remove`.
pub(crate) struct Removal {
    member: MemberId,
    /// The time at which the call is refused if there is still an obstacle, such as a missing majority.
    majority_deadline: Option<Duration>,
    /// The shards that have not shown a majority without the member in the current round of checks. A round lasts an election
    /// timeout, because under load a voter lags now and then, and all shards would seldom pass at the same tick.
    unconfirmed: BTreeSet<u16>,
    round_end: Duration,
    /// How many replicas the member had at the last step. `None` until the table lists the member as leaving.
    replicas_left: Option<usize>,
}

impl Removal {
    pub(crate) const fn new(member: MemberId) -> Self {
        Self {
            member,
            majority_deadline: None,
            unconfirmed: BTreeSet::new(),
            round_end: Duration::ZERO,
            replicas_left: None,
        }
    }

    pub(super) const fn member(&self) -> MemberId {
        self.member
    }

    pub(super) fn step(&mut self, context: &Context<'_>) -> Step {
        let Context { config, table, root, now, .. } = *context;
        let member = self.member;
        if !root.membership.has_member(member) {
            return Step::Done;
        }
        if table.leaving.contains(&member) {
            // Each replica that has moved away extends the call's deadline.
            let left = table.count_at(member);
            let has_progress = self.replicas_left.replace(left) != Some(left) && config.is_spread();
            return Step::Underway(
                has_progress.then(|| now.elapsed + config.timeout.max(config.replace_after)),
            );
        }
        // The member was leaving at an earlier step, so another call has cancelled the removal.
        if self.replicas_left.is_some() {
            return Step::Refused(Refusal::Cancelled);
        }
        if !root.membership.voting_members().any(|id| self.stays(id, context)) {
            return Step::Refused(Refusal::LastVoter);
        }
        let wait = MAJORITY_WAIT.max(config.tick() * MAJORITY_WAIT_TICKS as u32);
        let deadline = *self.majority_deadline.get_or_insert(now.elapsed + wait);
        match self.obstacle(context) {
            Some(obstacle) if now.elapsed >= deadline => Step::Refused(obstacle),
            Some(obstacle) => Step::RetryLater(obstacle),
            None => Step::propose(table, |table| {
                table.members.retain(|id| *id != member);
                table.leaving.push(member);
                table.leaving.sort_unstable();
            }),
        }
    }

    fn stays(&self, member: MemberId, context: &Context<'_>) -> bool {
        member != self.member && !context.table.leaving.contains(&member)
    }

    /// Returns why the member cannot begin to leave now.
    fn obstacle(&mut self, context: &Context<'_>) -> Option<Refusal> {
        let Context { config, root, now, .. } = *context;
        if now.elapsed >= self.round_end {
            self.round_end = now.elapsed + config.election_timeout;
            self.unconfirmed = (0..config.shards).collect();
        }
        let unconfirmed = self.unconfirmed.iter().copied().filter(|shard| !self.can_spare(*shard, context));
        self.unconfirmed = unconfirmed.collect();
        if !has_root_majority(root, |id| self.stays(id, context)) {
            return Some(Refusal::NoMajorityWithout);
        }
        if (0..config.shards).filter_map(|shard| context.sources(shard)).any(|it| it.must_keep(self.member)) {
            return Some(Refusal::LeaderDiffers);
        }
        if let Some(&shard) = self.unconfirmed.first() {
            let is_full = context.reports.leader_report(shard).is_some_and(|leader| leader.is_full);
            return Some(if is_full && config.is_spread() {
                Refusal::NoRoom
            } else {
                Refusal::NoMajorityInShard(shard)
            });
        }
        (config.is_spread() && !self.has_room(context)).then_some(Refusal::NoRoom)
    }

    /// True if the shard can keep a majority without the member.
    fn can_spare(&self, shard: u16, context: &Context<'_>) -> bool {
        let Context { config, table, registry, reports, now, .. } = *context;
        let Some(row) = table.row(shard) else { return false };
        let stays = |id| row.replicas.iter().any(|it| it.id == ReplicaId(id) && self.stays(it.home, context));
        if config.is_spread() {
            // A leader that has a majority now can add a replica at another member first.
            let can_replace = |leader: &LeaderReport| {
                leader.has_majority() && table.members.iter().any(|id| !row.is_at(*id) && reports.hears(*id))
            };
            let can_spare = |leader| are_majority(leader, stays) || can_replace(leader);
            return !row.is_at(self.member) || reports.leader_report(shard).is_some_and(can_spare);
        }
        let info = registry.replica(shard);
        info.running().is_some_and(|(_, view)| are_majority(&describe(shard, view, None, now.elapsed), stays))
    }

    /// True unless the replicas that must move are larger than the free disk space of all other members.
    fn has_room(&self, Context { config, table, reports, .. }: &Context<'_>) -> bool {
        let others = table.members.iter().filter(|id| **id != self.member);
        // With too few other members, the replicas are dropped instead of moved.
        if others.clone().count() < config.replicas.into() {
            return true;
        }
        let rows = table.shards.iter().zip(0..).filter(|(row, _)| row.is_at(self.member));
        let leaders = rows.filter_map(|(_, shard)| reports.leader_report(shard));
        let needed_bytes = leaders.map(|leader| leader.bytes).fold(0, u64::saturating_add);
        let free_bytes =
            others.filter_map(|id| reports.of(*id)).map(|report| report.room).fold(0, u64::saturating_add);
        needed_bytes <= free_bytes
    }
}

/// Cancels a removal. That is too late once a table gives the member no replica, because the root group's leader then removes it.
pub(super) fn cancel(member: MemberId, Context { config, table, root, .. }: &Context<'_>) -> Step {
    if !root.membership.has_member(member) {
        Step::Refused(Refusal::NotAMember)
    } else if !table.leaving.contains(&member) {
        Step::Done
    } else if table.is_departing(member) || !config.is_spread() {
        Step::Refused(Refusal::RemovalIsFinal)
    } else {
        Step::propose(table, |table| table.leaving.retain(|id| *id != member))
    }
}

/// True if the root group has a majority among the members that stay. Its view is judged at its own time,
/// because an old view has no leader.
pub(super) fn has_root_majority(root: &View, stays: impl Fn(MemberId) -> bool) -> bool {
    root.leader != raft::INVALID_ID
        && are_majority(&describe(0, root, None, root.time), |id| stays(MemberId(id)))
}

/// True if the voters that stay, and that respond and keep up, are a majority of those that stay. `stays` gets the
/// id of a node, because the group may be a shard or the root group.
fn are_majority(leader: &LeaderReport, stays: impl Fn(u64) -> bool) -> bool {
    let count = |ids: &[u64]| ids.iter().filter(|id| stays(**id)).count();
    2 * count(&leader.ready) > count(&leader.voters)
}
