//! The operator's calls that change the table, and the checks of their outcomes.

use super::world::{REPLACE_AFTER, SECOND, World};
use crate::pending::Reply;
use crate::shards::edits::Edit;
use crate::shards::recovery::Recovery;
use crate::shards::removals;
use crate::sim::Broken;
use crate::sim::clients::{begin, poll};
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::{Error, Pending, RecoveredShard, Refusal};

/// A call of `remove`, with its member.
pub(super) type Removal = (u64, Result<Result<(), Error>, Pending<()>>);

/// The machines that have died, one that still has a replica of shard 0, and the shards without a majority.
pub(super) struct Loss {
    pub(super) dead: Vec<usize>,
    pub(super) survivor: usize,
    shards: Vec<u16>,
}

impl World<'_> {
    /// The real calls read the root group first, so a member that is behind makes none.
    fn edit<T>(&mut self, at: usize, edit: impl FnOnce(Reply<T>) -> Edit) -> Option<Pending<T>> {
        let (now, last, (reply, pending)) = (self.clocks().elapsed, self.root.states.len() - 1, begin());
        let process = self.machines[at].process.as_mut().filter(|process| process.seen == last)?;
        process.coordinator.edit(edit(reply), now);
        Some(pending)
    }

    pub(super) fn remove(&mut self, at: usize, member: u64) {
        let pending = self.edit(at, |reply| Edit::Remove(removals::Removal::new(member), reply));
        self.removals.extend(pending.map(|pending| (member, Err(pending))));
    }

    pub(super) fn cancel_removal(&mut self, at: usize, member: u64) {
        drop(self.edit(at, |reply| Edit::CancelRemoval(member, reply)));
    }

    pub(super) fn suspend_moves(&mut self, at: usize, time: u64) {
        let until = self.clocks().wall + time;
        drop(self.edit(at, |reply| Edit::Suspend(until, reply)));
    }

    pub(super) fn begin_recovery(&mut self, at: usize, shard: u16) -> Option<Pending<RecoveredShard>> {
        self.edit(at, |reply| Edit::Recover(Recovery::new(shard, reply)))
    }

    /// Returns when the call is over, or has not begun.
    fn recover(&mut self, at: usize, shard: u16) -> Result<Result<RecoveredShard, Error>, Broken> {
        let Some(mut pending) = self.begin_recovery(at, shard) else {
            return self.run_for(SECOND / 4).map(|()| Err(Refusal::Changing.into()));
        };
        loop {
            self.run_for(SECOND / 10)?;
            if let Some(answer) = poll(&mut pending) {
                return Ok(answer);
            }
        }
    }

    /// A removal that has succeeded is complete, and one that was refused has had no effect, unless it was cancelled.
    pub(super) fn check_removals(&mut self) -> Result<(), Broken> {
        for (_, outcome) in &mut self.removals {
            if let Some(answer) = outcome.as_mut().err().and_then(poll) {
                *outcome = Ok(answer);
            }
        }
        for (member, outcome) in &self.removals {
            let is_refused = |(other, outcome): &Removal| {
                other != member
                    || matches!(outcome, Ok(Err(Error::Refused(refusal))) if *refusal != Refusal::Cancelled)
            };
            if matches!(outcome, Ok(Ok(()))) && self.root.membership().members.contains_key(member) {
                return Err(format!("member {member} is removed, and still there"));
            }
            if self.removals.iter().all(is_refused)
                && self.root.states.iter().any(|(table, _)| table.leaving.contains(member))
            {
                return Err(format!("the removal of member {member} was refused, and has begun"));
            }
        }
        Ok(())
    }

    /// A member dies for good, and the others must take its replicas by themselves.
    pub(super) fn replace_member(&mut self) -> Result<(), Broken> {
        let (at, count) = (self.homes_of(0)[0], self.root.membership().members.len());
        if count <= self.shape.replicas.into() {
            return Ok(());
        }
        let id = self.process(at).id;
        self.switch_off(at);
        self.run_for(REPLACE_AFTER)?;
        self.run_until(|world| {
            world.root.table().shards.iter().flat_map(|row| row.listed()).all(|it| it.home != id)
        })?;
        self.run_until_healthy()
    }

    /// In a cluster that outlives the loss of a majority of one shard.
    pub(super) fn lose_and_recover(&mut self) -> Result<(), Broken> {
        let replicas = self.homes_of(0).len();
        if replicas < 3 || self.root.membership().members.len() < replicas + 2 {
            return Ok(());
        }
        let loss = self.lose_majority()?;
        self.recover_from(&loss)
    }

    /// The members with a majority of the replicas of shard 0 die.
    pub(super) fn lose_majority(&mut self) -> Result<Loss, Broken> {
        // The survivors then have all writes, so the histories go on.
        let busy = std::mem::take(&mut self.busy_shards);
        self.run_for(8 * SECOND)?;
        let mut dead = self.homes_of(0);
        let survivor = dead.split_off(dead.len() / 2 + 1)[0];
        let is_lost = |shard: &u16| dead.iter().all(|at| self.homes_of(*shard).contains(at));
        let shards = (0..self.shards).filter(is_lost).collect();
        let healthy = self.recover(survivor, 0)?;
        check(matches!(healthy, Err(Error::Refused(_))), || {
            format!("a healthy shard is recovered: {healthy:?}")
        })?;
        dead.iter().for_each(|at| self.switch_off(*at));
        self.busy_shards = busy;
        Ok(Loss { dead, survivor, shards })
    }

    /// Recovers the shards, through a power cut. Then one dead member may return with its old replicas, and the others are removed.
    pub(super) fn recover_from(&mut self, Loss { dead, survivor, shards }: &Loss) -> Result<(), Broken> {
        for &shard in shards {
            let mut tries = 0..40;
            while self.recover(*survivor, shard)?.is_err()
                && self.homes_of(shard).iter().any(|at| dead.contains(at))
            {
                tries.next().ok_or_else(|| format!("shard {shard} is not recovered"))?;
            }
            self.tally.recoveries += 1;
        }
        let (returning, removed) = dead.split_at(self.random(2) as usize);
        returning.iter().for_each(|at| self.switch_on(*at));
        self.end(*survivor, End::PowerCut);
        self.run_until_served()?;
        removed.iter().try_for_each(|at| self.remove_until_gone(*survivor, *at))?;
        self.run_until_healthy()
    }

    /// Repeats the call while it is refused.
    pub(super) fn remove_until_gone(&mut self, caller: usize, at: usize) -> Result<(), Broken> {
        let (id, mut tries) = (self.machines[at].id.ok_or("it is no member")?, 0..100);
        while self.root.membership().members.contains_key(&id) {
            tries.next().ok_or_else(|| format!("member {id} is not removed: {}", self.describe()))?;
            self.remove(caller, id);
            self.run_for(SECOND)?;
        }
        Ok(())
    }
}
