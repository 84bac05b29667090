//! The calls at this member that change the table or declare members lost.
//!
//! Each call proposes its change until a table has it. A call is refused only if it is certain to have had no effect.

use std::mem;
use std::time::Duration;

use super::context::{Context, Step};
use super::loss_declaration::LossDeclaration;
use super::rebuild::Rebuild;
use super::recovery::Recovery;
use super::removals::{self, Removal};
use super::verdicts::{Choice, Judgment};
use crate::pending::Reply;
use crate::rules::Rule;
use crate::shards::health::monitor::silence_time;
use crate::shards::table::Table;
use crate::wire::ids::MemberId;
use crate::{Config, Error, Refusal};

/// After this many election timeouts a call is *settled*: all reports at this member are newer than the call, and so is what
/// their senders have heard. A refusal that rests on the reports is final then.
const SETTLING_ELECTIONS: u32 = 2;

pub(crate) enum Edit {
    Remove(Removal, Reply<()>),
    /// Cancels the removal of the member with this id.
    CancelRemoval(MemberId, Reply<()>),
    Suspend(Suspension, Reply<()>),
    Recover(Recovery),
    DeclareLost(LossDeclaration, Reply<()>),
    Rebuild(Rebuild, Reply<()>),
    Judge(Judgment, Reply<()>),
    Choose(Choice, Reply<()>),
}

/// One call of `suspend_moves`.
pub(crate) struct Suspension {
    time: Duration,
    /// The value for [`Table::suspended_until`]. The first step sets it.
    until: Option<u64>,
}

impl Suspension {
    /// A time of zero ends a suspension.
    pub(crate) const fn new(time: Duration) -> Self {
        Self { time, until: None }
    }

    fn step(&mut self, Context { table, clock, now, .. }: &Context<'_>, is_settled: bool) -> Step {
        // A member that has just started has not compared its clock with the others yet.
        if clock.agreed_time(*now).is_none() && !is_settled && !self.time.is_zero() {
            return Step::RetryLater(Refusal::Changing);
        }
        let end = if self.time.is_zero() {
            0
        } else {
            clock.time(*now).saturating_add(self.time.as_micros() as u64)
        };
        let until = *self.until.get_or_insert(end);
        if table.suspended_until == until {
            Step::Done
        } else {
            Step::propose(table, |table| table.suspended_until = until)
        }
    }
}

struct EditCall {
    edit: Edit,
    began: Duration,
    deadline: Duration,
    /// The version of the table that the call has proposed. The proposal may take effect until any table has this version.
    proposed: Option<u64>,
    /// True if the edit may have had an effect that the current table does not show, so that it must not be refused. Either this
    /// member has not seen the table with the proposed version, or the call has asked the root group for a removal.
    may_have_effect: bool,
}

#[derive(Default)]
pub(super) struct Edits {
    calls: Vec<EditCall>,
}

/// What the edits ask of the root group at one tick.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) table: Option<Table>,
    pub(super) removals: Vec<MemberId>,
}

impl Edit {
    pub(crate) fn answer(self, result: Result<(), Error>) {
        match self {
            Self::Remove(_, reply)
            | Self::CancelRemoval(_, reply)
            | Self::Suspend(_, reply)
            | Self::Rebuild(_, reply)
            | Self::Judge(_, reply)
            | Self::Choose(_, reply)
            | Self::DeclareLost(_, reply) => reply.send(result),
            Self::Recover(recovery) => recovery.answer(result),
        }
    }

    /// The time after which the call gives up.
    fn timeout(&self, config: &Config) -> Duration {
        match self {
            // The monitors may only have begun to listen.
            Self::Recover(_) | Self::DeclareLost(..) => config.timeout + silence_time(config),
            // The call may have to wait until it is settled.
            Self::Suspend(..) => config.timeout + config.election_timeout * SETTLING_ELECTIONS,
            _ => config.timeout,
        }
    }

    fn step(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        match self {
            Self::Remove(removal, _) => removal.step(context),
            Self::CancelRemoval(member, _) => removals::cancel(*member, context),
            Self::Suspend(suspension, _) => suspension.step(context, is_settled),
            Self::Recover(recovery) => recovery.step(context, is_settled),
            Self::DeclareLost(declaration, _) => declaration.step(context, is_settled),
            Self::Rebuild(rebuild, _) => rebuild.step(context, is_settled),
            Self::Judge(judgment, _) => judgment.step(context),
            Self::Choose(choice, _) => choice.step(context, is_settled),
        }
    }
}

impl Edits {
    pub(super) fn add(&mut self, edit: Edit, config: &Config, now: Duration) {
        let deadline = now + edit.timeout(config);
        self.calls.push(EditCall { edit, began: now, deadline, proposed: None, may_have_effect: false });
    }

    /// Answers the calls that remove this member. A removed member never sees its removal in its own root group.
    pub(super) fn answer_own(&mut self, own: MemberId) {
        let is_own =
            |call: &mut EditCall| matches!(&call.edit, Edit::Remove(removal, _) if removal.member() == own);
        for call in self.calls.extract_if(.., is_own) {
            call.edit.answer(Ok(()));
        }
    }

    /// Answers the calls that have finished, and returns what the others ask of the root group.
    pub(super) fn tick(&mut self, context: &Context<'_>) -> Requests {
        let mut requests = Requests::default();
        for mut call in mem::take(&mut self.calls) {
            match call.advance(context, &mut requests) {
                Some(result) => call.edit.answer(result),
                None => self.calls.push(call),
            }
        }
        requests
    }
}

impl EditCall {
    /// Returns the call's result if it has finished. Only the first call that wants to change the table at a tick may propose.
    fn advance(&mut self, context: &Context<'_>, requests: &mut Requests) -> Option<Result<(), Error>> {
        let Context { config, table, now, .. } = context;
        let has_timed_out = now.elapsed >= self.deadline;
        let is_settled = now.elapsed >= self.began + config.election_timeout * SETTLING_ELECTIONS;
        if let Some(decided) = self.proposed.take_if(|proposed| *proposed <= table.version) {
            // A later table can take an edit back.
            self.may_have_effect |= decided < table.version && Rule::SkippedTableMayHaveEffect.holds();
        }
        let error = match self.edit.step(context, is_settled) {
            Step::Done => return Some(Ok(())),
            Step::Underway(Some(deadline)) => {
                self.deadline = deadline;
                return None;
            }
            Step::Propose(next) if !has_timed_out => {
                if requests.table.is_none() {
                    self.proposed = Some(next.version);
                    requests.table = Some(*next);
                }
                return None;
            }
            Step::Remove(member) if !has_timed_out => {
                self.may_have_effect = true;
                requests.removals.push(member);
                return None;
            }
            Step::Underway(None) => Error::Unknown,
            Step::Refused(Refusal::Cancelled) => return Some(Err(Refusal::Cancelled.into())),
            _ if self.proposed.is_some() || self.may_have_effect => Error::Unknown,
            Step::Refused(refusal) => return Some(Err(refusal.into())),
            Step::RetryLater(refusal) => refusal.into(),
            Step::Propose(_) | Step::Remove(_) => Refusal::Changing.into(),
        };
        has_timed_out.then_some(Err(error))
    }
}
