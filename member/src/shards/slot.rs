//! One shard at a worker: its replica, if this member has one, and the way that its calls take.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};

use raftring::MemberId;
use raftring::raft_rs::{Mail, drop_superseded_acks, from_raft_rs};
use raftring::raftpb::{Message, MessageType};

use super::barrier::{Common, Gate, Held, LogJob, Port};
use super::budget::Share;
use super::forced_append::forced_append;
use super::logs::{LogReport, LogRequest};
use super::member_reports::MemberReports;
use super::names::{directory_name, inside};
use super::registry::ReplicaRegistry;
use super::relay::{Relay, ShardCall};
use super::relay_server::{Incoming, RelayServer};
use super::table::Table;
use super::traffic::{Forward, Outputs, RelayBatch, Resumed, ShardEvent};
use crate::apply::work::Work;
use crate::error::lock;
use crate::group::node::Node;
use crate::group::ports::{Input, Ports};
use crate::group::read_rounds::round_of;
use crate::group::resource_limits::{DiskTrouble, Footprint, ResourceLimits};
use crate::group::shared_reads::SharedReads;
use crate::group::time::Now;
use crate::group::waits::Wait;
use crate::group::writes::Forwarded;
use crate::rules::Rule;
use crate::wal::segments::Done;
use crate::wire::batch::to_shard;
use crate::wire::relay::{RelayHead, RelayRequest, Route};
use crate::{Config, Failure, Refusal, Sharded};

/// What the slots of a worker share.
pub(super) struct Surroundings<S: Sharded> {
    pub(super) config: Config,
    /// The id of this member.
    pub(super) own: u64,
    pub(super) registry: Arc<ReplicaRegistry>,
    pub(super) common: Rc<RefCell<Common>>,
    pub(super) table: Arc<Table>,
    pub(super) reports: Arc<MemberReports>,
    /// The shards with records in each batch that is not durable, in the order of the batches.
    pub(super) waiting: VecDeque<(u64, u16)>,
    pub(super) journal_hangs: bool,
    pub(super) is_stopping: bool,
    /// [`Table::is_departing`] for this member.
    pub(super) is_departing: bool,
    /// What tells this start from others in a relayed request, and the number of the last one.
    pub(super) start: u64,
    pub(super) last_relayed: u64,
    pub(super) outputs: Outputs<S>,
}

pub(super) struct Slot<S: Sharded> {
    shard: u16,
    pub(super) is_due: bool,
    /// The input for the next turn of the node. Without a node it has only callers that wait for the leadership.
    mail: Mail<Input<S>>,
    phase: Phase<S>,
    relay: Relay,
}

enum Phase<S: Sharded> {
    /// There is no replica, or it has not started.
    Empty,
    Running(Box<Live<S>>),
    /// Has the cause.
    Failed(String),
    /// The table has dropped the replica, which is being deleted.
    Closed,
}

struct Live<S: Sharded> {
    node: Node<S>,
    gate: Rc<RefCell<Gate<S>>>,
    work: Receiver<Vec<Work<S>>>,
    reads: Arc<Mutex<SharedReads<S>>>,
    share: Share,
    /// The last batch for which it is in `Surroundings::waiting`.
    awaited: u64,
    /// [`Node::takes_calls`] after its last turn, once it has heard of a leader. It may have been removed while this member was down.
    takes_calls: bool,
    /// The received snapshots that wait for the thread of the own logs.
    examining: usize,
    server: RelayServer,
    logger: slog::Logger,
}

impl<S: Sharded> Slot<S> {
    pub(super) fn new(shard: u16) -> Self {
        Self { shard, is_due: false, mail: Mail::default(), phase: Phase::Empty, relay: Relay::default() }
    }

