//! The calls of `remove` at this member.
//!
//! The shards remove a member's replicas before the root group removes the member, which ends its process. In the other order a shard
//! would have to remove a dead voter, and might lack the majority for that. A call either marks its member as leaving in the table,
//! which is final, or is refused and has no effect.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use super::board::{Board, ready_voters};
use super::planner;
use super::table::Table;
use crate::group::orders::{MAJORITY_WAIT, MAJORITY_WAIT_TICKS};
use crate::group::view::View;
use crate::limits::ELECTION_TICKS;
use crate::pending::Reply;
use crate::{Error, Refusal};

struct RemovalCall {
    member: u64,
    reply: Reply<()>,
    deadline: Duration,
    /// The call is refused at this time unless the others were a majority.
    majority_deadline: Duration,
    /// The shards in which they have not been seen to be one since `checks_end` was last moved. Under load a voter lags now and then.
    unconfirmed: BTreeSet<u16>,
    checks_end: Duration,
    /// The version of the table that it has proposed. That takes effect until another table has this version.
    proposed: u64,
}

#[derive(Default)]
pub(super) struct Removals(Vec<RemovalCall>);

impl Removals {
    pub(super) fn add(
        &mut self,
        member: u64,
        reply: Reply<()>,
        timeout: Duration,
        tick: Duration,
        now: Duration,
    ) {
        self.0.push(RemovalCall {
            member,
            reply,
            deadline: now + timeout,
            majority_deadline: now + MAJORITY_WAIT.max(tick * MAJORITY_WAIT_TICKS as u32),
            unconfirmed: BTreeSet::new(),
            checks_end: Duration::ZERO,
            proposed: 0,
        });
    }

    /// This member was removed, and will not see that in its root group.
    pub(super) fn answer_own(&mut self, own: u64) {
        self.0.extract_if(.., |call| call.member == own).for_each(|call| call.reply.send(Ok(())));
    }

    /// Answers the calls that are over. Returns a table that one of the others wants.
    pub(super) fn tick(&mut self, table: &Table, root: &View, board: &Board, now: Duration) -> Option<Table> {
        let mut wanted = None;
        for mut call in mem::take(&mut self.0) {
            match call.advance(table, root, board, now, &mut wanted) {
                Some(answer) => call.reply.send(answer),
                None => self.0.push(call),
            }
        }
        wanted
    }
}

impl RemovalCall {
    fn advance(
        &mut self,
        table: &Table,
        root: &View,
        board: &Board,
        now: Duration,
        wanted: &mut Option<Table>,
    ) -> Option<Result<(), Error>> {
        if !root.membership.members.contains_key(&self.member) {
            return Some(Ok(()));
        }
        let is_leaving = table.leaving.contains(&self.member);
        if now >= self.deadline && (is_leaving || self.proposed > table.version) {
            return Some(Err(Error::Unknown));
        }
        if is_leaving {
            return None;
        }
        let stays = |id: u64| id != self.member && !table.leaving.contains(&id);
        if !root.membership.voters().any(stays) {
            return Some(Err(Refusal::LastVoter.into()));
        }
        if now >= self.checks_end {
            self.checks_end = now + root.tick * ELECTION_TICKS as u32;
            self.unconfirmed = (0..board.count()).collect();
        }
        self.unconfirmed.retain(|shard| {
            !board.holds(*shard, table, |view, row| {
                are_majority(view, now, |id| row.replicas.iter().any(|it| it.id == id && stays(it.home)))
            })
        });
        // The root group's view has its own time, and has expired if it is old.
        let obstacle = match are_majority(root, root.time, stays) {
            true => self.unconfirmed.first().map(|shard| Refusal::NoMajorityInShard(*shard)),
            false => Some(Refusal::NoMajorityWithout),
        };
        let may_leave = obstacle.is_none();
        if self.proposed <= table.version
            && (now >= self.deadline || !may_leave && now >= self.majority_deadline)
        {
            return Some(Err(obstacle.unwrap_or(Refusal::Changing).into()));
        }
        if may_leave && wanted.is_none() {
            *wanted = planner::plan(table, board.count(), &root.membership, Some(self.member));
            self.proposed = table.version + 1;
        }
        None
    }
}

/// True if the voters that stay, and that respond and keep up, are a majority of those that stay.
fn are_majority(view: &View, now: Duration, stays: impl Fn(u64) -> bool) -> bool {
    let (ready, all) =
        (ready_voters(view, now).filter(|id| stays(*id)), view.membership.voters().filter(|id| stays(*id)));
    view.leader != raft::INVALID_ID && 2 * ready.count() > all.count()
}
