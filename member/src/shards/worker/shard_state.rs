//! One shard at a worker: the life cycle of its local replica, and where each of its events goes.
//!
//! ```text
//!              started              dropped by the table
//!   Empty ---------------> Running ----------------------> Closed ---> Empty
//!     |                       |                              ^   deleted
//!     |                       v                              |
//!     +--------------------> Failed -------------------------+
//! ```

use std::mem;

use raftring::raft_rs::Mail;

use super::context::WorkerContext;
use super::running_replica::RunningReplica;
use super::traffic::{Resumed, ShardEvent};
use crate::group::calls::waits::Wait;
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::io_cure::shortage_of;
use crate::rules::Rule;
use crate::shards::calls::relay::ShardCall;
use crate::shards::calls::relay_server::Incoming;
use crate::shards::calls::routing::CallRouting;
use crate::shards::registry::FailureKind;
use crate::shards::storage::logs::LogReport;
use crate::shards::table::{Row, Table};
use crate::wire::ids::MemberId;
use crate::wire::report::short_cause;
use crate::{Failure, Refusal, Sharded};

pub(super) struct ShardState<S: Sharded> {
    shard: u16,
    /// True while the shard is in the worker's list of shards that need a turn.
    is_due: bool,
    /// The input for the next turn of the node. Without a node it has only callers that wait for the leadership.
    mail: Mail<Input<S>>,
    phase: Phase<S>,
    routing: CallRouting,
}

enum Phase<S: Sharded> {
    /// This member has no replica, or the replica has not started.
    Empty,
    Running(Box<RunningReplica<S>>),
    /// The replica has failed or could not be opened, with this cause.
    Failed(String),
    /// The table has dropped the replica, which is being deleted.
    Closed,
}

impl<S: Sharded> Phase<S> {
    const fn may_follow(&self, former: &Self) -> bool {
        matches!(
            (former, self),
            (Self::Empty, Self::Running(_))
                | (Self::Empty | Self::Running(_) | Self::Failed(_), Self::Failed(_))
                | (Self::Running(_) | Self::Failed(_), Self::Closed)
                | (Self::Closed, Self::Empty)
        )
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Running(_) => "running",
            Self::Failed(_) => "failed",
            Self::Closed => "closed",
        }
    }

    fn replica(&self) -> Option<&RunningReplica<S>> {
        if let Self::Running(replica) = self { Some(replica) } else { None }
    }
}

impl<S: Sharded> ShardState<S> {
    pub(super) fn new(shard: u16) -> Self {
        Self {
            shard,
            is_due: false,
            mail: Mail::default(),
            phase: Phase::Empty,
            routing: CallRouting::new(shard),
        }
    }

    /// Adds the shard to the list of shards that need a turn, unless it is listed already.
    pub(super) fn schedule(&mut self, due: &mut Vec<u16>) {
        if !self.is_due {
            self.is_due = true;
            due.push(self.shard);
        }
    }

