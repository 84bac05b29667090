//! The operator's calls that change the table, and the checks of their outcomes.

use std::time::Duration;

use super::World;
use super::run::REPLACE_AFTER;
use crate::pending::Reply;
use crate::shards::control::edits::{Edit, Suspension};
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::operator::{POLL, poll};
use crate::sim::world::SECOND;
use crate::wire::ids::MemberId;
use crate::{Error, Pending, Refusal};

/// A removal waits for the replica moves, and a recovery for its monitors.
const CALL_TIME_MAX: u64 = 60 * SECOND;

/// No random suspension is longer, unless a clock has jumped.
const SUSPENSION_MAX: u64 = 10 * SECOND;

/// A call of `remove`.
pub(super) struct Removal {
    pub(super) member: u64,
    call: Pending<()>,
    answer: Option<Result<(), Error>>,
}

impl Removal {
    /// A cancelled removal has had an effect in between.
    fn is_refused(&self) -> bool {
        matches!(&self.answer, Some(Err(Error::Refused(refusal))) if *refusal != Refusal::Cancelled)
    }
}

impl World<'_> {
    /// Returns `None` if the shards of this machine do not run.
    pub(super) fn edit<T: Send + 'static>(
        &mut self,
        at: usize,
        edit: impl FnOnce(Reply<T>) -> Edit + Send + 'static,
    ) -> Option<Pending<T>> {
        self.call_at(at, |calls| calls.edit(edit))
    }

    fn url_of_member(&self, member: u64) -> Option<String> {
        Some(self.cluster.root.membership().members.get(&member)?.url.clone())
    }

    pub(super) fn remove(&mut self, at: usize, member: u64) {
        if let Some(url) = self.url_of_member(member)
            && let Some(call) = self.call_at(at, |calls| calls.remove(url))
        {
            self.cluster.removals.push(Removal { member, call, answer: None });
        }
    }

    pub(super) fn cancel_removal(&mut self, at: usize, member: u64) {
        if let Some(url) = self.url_of_member(member) {
            drop(self.call_at(at, |calls| calls.cancel_removal(url)));
        }
    }

    fn begin_suspension(&mut self, at: usize, time: u64) -> Option<Pending<()>> {
        self.edit(at, move |reply| Edit::Suspend(Suspension::new(Duration::from_micros(time)), reply))
    }

    pub(super) fn suspend_moves(&mut self, at: usize, time: u64) {
        drop(self.begin_suspension(at, time));
    }

    /// Suspends the replica moves until `release_moves`.
    pub(super) fn hold_moves(&mut self, at: usize) -> Result<(), Broken> {
        let answer = self.call_until_answered(|world| world.begin_suspension(at, 1_000 * SECOND))?;
        answer.map_err(|error| format!("the moves are not suspended: {error}"))
    }

    pub(super) fn release_moves(&mut self) -> Result<(), Broken> {
        self.change_table(|table| table.suspended_until = 0)
    }

    /// A suspension ends by the clocks of a majority, so the operator resumes the moves if those were wrong.
    pub(super) fn undo_long_suspension(&mut self) -> Result<(), Broken> {
        if !self.is_spread() {
            return Ok(());
        }
        self.run_until_served()?;
        let latest = self.machines[0].clocks(self.now).wall + SUSPENSION_MAX;
        if self.cluster.root.table().suspended_until > latest { self.release_moves() } else { Ok(()) }
    }

    /// Repeats `begin` until the shards of its machine run.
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

    pub(super) fn await_answer<T>(&mut self, mut call: Pending<T>) -> Result<Result<T, Error>, Broken> {
        poll(&mut call).map_or_else(|| self.answer_within(CALL_TIME_MAX, call), Ok)
    }

    pub(super) fn call_until_answered<T>(
        &mut self,
        begin: impl FnMut(&mut Self) -> Option<Pending<T>>,
    ) -> Result<Result<T, Error>, Broken> {
        let pending = self.call_until_begun(begin)?;
        self.await_answer(pending)
    }

    /// A removal that has succeeded is complete, and one that was refused has had no effect.
    pub(super) fn check_removals(&mut self) -> Result<(), Broken> {
        for removal in self.cluster.removals.iter_mut().filter(|removal| removal.answer.is_none()) {
            removal.answer = poll(&mut removal.call);
        }
        let removals = &self.cluster.removals;
        let root = &self.cluster.root;
        for Removal { member, answer, .. } in removals {
            let is_there = root.membership().members.contains_key(member);
            check(!(*answer == Some(Ok(())) && is_there), || {
                format!("member {member} is removed, and still there")
            })?;
            let are_all_refused =
                removals.iter().filter(|other| other.member == *member).all(Removal::is_refused);
            let has_begun = root.tables().iter().any(|table| table.leaving.contains(&MemberId(*member)));
            check(!(are_all_refused && has_begun), || {
                format!("the removal of member {member} was refused, and has begun")
            })?;
        }
        Ok(())
    }

    /// A member dies for good, and the others must take its replicas by themselves.
    pub(super) fn replace_member(&mut self) -> Result<(), Broken> {
        if self.cluster.root.membership().members.len() <= self.cluster.shape.replicas.into() {
            return Ok(());
        }
        let at = self.homes_of(0)[0];
        let id = self.member(at).id;
        self.switch_off(at);
        self.run_for(REPLACE_AFTER)?;
        self.run_until(|world| world.cluster.root.table().count_at(MemberId(id)) == 0)?;
        self.run_until_healthy()
    }

    /// Repeats the call while it is refused.
    pub(super) fn remove_until_gone(&mut self, caller: usize, at: usize) -> Result<(), Broken> {
        let id = self.machines[at].id.ok_or("the machine has no member")?;
        for _ in 0..100 {
            if !self.cluster.root.membership().members.contains_key(&id) {
                return Ok(());
            }
            self.remove(caller, id);
            self.run_for(SECOND)?;
        }
        Err(format!("member {id} is not removed: {}", self.describe()))
    }
}
