//! The operator's calls that change the table, and the checks of their outcomes.

use super::world::{REPLACE_AFTER, SECOND, World};
use crate::pending::Reply;
use crate::shards::edits::Edit;
use crate::shards::removals;
use crate::sim::Broken;
use crate::sim::clients::{begin, poll};
use crate::{Error, Pending, Refusal};

/// The operator looks at a call this often, and for this long.
const POLL: u64 = SECOND / 20;
const CALL_TIME_MAX: u64 = 60 * SECOND;

/// A call of `remove`, with its member.
pub(super) type Removal = (u64, Result<Result<(), Error>, Pending<()>>);

impl World<'_> {
    /// The real calls read the root group first, so a member that is behind makes none.
    pub(super) fn edit<T>(&mut self, at: usize, edit: impl FnOnce(Reply<T>) -> Edit) -> Option<Pending<T>> {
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

    /// Suspends the moves until `release_moves`.
    pub(super) fn hold_moves(&mut self, at: usize) -> Result<(), Broken> {
        let until = self.clocks().wall + 1_000 * SECOND;
        let answer = self.call_until_answered(|world| world.edit(at, |reply| Edit::Suspend(until, reply)))?;
        answer.map_err(|error| error.to_string())
    }

    pub(super) fn release_moves(&mut self) {
        self.root.change_table(|table| table.suspended_until = 0);
    }

    /// Repeats `begin` until the member has the latest table.
    pub(super) fn call_until_begun<T>(
        &mut self,
        mut begin: impl FnMut(&mut Self) -> Option<Pending<T>>,
    ) -> Result<Pending<T>, Broken> {
        let deadline = self.now + CALL_TIME_MAX;
        while self.now < deadline {
            if let Some(pending) = begin(self) {
                return Ok(pending);
            }
            self.run_for(POLL)?;
        }
        Err(format!("a call of the operator cannot begin: {}", self.describe()))
    }

    pub(super) fn await_answer<T>(&mut self, mut pending: Pending<T>) -> Result<Result<T, Error>, Broken> {
        let deadline = self.now + CALL_TIME_MAX;
        while self.now < deadline {
            if let Some(answer) = poll(&mut pending) {
                return Ok(answer);
            }
            self.run_for(POLL)?;
        }
        Err(format!("a call of the operator has no answer: {}", self.describe()))
    }

    pub(super) fn call_until_answered<T>(
        &mut self,
        begin: impl FnMut(&mut Self) -> Option<Pending<T>>,
    ) -> Result<Result<T, Error>, Broken> {
        let pending = self.call_until_begun(begin)?;
        self.await_answer(pending)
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
