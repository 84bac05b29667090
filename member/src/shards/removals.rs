//! When a member may begin to leave, and until when that can be cancelled.
//!
//! The shards remove a member's replicas before the root group removes the member, which ends its process. In the other order a shard
//! would have to remove a dead voter, and might lack the majority for that.

use std::collections::BTreeSet;
use std::time::Duration;

use super::context::{Context, Step};
use super::reporter::describe;
use crate::Refusal;
use crate::group::conf_change_requests::{MAJORITY_WAIT, MAJORITY_WAIT_TICKS};
use crate::group::view::View;
use crate::wire::report::LeaderReport;

/// One call of `remove`.
pub(crate) struct Removal {
    pub(super) member: u64,
    /// The call is refused at this time unless the others were a majority.
    majority_deadline: Option<Duration>,
    /// The shards in which they have not been seen to be one since `checks_end` was last moved. Under load a voter lags now and then.
    unconfirmed: BTreeSet<u16>,
    checks_end: Duration,
    /// The replicas of the member, since it is leaving.
    left: Option<usize>,
}

impl Removal {
    pub(crate) const fn new(member: u64) -> Self {
        Self {
            member,
            majority_deadline: None,
            unconfirmed: BTreeSet::new(),
            checks_end: Duration::ZERO,
            left: None,
        }
    }

    pub(super) fn step(&mut self, context: &Context<'_>) -> Step {
        let (Context { config, table, root, now, .. }, member) = (*context, self.member);
        if !root.membership.members.contains_key(&member) {
            return Step::Done;
        }
        if table.leaving.contains(&member) {
            let left = table.count_at(member);
            let has_progress = self.left.replace(left) != Some(left) && config.is_spread();
            return Step::Underway(
                has_progress.then(|| now.elapsed + config.timeout.max(config.replace_after)),
            );
        }
        if self.left.is_some() {
            return Step::Refused(Refusal::Cancelled);
        }
        if !root.membership.voters().any(|id| self.stays(id, context)) {
            return Step::Refused(Refusal::LastVoter);
        }
        let wait = MAJORITY_WAIT.max(config.tick() * MAJORITY_WAIT_TICKS as u32);
        let deadline = *self.majority_deadline.get_or_insert(now.elapsed + wait);
        match self.obstacle(context) {
            Some(obstacle) if now.elapsed >= deadline => Step::Refused(obstacle),
            Some(obstacle) => Step::NotYet(obstacle),
            None => Step::propose(table, |table| {
                table.members.retain(|id| *id != member);
                table.leaving.push(member);
                table.leaving.sort_unstable();
            }),
        }
    }

    fn stays(&self, member: u64, context: &Context<'_>) -> bool {
        member != self.member && !context.table.leaving.contains(&member)
    }

    fn obstacle(&mut self, context: &Context<'_>) -> Option<Refusal> {
        let Context { config, root, now, .. } = *context;
        if now.elapsed >= self.checks_end {
            self.checks_end = now.elapsed + config.election_timeout;
            self.unconfirmed = (0..config.shards).collect();
        }
        let unconfirmed = self.unconfirmed.iter().copied().filter(|shard| !self.can_spare(*shard, context));
        self.unconfirmed = unconfirmed.collect();
        if !has_root_majority(root, |id| self.stays(id, context)) {
            return Some(Refusal::NoMajorityWithout);
        }
        let shard = self.unconfirmed.first().map(|shard| Refusal::NoMajorityInShard(*shard));
        shard.or_else(|| (config.is_spread() && !self.has_room(context)).then_some(Refusal::NoRoom))
    }

    fn can_spare(&self, shard: u16, context: &Context<'_>) -> bool {
        let Context { config, table, registry, reports, now, .. } = *context;
        let Some(row) = table.row(shard) else { return false };
        let stays = |id| row.replicas.iter().any(|it| it.id == id && self.stays(it.home, context));
        if config.is_spread() {
            // A leader can add a replica first.
            let can_replace = |led| {
                are_majority(led, |_| true)
                    && table.members.iter().any(|id| !row.is_at(*id) && reports.hears(*id))
            };
            return !row.is_at(self.member)
                || reports.led(shard).is_some_and(|(_, led)| are_majority(led, stays) || can_replace(led));
        }
        registry
            .replica(shard)
            .running()
            .is_some_and(|(_, view)| are_majority(&describe(shard, view, None, now.elapsed), stays))
    }

    /// True unless the replicas that must move are larger than the room of all others.
    fn has_room(&self, Context { config, table, reports, .. }: &Context<'_>) -> bool {
        let others = || table.members.iter().filter(|id| **id != self.member);
        let own = table.shards.iter().zip(0..).filter(|(row, _)| row.is_at(self.member));
        let bytes = own
            .filter_map(|(_, shard)| reports.led(shard))
            .fold(0, |sum, (_, led)| led.bytes.saturating_add(sum));
        let room = others()
            .filter_map(|id| reports.heard.get(id))
            .fold(0, |sum, report| report.room.saturating_add(sum));
        others().count() < config.replicas.into() || bytes <= room
    }
}

/// The root group's leader removes a member once a table gives it no replica, so that table is the end.
pub(super) fn cancel(member: u64, Context { config, table, root, .. }: &Context<'_>) -> Step {
    match table.leaving.contains(&member) {
        _ if !root.membership.members.contains_key(&member) => Step::Refused(Refusal::NotAMember),
        false => Step::Done,
        true if table.is_departing(member) || !config.is_spread() => Step::Refused(Refusal::RemovalIsFinal),
        true => Step::propose(table, |table| table.leaving.retain(|id| *id != member)),
    }
}

/// The root group's view has its own time, and has no leader if it is old.
pub(super) fn has_root_majority(root: &View, stays: impl Fn(u64) -> bool) -> bool {
    root.leader != raft::INVALID_ID && are_majority(&describe(0, root, None, root.time), stays)
}

/// True if the voters that stay, and that respond and keep up, are a majority of those that stay.
fn are_majority(led: &LeaderReport, stays: impl Fn(u64) -> bool) -> bool {
    let count = |ids: &[u64]| ids.iter().filter(|id| stays(**id)).count();
    2 * count(&led.ready) > count(&led.voters)
}