    /// True if a tick would change nothing.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Empty | Phase::Closed)
            && self.relay.is_empty()
            && self.mail.tasks.is_empty()
    }

    /// True if it has neither a replica nor a call.
    pub(super) fn is_drained(&self) -> bool {
        matches!(self.phase, Phase::Empty) && self.relay.is_empty()
    }

    pub(super) fn is_relaying(&self) -> bool {
        !self.relay.is_empty()
    }

    pub(super) fn has_stopped(&self) -> bool {
        match &self.phase {
            _ if self.is_relaying() => false,
            Phase::Running(live) => live.node.has_stopped() && live.gate.borrow().is_empty(),
            _ => true,
        }
    }

    /// The input of a node that runs.
    pub(super) const fn mail(&mut self) -> Option<&mut Mail<Input<S>>> {
        if matches!(self.phase, Phase::Running(_)) { Some(&mut self.mail) } else { None }
    }

    /// Returns true if the member has a replica of this shard.
    pub(super) fn note_refused(&mut self, member: u64) -> bool {
        let Phase::Running(live) = &self.phase else { return false };
        live.gate.borrow().replica_at(member).is_some_and(|id| self.mail.refused.insert(MemberId(id)))
    }

    pub(super) fn has_other_row(&self, former: &Table, table: &Table) -> bool {
        former.row(self.shard) != table.row(self.shard) || former.members != table.members
    }

    /// Passes the node its row of the table. Returns false if there is no node, or no row yet.
    pub(super) fn place(&mut self, table: &Table) -> bool {
        let Phase::Running(live) = &mut self.phase else { return false };
        let Some(target) = table.target(self.shard) else { return false };
        target.replicas.iter().for_each(|replica| live.gate.borrow_mut().add_home(replica.id, replica.home));
        live.server.keep_only(|member| table.members.contains(member) || table.leaving.contains(member));
        self.mail.tasks.push(Input::Place(target));
        true
    }

    pub(super) fn start(
        &mut self,
        Resumed { log, progress, logger }: Resumed,
        around: &Surroundings<S>,
        now: Now,
    ) -> Result<(), Failure> {
        let replica = log.manifest.base.identity.id;
        let gate = Rc::new(RefCell::new(Gate::new(self.shard, replica, Rc::clone(&around.common))));
        let ((applier, work), reads) = (channel(), Arc::default());
        let ports = Ports {
            network: Box::new(Port(Rc::clone(&gate))),
            store: Box::new(Port(Rc::clone(&gate))),
            applier,
            shared_reads: Arc::clone(&reads),
            progress,
            volume_bytes: around.registry.volume_bytes(),
        };
        let config = Config { logger: logger.clone(), ..around.config.clone() };
        let node = Node::start(&config, log, ports, now)
            .map_err(|it| inside(&directory_name(self.shard, replica), it))?;
        let (share, server) = (Share::default(), RelayServer::new(around.registry.relayed_calls()));
        self.phase = Phase::Running(Box::new(Live {
            node,
            gate,
            work,
            reads,
            share,
            awaited: 0,
            takes_calls: false,
            examining: 0,
            server,
            logger,
        }));
        self.place(&around.table);
        Ok(())
    }

    /// A bug in a state machine stops its shard. What concerns the disk stops the member.
    pub(super) fn fail(&mut self, failure: Failure, around: &Surroundings<S>) -> Result<(), Failure> {
        let cause = match failure {
            _ if matches!(self.phase, Phase::Closed) => return Ok(()),
            Failure::Panicked(text) => format!("its state machine has panicked: {text}"),
            Failure::Restore(_) => failure.to_string(),
            failure => return Err(failure),
        };
        let logger = self
            .end(Phase::Failed(cause.clone()), around)
            .map_or_else(|| around.config.logger.clone(), |live| live.logger);
        slog::error!(
            logger,
            "shard {} has stopped at this member, until that restarts: {}",
            self.shard,
            cause
        );
        around.registry.mark_failed(self.shard);
        mem::take(&mut self.mail)
            .tasks
            .into_iter()
            .for_each(|input| input.refuse(Refusal::ShardFailed(cause.clone())));
        Ok(())
    }

    fn end(&mut self, next: Phase<S>, around: &Surroundings<S>) -> Option<Box<Live<S>>> {
        let Phase::Running(mut live) = mem::replace(&mut self.phase, next) else { return None };
        around.registry.budget().renew(&mut live.share, Footprint::default(), false);
        Some(live)
    }

    /// Takes all events but `Start` and `Failed`.
    pub(super) fn deliver(&mut self, event: ShardEvent<S>, around: &mut Surroundings<S>, now: Now) {
        let is_spread = around.config.is_spread();
        match (&mut self.phase, event) {
            (_, ShardEvent::Call(call)) if is_spread => self.route(call, around, now),
            (_, ShardEvent::Call(call)) => self.deliver(ShardEvent::Input(call.into_input()), around, now),
            (_, ShardEvent::Relayed(number, relayed)) => self.relay.complete(number, relayed),
            (_, ShardEvent::Relay(incoming)) => self.serve(incoming, around),
            (_, ShardEvent::Log(LogReport::Deleted)) => {
                self.phase = Phase::Empty;
                around.registry.mark_deleted(self.shard);
            }
            (Phase::Running(_), ShardEvent::Input(call @ (Input::Command(..) | Input::Read(_))))
                if !is_spread && around.table.leaving.contains(&around.own) =>
            {
                call.refuse(Refusal::Leaving);
            }
            (Phase::Running(live), event) => live.deliver(self.shard, event, &mut self.mail, around, now),
            (Phase::Failed(cause), ShardEvent::Input(input)) => {
                input.refuse(Refusal::ShardFailed(cause.clone()))
            }
            (_, ShardEvent::Input(wait @ Input::Wait(_))) => self.mail.tasks.push(wait),
            (_, ShardEvent::Input(input)) => {
                input.refuse(if is_spread { Refusal::NoReplica } else { Refusal::CatchingUp })
            }
            _ => {}
        }
    }

    fn takes_calls(&self) -> bool {
        matches!(&self.phase, Phase::Running(live) if live.takes_calls)
    }

    fn route(&mut self, call: ShardCall, around: &Surroundings<S>, now: Now) {
        match self.takes_calls() && (call.is_query || !self.relay.has_writes()) {
            true => self.mail.tasks.push(call.into_input()),
            false if around.is_stopping => call.refuse(Refusal::Ended),
            false if around.is_departing => call.refuse(Refusal::Leaving),
            false => self.relay.add(call, now.elapsed + around.config.timeout),
        }
    }

    fn serve(&mut self, mut incoming: Box<Incoming>, around: &Surroundings<S>) {
        incoming.leader = self.known_route(around);
        if let Phase::Running(live) = &mut self.phase
            && live.node.leader() == (live.replica(), incoming.term())
        {
            live.server.serve(&mut incoming, |call| self.mail.tasks.push(call.into_input()));
        }
    }

    /// The leader, from the reports or from the node here.
    fn known_route(&self, around: &Surroundings<S>) -> Route {
        let reported = around.reports.route(self.shard).unwrap_or_default();
        let Phase::Running(live) = &self.phase else { return reported };
        let (leader, term) = live.node.leader();
        let home =
            if leader == live.replica() { Some(around.own) } else { live.gate.borrow().home_of(leader) };
        home.filter(|_| term > reported.term).map_or(reported, |member| Route { term, member })
    }

    pub(super) fn run(
        &mut self,
        around: &mut Surroundings<S>,
        now: Now,
        has_ticked: bool,
    ) -> Result<(), Failure> {
        if self.takes_calls() {
            self.mail.tasks.extend(self.relay.take_unsent().map(ShardCall::into_input));
        }
        if let Phase::Running(live) = &mut self.phase {
            if has_ticked {
                let append = forced_append(&live.node, live.replica(), self.shard, &around.table, now.wall);
                self.mail.messages.extend(append);
            }
            live.run(self.shard, &mut self.mail, around, now, has_ticked)?;
        }
        if has_ticked && around.config.is_spread() {
            self.close_if_dropped(around);
        }
        if !matches!(self.phase, Phase::Running(_)) {
            self.review_waits(around);
        }
        if self.is_relaying() {
            self.relay.learn(self.known_route(around));
            if has_ticked {
                self.relay.tick(now.elapsed, |member| around.reports.hears(member));
            }
            self.send_batches(around);
        }
        Ok(())
    }

    fn send_batches(&mut self, around: &mut Surroundings<S>) {
        if self.takes_calls() {
            return;
        }
        // The earlier writes of this member must be decided, or be ahead of these in the leader's queue.
        let must_wait = matches!(&self.phase, Phase::Running(live)
            if live.node.has_writes() && live.node.leader().0 != live.replica() || live.gate.borrow().holds_forward());
        for has_queries in [false, true] {
            let number = around.last_relayed + 1;
            if (has_queries || !must_wait || !Rule::WritesTakeOneWay.holds())
                && let Some((Route { term, member }, calls)) = self.relay.next_batch(has_queries, number)
            {
                around.last_relayed = number;
                let head =
                    RelayHead { shard: self.shard.into(), term, start: around.start, number, has_queries };
                around.outputs.relays.push(RelayBatch { member, request: RelayRequest { head, calls } });
            }
        }
    }

    fn close_if_dropped(&mut self, around: &mut Surroundings<S>) {
        let replica = match &self.phase {
            Phase::Running(live) => Some(live.replica()),
            Phase::Failed(_) => around.registry.replica(self.shard).id(),
            _ => None,
        };
        let Some(dropped) = replica.filter(|id| around.table.has_dropped(self.shard, *id)) else { return };
        // The shard may have lost its other replicas since it dropped this one, which is then the last copy.
        let goes_on = around.reports.led(self.shard).is_some_and(|(_, led)| !led.voters.contains(&dropped));
        if !goes_on && Rule::DroppedReplicaAwaitsLeader.holds() {
            return;
        }
        if let Phase::Running(live) = &mut self.phase
            && !(live.node.give_up_calls() && live.gate.borrow().is_empty())
        {
            return;
        }
        self.mail = Mail::default();
        if let Some(mut live) = self.end(Phase::Closed, around) {
            self.mail.tasks.extend(live.node.take_waits().into_iter().map(Input::Wait));
        }
        around.registry.mark_closed(self.shard);
        around.outputs.closed.push(self.shard);
    }

    /// Without a node this member does not lead. A caller that waits for that goes on waiting.
    fn review_waits(&mut self, around: &Surroundings<S>) {
        for input in mem::take(&mut self.mail.tasks) {
            match input {
                Input::Wait(Wait::Deposed(_, reply)) => reply.send(Ok(())),
                Input::Wait(Wait::Leading(reply)) if reply.is_abandoned() || around.is_stopping => {}
                input => self.mail.tasks.push(input),
            }
        }
    }

    #[cfg(test)]
    pub(super) fn node(&mut self) -> Option<&mut Node<S>> {
        if let Phase::Running(live) = &mut self.phase { Some(&mut live.node) } else { None }
    }
}