    const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running(_))
    }

    /// True if a tick would change nothing.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Empty | Phase::Closed)
            && !self.is_relaying()
            && self.mail.tasks.is_empty()
    }

    /// True if the shard has neither a replica nor a relayed call at this member.
    pub(super) fn is_drained(&self) -> bool {
        matches!(self.phase, Phase::Empty) && !self.is_relaying()
    }

    pub(super) fn is_relaying(&self) -> bool {
        self.routing.is_relaying()
    }

    pub(super) fn has_stopped(&self) -> bool {
        !self.is_relaying() && self.phase.replica().is_none_or(RunningReplica::has_stopped)
    }

    // Inputs for all shards of a worker. Each method returns true if the shard needs a turn.

    pub(super) fn announce_stop(&mut self) -> bool {
        if self.is_running() {
            self.mail.tasks.push(Input::AnnounceStop);
        }
        self.is_running()
    }

    pub(super) const fn begin_stop(&mut self) -> bool {
        let is_news = self.is_running() && !self.mail.closed;
        self.mail.closed |= is_news;
        is_news
    }

    /// Another member has refused a connection, which concerns the node if that member has a replica of this shard.
    pub(super) fn note_refused(&mut self, member: MemberId) -> bool {
        let Some(peer) = self.phase.replica().and_then(|replica| replica.replica_at(member)) else {
            return false;
        };
        self.mail.refused.insert(peer.to_node())
    }

    /// Passes the node its row of a new table, if the row or the members have changed.
    pub(super) fn update_table(&mut self, former: &Table, table: &Table) -> bool {
        let Phase::Running(replica) = &mut self.phase else { return false };
        let has_changed = former.row(self.shard) != table.row(self.shard) || former.members != table.members;
        has_changed && replica.place(table, &mut self.mail)
    }

    // The life cycle.

    /// Changes the phase. Returns the replica if one was running, after giving its share back to the budget.
    fn enter(&mut self, next: Phase<S>, context: &WorkerContext<S>) -> Option<Box<RunningReplica<S>>> {
        assert!(
            next.may_follow(&self.phase),
            "shard {} goes from {} to {}",
            self.shard,
            self.phase.name(),
            next.name()
        );
        let Phase::Running(mut replica) = mem::replace(&mut self.phase, next) else { return None };
        replica.release_share(context);
        Some(replica)
    }

    pub(super) fn start(
        &mut self,
        resumed: Resumed,
        context: &WorkerContext<S>,
        now: Now,
    ) -> Result<(), Failure> {
        let mut replica = Box::new(RunningReplica::start(self.shard, resumed, context, now)?);
        replica.place(context.table(), &mut self.mail);
        self.enter(Phase::Running(replica), context);
        Ok(())
    }

    /// Stops this replica after a failure of its state machine, or damage to its files. Returns any other failure, such as one of the
    /// disk, which stops the member.
    pub(super) fn fail(&mut self, failure: Failure, context: &WorkerContext<S>) -> Result<(), Failure> {
        let (cause, kind) = match failure {
            _ if matches!(self.phase, Phase::Closed) => return Ok(()),
            Failure::Panicked(text) => {
                (format!("its state machine has panicked: {text}"), FailureKind::Program)
            }
            Failure::Open(ref error) | Failure::Restore(ref error) if shortage_of(error).is_some() => {
                (failure.reason(), FailureKind::Shortage(failure))
            }
            Failure::Restore(_) => (failure.reason(), FailureKind::Program),
            Failure::Open(_) | Failure::Damaged(_) | Failure::StateAhead(_) | Failure::DifferentAndBehind
                if Rule::ReplicaFailsAlone.holds() =>
            {
                (failure.reason(), FailureKind::Damage(failure))
            }
            failure => return Err(failure),
        };
        slog::error!(context.config().logger, "shard {} has stopped at this member: {}", self.shard, cause);
        let cause = short_cause(&cause);
        self.enter(Phase::Failed(cause.clone()), context);
        let is_arrival =
            context.table().row(self.shard).and_then(Row::joining_home) == Some(context.member_id());
        context.registry().mark_failed(self.shard, cause.clone(), kind, is_arrival);
        for input in mem::take(&mut self.mail).tasks {
            input.refuse(Refusal::ShardFailed(cause.clone()));
        }
        Ok(())
    }

    /// Closes a replica that the table has dropped, once the shard goes on without it and the replica has nothing left to send.
    fn close_if_dropped(&mut self, context: &mut WorkerContext<S>) {
        let id = match &self.phase {
            Phase::Running(replica) => Some(replica.id()),
            Phase::Failed(_) => context.registry().replica(self.shard).id(),
            Phase::Empty | Phase::Closed => None,
        };
        let Some(dropped) = id.filter(|id| context.table().has_dropped(self.shard, *id)) else { return };
        // The shard may have lost its other replicas since it dropped this one, which is then the last copy.
        let goes_on = context.reports().leader(self.shard).is_some_and(|(_, led)| !led.has_voter(dropped));
        if !goes_on && Rule::DroppedReplicaAwaitsLeader.holds() {
            return;
        }
        if let Phase::Running(replica) = &mut self.phase
            && !replica.prepare_to_close()
        {
            return;
        }
        self.mail = Mail::default();
        if let Some(mut replica) = self.enter(Phase::Closed, context) {
            self.mail.tasks.extend(replica.take_waits().into_iter().map(Input::Wait));
        }
        context.registry().mark_closed(self.shard);
        context.outputs().closed.push(self.shard);
    }

    // Events and turns.

    /// Handles all events but `Start` and `Failed`.
    pub(super) fn deliver(&mut self, event: ShardEvent<S>, context: &mut WorkerContext<S>, now: Now) {
        match event {
            ShardEvent::Call(call) => self.deliver_call(call, context, now),
            ShardEvent::Input(input) => self.deliver_input(input, context),
            ShardEvent::RelayOutcome(number, relayed) => self.routing.complete(number, relayed, now),
            ShardEvent::RelayRequest(incoming) => self.serve(incoming, context),
            ShardEvent::Log(LogReport::Deleted) => {
                self.enter(Phase::Empty, context);
                context.registry().mark_deleted(self.shard);
            }
            event => {
                if let Phase::Running(replica) = &mut self.phase {
                    replica.deliver(event, &mut self.mail, context, now);
                }
            }
        }
    }

    fn deliver_call(&mut self, call: ShardCall, context: &WorkerContext<S>, now: Now) {
        if let Some(cause) = context.reports().failure_of_majority(self.shard, context.table())
            && Rule::FailedShardIsNamed.holds()
        {
            return call.refuse(Refusal::ShardFailed(cause));
        }
        if !context.config().is_spread()
            && let Err(refusal) = self.replica_for_calls(context)
        {
            return call.refuse(refusal);
        }
        self.mail.tasks.extend(self.routing.route(call, self.phase.replica(), context, now));
    }

    /// Queues an input for the local replica, or refuses it.
    fn deliver_input(&mut self, input: Input<S>, context: &WorkerContext<S>) {
        match (&self.phase, &input) {
            (Phase::Running(_), Input::Read(_)) | (Phase::Failed(_), _) => {}
            (Phase::Running(_), _) | (_, Input::Wait(_)) => return self.mail.tasks.push(input),
            (Phase::Empty | Phase::Closed, _) => {}
        }
        match self.replica_for_calls(context) {
            Ok(_) => self.mail.tasks.push(input),
            Err(refusal) => input.refuse(refusal),
        }
    }

    /// The local replica, if it takes the calls that are not relayed.
    fn replica_for_calls(&self, context: &WorkerContext<S>) -> Result<&RunningReplica<S>, Refusal> {
        let table = context.table();
        match &self.phase {
            Phase::Failed(cause) => Err(Refusal::ShardFailed(cause.clone())),
            Phase::Running(replica) if context.config().is_spread() => Ok(replica),
            Phase::Running(_) if table.leaving.contains(&context.member_id()) => Err(Refusal::Leaving),
            Phase::Running(replica) if !table.is_given_up(self.shard, replica.id()) => Ok(replica),
            _ if context.config().is_spread() => Err(Refusal::NoReplica),
            _ => Err(Refusal::CatchingUp),
        }
    }

    /// Serves a relayed batch. A batch that the replica does not take is dropped, and then responds with the leader
    /// that is known here.
    fn serve(&mut self, mut incoming: Box<Incoming>, context: &WorkerContext<S>) {
        incoming.leader = self.routing.leader(self.phase.replica(), context);
        if let Phase::Running(replica) = &mut self.phase {
            replica.serve(&mut incoming, &mut self.mail);
        }
    }

    /// The turn of a shard that was scheduled.
    pub(super) fn turn(
        &mut self,
        context: &mut WorkerContext<S>,
        now: Now,
        has_ticked: bool,
    ) -> Result<(), Failure> {
        assert!(self.is_due, "shard {} has two turns for one input", self.shard);
        self.is_due = false;
        self.routing.return_unsent(self.phase.replica(), &mut self.mail.tasks);
        if let Phase::Running(replica) = &mut self.phase {
            replica.turn(&mut self.mail, context, now, has_ticked)?;
        }
        // A leaving member that has every shard keeps its replicas until it is removed.
        if has_ticked
            && (context.config().is_spread() || context.table().members.contains(&context.member_id()))
        {
            self.close_if_dropped(context);
        }
        if !self.is_running() {
            self.review_waits(context);
        }
        self.routing.advance(self.phase.replica(), context, now, has_ticked);
        Ok(())
    }

    /// Without a node this member does not lead. So a wait for the loss of the leadership ends, and a wait for the
    /// leadership goes on.
    fn review_waits(&mut self, context: &WorkerContext<S>) {
        for input in mem::take(&mut self.mail.tasks) {
            match input {
                Input::Wait(Wait::Deposed(_, reply)) => reply.send(Ok(())),
                Input::Wait(Wait::Leading(reply)) if reply.is_abandoned() || context.is_stopping() => {}
                input => self.mail.tasks.push(input),
            }
        }
    }

    #[cfg(test)]
    pub(super) fn node(&mut self) -> Option<&mut crate::group::node::Node<S>> {
        if let Phase::Running(replica) = &mut self.phase { Some(replica.node()) } else { None }
    }
}
