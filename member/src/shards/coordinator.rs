//! Connects the root group with the shards of this member: it proposes tables, creates replicas, and completes removals.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::StateRole;

use super::board::{Board, is_drained};
use super::planner;
use super::removals::Removals;
use super::table::Table;
use crate::Config;
use crate::group::view::View;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::wire::hello::Identity;

/// So many replicas are created with one write of the journal's manifest. They start while the next ones are created.
const CREATED_AT_ONCE: usize = 64;

pub(crate) enum Directive {
    /// Writes the table to the root group. It is repeated if it has no effect.
    Propose(Table),
    /// Removes the member at this URL from the root group. That is repeated too.
    Remove(String),
    Create(Vec<(u16, MemberBase)>),
}

pub(crate) struct Coordinator {
    /// That of this member in the root group.
    identity: Identity,
    timeout: Duration,
    tick: Duration,
    retry: Duration,
    /// The shards of which this member has no replica.
    missing: BTreeSet<u16>,
    removals: Removals,
    /// The version of the last proposed table, and when it may be proposed again.
    proposed: (u64, Duration),
    next_removal: Duration,
}

impl Coordinator {
    /// This member has replicas of the shards `present`.
    pub(crate) fn new(config: &Config, identity: Identity, present: impl Iterator<Item = u16>) -> Self {
        let mut missing: BTreeSet<_> = (0..config.shards).collect();
        present.for_each(|shard| _ = missing.remove(&shard));
        Self {
            identity,
            timeout: config.timeout,
            tick: config.tick(),
            retry: config.election_timeout,
            missing,
            removals: Removals::default(),
            proposed: (0, Duration::ZERO),
            next_removal: Duration::ZERO,
        }
    }

    pub(crate) fn remove(&mut self, member: u64, reply: Reply<()>, now: Duration) {
        self.removals.add(member, reply, self.timeout, self.tick, now);
    }

    pub(crate) fn note_removed(&mut self) {
        self.removals.answer_own(self.identity.id);
    }

    /// `root` must be at least as recent as `table`, or a member that the table has would seem to be gone.
    pub(crate) fn tick(
        &mut self,
        table: &Table,
        root: &View,
        board: &Board,
        now: Duration,
    ) -> Vec<Directive> {
        let mut directives = Vec::new();
        let plans = root.role == StateRole::Leader && root.membership.is_bootstrapped();
        let next = self.removals.tick(table, root, board, now);
        let next =
            next.or_else(|| plans.then(|| planner::plan(table, board.count(), &root.membership, None))?);
        if let Some(next) = next.filter(|next| next.version != self.proposed.0 || now >= self.proposed.1) {
            self.proposed = (next.version, now + self.retry);
            directives.push(Directive::Propose(next));
        }

        let bases =
            self.missing.iter().filter_map(|shard| Some((*shard, table.first_base(*shard, &self.identity)?)));
        let bases: Vec<_> = bases.collect();
        bases.iter().for_each(|(shard, _)| _ = self.missing.remove(shard));
        directives.extend(bases.chunks(CREATED_AT_ONCE).map(|some| Directive::Create(some.to_vec())));

        // Each member that has applied the removals in all shards may finish the work.
        let is_empty = |shard| board.holds(shard, table, |view, row| is_drained(&view.membership, row));
        let leaving = table
            .leaving
            .iter()
            .filter(|id| **id != self.identity.id)
            .find_map(|id| root.membership.members.get(id));
        if let Some(member) = leaving.filter(|_| now >= self.next_removal)
            && ((0..board.count()).all(is_empty) || !Rule::ReplicasLeaveFirst.holds())
        {
            self.next_removal = now + self.retry;
            directives.push(Directive::Remove(member.url.clone()));
        }
        directives
    }
}