impl<S: Sharded> Live<S> {
    fn replica(&self) -> u64 {
        self.gate.borrow().replica
    }

    fn deliver(
        &mut self,
        shard: u16,
        event: ShardEvent<S>,
        mail: &mut Mail<Input<S>>,
        around: &mut Surroundings<S>,
        now: Now,
    ) {
        let own = self.replica();
        match event {
            ShardEvent::Input(input) => mail.tasks.push(input),
            // Otherwise the replicas that a recovery has retired could elect a second leader, and acknowledge writes.
            ShardEvent::Messages(_)
                if around.table.is_retired_by_recovery(shard, own)
                    && Rule::RecoveryIsolatesOthers.holds() => {}
            ShardEvent::Messages(messages) => {
                // The others are for an earlier replica at this member.
                for message in messages.into_iter().filter(|message| message.to() == own) {
                    if message.is(MessageType::MsgSnap) {
                        self.examining += 1;
                        let request = LogRequest::Examine(Box::new(message));
                        around.outputs.log_jobs.push((shard, LogJob::Request(request)));
                    } else if !self.overtakes_snapshot(&message) && !self.take_for_round(&message, now) {
                        mail.messages.push(message);
                    }
                }
            }
            ShardEvent::Batch { member, from, body, respond } => {
                let is_its_own = self.gate.borrow().home_of(from) == Some(member);
                mail.tasks.extend(is_its_own.then(|| Input::Batch { from, body, respond }));
            }
            ShardEvent::Responded { replica, number, outcome } => {
                mail.tasks.extend((replica == own).then_some(Input::Responded { number, outcome }));
            }
            ShardEvent::Unreachable(id) => _ = mail.unreachable.insert(id),
            ShardEvent::SnapshotSent(id, status) => mail.snapshots.push((id, status)),
            ShardEvent::Log(LogReport::Done(done)) => mail.tasks.push(Input::Store(Ok(done))),
            ShardEvent::Log(LogReport::FlushIsNear) => mail.tasks.push(Input::FlushIsNear),
            ShardEvent::Log(LogReport::SnapshotIsLost(index)) => {
                mail.tasks.push(Input::SnapshotIsLost(index))
            }
            ShardEvent::Log(LogReport::Examined(examined)) => {
                self.examining -= 1;
                if let Some((message, checkpoint)) = examined.map(|it| *it) {
                    mail.messages.push(message);
                    self.gate.borrow_mut().examined.push(checkpoint);
                }
            }
            _ => unreachable!("the slot takes the other events"),
        }
    }

