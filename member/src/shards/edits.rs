//! The calls at this member that change the table. Each proposes its change until a table has it, or is refused and has no effect.

use std::mem;
use std::time::Duration;

use super::context::{Context, Step};
use super::recovery::Recovery;
use super::removals::{self, Removal};
use super::table::Table;
use crate::pending::Reply;
use crate::{Error, Refusal};

pub(crate) enum Edit {
    Remove(Removal, Reply<()>),
    /// Has the member.
    CancelRemoval(u64, Reply<()>),
    /// Has the end, in microseconds since 1970.
    Suspend(u64, Reply<()>),
    Recover(Recovery),
}

struct EditCall {
    edit: Edit,
    deadline: Duration,
    /// The version of the table that it has proposed. That may take effect until another table has this version.
    proposed: Option<u64>,
    /// This member has skipped such a version, so the edit may have had its effect until another call took that back.
    has_skipped: bool,
}

#[derive(Default)]
pub(super) struct Edits(Vec<EditCall>);

impl Edit {
    pub(crate) fn answer(self, result: Result<(), Error>) {
        match self {
            Self::Remove(_, reply) | Self::CancelRemoval(_, reply) | Self::Suspend(_, reply) => {
                reply.send(result)
            }
            Self::Recover(recovery) => recovery.answer(result),
        }
    }

    fn step(&mut self, context: &Context<'_>) -> Step {
        match self {
            Self::Remove(removal, _) => removal.step(context),
            Self::CancelRemoval(member, _) => removals::cancel(*member, context),
            Self::Suspend(until, _) if context.table.suspended_until == *until => Step::Done,
            Self::Suspend(until, _) => Step::propose(context.table, |table| table.suspended_until = *until),
            Self::Recover(recovery) => recovery.step(context),
        }
    }
}

impl Edits {
    pub(super) fn add(&mut self, edit: Edit, deadline: Duration) {
        self.0.push(EditCall { edit, deadline, proposed: None, has_skipped: false });
    }

    /// This member was removed, and will not see that in its root group.
    pub(super) fn answer_own(&mut self, own: u64) {
        let is_own =
            |call: &mut EditCall| matches!(&call.edit, Edit::Remove(removal, _) if removal.member == own);
        self.0.extract_if(.., is_own).for_each(|call| call.edit.answer(Ok(())));
    }

    /// Answers the calls that are over. Returns a table that one of the others wants.
    pub(super) fn tick(&mut self, context: &Context<'_>) -> Option<Table> {
        let mut wanted = None;
        for mut call in mem::take(&mut self.0) {
            match call.advance(context, &mut wanted) {
                Some(result) => call.edit.answer(result),
                None => self.0.push(call),
            }
        }
        wanted
    }
}

impl EditCall {
    fn advance(&mut self, context: &Context<'_>, wanted: &mut Option<Table>) -> Option<Result<(), Error>> {
        let (is_over, version) = (context.now.elapsed >= self.deadline, context.table.version);
        if let Some(decided) = self.proposed.take_if(|proposed| *proposed <= version) {
            let can_be_undone = context.config.is_spread() && !matches!(self.edit, Edit::Recover(_));
            self.has_skipped |= decided < version && can_be_undone;
        }
        let error = match self.edit.step(context) {
            Step::Done => return Some(Ok(())),
            Step::Underway(Some(deadline)) => {
                self.deadline = deadline;
                return None;
            }
            Step::Propose(next) if !is_over => {
                if wanted.is_none() {
                    self.proposed = Some(next.version);
                    *wanted = Some(*next);
                }
                return None;
            }
            Step::Underway(None) => Error::Unknown,
            Step::Refused(Refusal::Cancelled) => return Some(Err(Refusal::Cancelled.into())),
            _ if self.proposed.is_some() || self.has_skipped => Error::Unknown,
            Step::Refused(refusal) => return Some(Err(refusal.into())),
            Step::NotYet(refusal) => refusal.into(),
            Step::Propose(_) => Refusal::Changing.into(),
        };
        is_over.then_some(Err(error))
    }
}