    /// The node would reject such an append, and the leader would send the snapshot again.
    fn overtakes_snapshot(&self, message: &Message) -> bool {
        self.examining > 0 && message.is(MessageType::MsgApp) && Rule::NoAppendOvertakesSnapshot.holds()
    }

    /// Does what the I/O thread of a member does for a read round. Returns false if the node must get the message.
    fn take_for_round(&self, message: &Message, now: Now) -> bool {
        let responses =
            round_of(message).and_then(|number| lock(&self.reads).receive(message, number, now.elapsed));
        responses.map(|messages| self.gate.borrow_mut().hold(Held::Messages(messages))).is_some()
    }

    /// The turn of the node.
    fn run(
        &mut self,
        shard: u16,
        mail: &mut Mail<Input<S>>,
        around: &mut Surroundings<S>,
        now: Now,
        has_ticked: bool,
    ) -> Result<(), Failure> {
        let needs_permit = (has_ticked || self.share.has_permit) && self.node.has_snapshot_to_send();
        let allowance = around.registry.budget().renew(&mut self.share, self.node.footprint(), needs_permit);
        self.node.allow(ResourceLimits {
            disk: if around.journal_hangs { Some(DiskTrouble::Slow) } else { allowance.disk },
            ..allowance
        });
        let turned = self.node.turn(mem::take(mail), now);
        let has_heard =
            self.takes_calls || self.node.leader().0 != raft::INVALID_ID || !Rule::CallsAwaitLeader.holds();
        self.takes_calls = around.config.is_spread() && has_heard && self.node.takes_calls();
        let gate = &mut *self.gate.borrow_mut();
        turned.map_err(|failure| inside(&directory_name(shard, gate.replica), failure))?;

        gate.examined.clear();
        self.work.try_iter().for_each(|work| gate.hold(Held::Work(work)));
        if mem::take(&mut gate.is_probing) {
            mail.tasks.push(Input::Store(Ok(Done::Probed(Ok(())))));
        }
        if mem::replace(&mut self.awaited, gate.last_batch) < gate.last_batch {
            around.waiting.push_back((gate.last_batch, shard));
        }
        let (outputs, replica) = (&mut around.outputs, gate.replica);
        outputs.homes.extend(gate.new_homes.drain(..).map(|(replica, home)| (shard, replica, home)));
        while let Some(output) = gate.release() {
            match output {
                Held::Messages(mut messages) => {
                    messages.retain(|message| gate.home_of(message.to).is_some());
                    drop_superseded_acks(&mut messages);
                    outputs
                        .messages
                        .extend(messages.into_iter().filter_map(|it| Some((shard, from_raft_rs(it).ok()?))));
                }
                Held::Forward { leader, number, batch } => match gate.home_of(leader) {
                    Some(member) => outputs.forwards.push(Forward {
                        shard,
                        replica,
                        member,
                        number,
                        body: to_shard(shard, replica, &batch),
                    }),
                    None => mail.tasks.push(Input::Responded { number, outcome: Forwarded::NoLink }),
                },
                Held::Work(work) => outputs.work.push((shard, work)),
                Held::LogJob(job) => outputs.log_jobs.push((shard, job)),
                Held::View(view) => around.registry.publish(shard, *view),
            }
        }
        Ok(())
    }
}
