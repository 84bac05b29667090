//! A replica that runs at this member: its node, its executor, and its share of the member's resources.

use std::mem;
use std::sync::{Arc, Mutex};

use raft::INVALID_ID;
use raftring::raft_rs::Mail;
use raftring::raftpb::{Message, MessageType};

use super::barrier::LogJob;
use super::context::WorkerContext;
use super::executor::ShardExecutor;
use super::forced_append::forced_append;
use super::traffic::{Resumed, ShardEvent};
use crate::apply::progress::Progress;
use crate::error::lock;
use crate::group::calls::read_rounds::is_for_reads;
use crate::group::calls::shared_reads::SharedReads;
use crate::group::calls::waits::Wait;
use crate::group::expectation::Expectation;
use crate::group::node::Node;
use crate::group::ports::{Input, Ports};
use crate::group::storage::resource_limits::{DiskTrouble, Footprint};
use crate::group::time::Now;
use crate::rules::Rule;
use crate::shards::calls::relay::ShardCall;
use crate::shards::calls::relay_server::{Incoming, RelayServer};
use crate::shards::storage::budget::BudgetShare;
use crate::shards::storage::logs::{LogReport, LogRequest};
use crate::shards::storage::names::{directory_name, inside};
use crate::shards::table::Table;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::relay::Route;
use crate::{Config, Failure, Sharded};

pub(crate) struct RunningReplica<S: Sharded> {
    shard: u16,
    id: ReplicaId,
    node: Node<S>,
    executor: ShardExecutor<S>,
    /// [`Node::expectation`] after the last turn. `None` if the node needs its next turn, whatever the mail is.
    expectation: Option<Expectation>,
    /// [`Table::is_retired_by_recovery`] for this replica, in the last table.
    is_retired_by_recovery: bool,
    shared_reads: Arc<Mutex<SharedReads<S>>>,
    share: BudgetShare,
    /// True if the replica could take calls after the last turn. After a start, a spread replica must first have heard of a leader,
    /// because it may have been removed while this member was down.
    serves: bool,
    /// False after a start, until the member has learned the [time for queries](crate::shards::health::cluster_clock).
    has_query_time: bool,
    /// How many received snapshots wait for the thread of the own logs to examine their files.
    unexamined_snapshots: usize,
    relay_server: RelayServer,
    progress: Arc<Progress>,
}

impl<S: Sharded> RunningReplica<S> {
    pub(super) fn start(
        shard: u16,
        Resumed { log, progress, logger }: Resumed,
        context: &WorkerContext<S>,
        now: Now,
    ) -> Result<Self, Failure> {
        let id = ReplicaId(log.manifest.base.identity.id);
        let executor = ShardExecutor::new(shard, id, context);
        let shared_reads = Arc::default();
        let ports = Ports {
            executor: executor.for_node(),
            shared_reads: Arc::clone(&shared_reads),
            progress: Arc::clone(&progress),
            meter: Arc::clone(context.registry().meter()),
            volume_bytes: context.registry().volume_bytes(),
        };
        let config = Config { logger, ..context.config().clone() };
        let node = Node::start(&config, log, ports, now)
            .map_err(|failure| inside(&directory_name(shard, id), failure))?;
        Ok(Self {
            shard,
            id,
            executor,
            expectation: None,
            is_retired_by_recovery: false,
            shared_reads,
            share: BudgetShare::default(),
            serves: !context.config().is_spread(),
            has_query_time: false,
            node,
            unexamined_snapshots: 0,
            relay_server: RelayServer::new(context.registry().relayed_calls()),
            progress,
        })
    }

    pub(super) const fn id(&self) -> ReplicaId {
        self.id
    }

    /// Converts a call for the node.
    pub(crate) fn input_of(&self, call: ShardCall) -> Input<S> {
        call.into_input(&self.progress)
    }

    /// True once the node has stopped, and all its outputs have left.
    pub(super) fn has_stopped(&self) -> bool {
        self.node.has_stopped() && !self.executor.holds_outputs()
    }

    /// The replica of this shard that another member has.
    pub(super) fn replica_at(&self, member: MemberId) -> Option<ReplicaId> {
        self.executor.replica_at(member)
    }

    /// Passes the node its row of the table. Returns false if there is no row yet.
    pub(super) fn place(&mut self, table: &Table, mail: &mut Mail<Input<S>>) -> bool {
        self.is_retired_by_recovery = table.is_retired_by_recovery(self.shard, self.id);
        let Some((row, target)) = table.row(self.shard).zip(table.target(self.shard)) else { return false };
        if row.listed().any(|replica| replica.id == self.id) {
            let differences = row.different.iter().map(|it| (it.replica, it.index)).collect();
            let is_upheld = row.upheld.contains(&self.id);
            self.progress.checks.follow_table(self.id, row.judged_at, differences, is_upheld);
        }
        for replica in &row.replicas {
            self.executor.add_peer(replica.id, replica.home);
        }
        self.relay_server
            .keep_only(|member| table.members.contains(member) || table.leaving.contains(member));
        mail.tasks.push(Input::Place(target));
        true
    }

    // What the routing of calls asks.

    pub(crate) const fn serves(&self) -> bool {
        self.serves
    }

    /// A replica that differs takes no call even while it leads. The relay keeps such a call until another replica leads.
    pub(crate) fn takes_calls(&self) -> bool {
        let relays = self.progress.checks.withholds_answers() && Rule::DifferentReplicaRelays.holds();
        self.serves && !relays
    }

    pub(crate) const fn has_query_time(&self) -> bool {
        self.has_query_time
    }

    /// The leader that the node knows, or replica 0.
    fn leader(&self) -> ReplicaId {
        ReplicaId(self.node.leader_id())
    }

    fn is_leader(&self) -> bool {
        self.leader() == self.id
    }

    /// The member with the leader that the node knows. `member_id` is the id of this member.
    pub(crate) fn route_to_leader(&self, member_id: MemberId) -> Option<Route> {
        let member = if self.is_leader() { member_id } else { self.executor.member_of(self.leader())? };
        Some(Route::new(self.node.term(), member))
    }

    /// True if a write that is relayed now, to the leader of `term`, could reach that leader before a write that the node has taken.
    pub(crate) fn could_be_overtaken(&self, term: u64) -> bool {
        // A write that is relayed to this node queues behind the earlier writes. But the node may not know yet that it was deposed.
        let goes_to_this_node =
            self.is_leader() && (term <= self.node.term() || !Rule::DeposedLeaderHoldsRelay.holds());
        self.node.has_writes() && !goes_to_this_node || self.executor.holds_forward()
    }

    /// Passes the calls of a relayed batch to the node, if the node leads in the term of the batch.
    pub(super) fn serve(&mut self, incoming: &mut Incoming, mail: &mut Mail<Input<S>>) {
        if self.is_leader() && self.node.term() == incoming.term() {
            self.relay_server.serve(incoming, &self.progress, |input| mail.tasks.push(input));
        }
    }

    // Input and turns.

    /// Adds an event from the transport or the own log to the `mail` for the node's next turn.
    pub(super) fn deliver(
        &mut self,
        event: ShardEvent<S>,
        mail: &mut Mail<Input<S>>,
        context: &mut WorkerContext<S>,
        now: Now,
    ) {
        match event {
            ShardEvent::Messages(member, messages) => self.receive(member, messages, mail, context, now),
            ShardEvent::ForwardRequest { member, from, body, respond } => {
                // A member may forward only the batches of its own replica.
                if self.executor.member_of(from) == Some(member) {
                    mail.tasks.push(Input::Batch { from: from.0, body, respond });
                }
            }
            ShardEvent::ForwardOutcome { replica, number, outcome } => {
                // The request may have come from an earlier replica at this member.
                if replica == self.id {
                    mail.tasks.push(Input::Responded { number, outcome });
                }
            }
            ShardEvent::Unreachable(id) => _ = mail.unreachable.insert(id.to_node()),
            ShardEvent::SnapshotSent(id, status) => mail.snapshots.push((id.to_node(), status)),
            ShardEvent::Log(LogReport::Done(done)) => mail.tasks.push(Input::Store(Ok(done))),
            ShardEvent::Log(LogReport::FlushIsNear) => mail.tasks.push(Input::FlushIsNear),
            ShardEvent::Log(LogReport::SnapshotIsLost(index)) => {
                mail.tasks.push(Input::SnapshotIsLost(index))
            }
            ShardEvent::Log(LogReport::Examined(examined)) => {
                assert!(self.unexamined_snapshots > 0, "a snapshot is examined that was not received");
                self.unexamined_snapshots -= 1;
                if let Some(examined) = examined {
                    let (message, checkpoint) = *examined;
                    mail.messages.push(message);
                    self.executor.add_received_snapshot(checkpoint);
                }
            }
            _ => unreachable!("the shard's state handles the other events"),
        }
    }

    fn receive(
        &mut self,
        member: MemberId,
        mut messages: Vec<Message>,
        mail: &mut Mail<Input<S>>,
        context: &mut WorkerContext<S>,
        now: Now,
    ) {
        // The replicas that a recovery has retired take no messages. They could elect a second leader, and acknowledge writes.
        if self.is_retired_by_recovery && Rule::RecoveryIsolatesOthers.holds() {
            return;
        }
        messages.retain_mut(|message| self.screen(member, message, context, now));
        if mail.messages.is_empty() {
            mail.messages = messages;
        } else {
            mail.messages.append(&mut messages);
        }
    }

    /// Returns true if the node must get this message from `member`. Otherwise the message is handled or dropped here.
    fn screen(
        &mut self,
        member: MemberId,
        message: &mut Message,
        context: &mut WorkerContext<S>,
        now: Now,
    ) -> bool {
        // Messages to other ids are for an earlier replica at this member.
        if ReplicaId(message.to()) != self.id {
            return false;
        }
        self.learn_sender(message, member);
        if message.is(MessageType::MsgSnap) {
            // This thread must not read the file. The message comes back with the file's description.
            self.unexamined_snapshots += 1;
            let request = LogRequest::Examine(Box::new(mem::take(message)));
            context.outputs().log_jobs.push((self.shard, LogJob::Request(request)));
            return false;
        }
        !self.overtakes_snapshot(message) && !self.handle_read_round(message, now)
    }

    /// A replica that has missed a move knows the new replica neither from its log nor, without the root group, from the table. Its
    /// vote or its ack may still be needed for a majority.
    fn learn_sender(&self, message: &Message, member: MemberId) {
        let from = ReplicaId(message.from());
        // Other kinds of message may name another replica than their sender.
        let needs_response = matches!(
            message.r#type(),
            MessageType::MsgPreVote | MessageType::MsgVote | MessageType::MsgHeartbeat
        );
        if needs_response
            && self.executor.member_of(from).is_none()
            && !self.node.membership().removed.contains(&from.0)
            && Rule::SenderIsLearned.holds()
        {
            self.executor.add_unknown_peer(from, member);
        }
    }

    /// True for an append that follows an unexamined snapshot. The node would reject it, and the leader would send
    /// the snapshot again.
    fn overtakes_snapshot(&self, message: &Message) -> bool {
        self.unexamined_snapshots > 0
            && message.is(MessageType::MsgApp)
            && Rule::NoAppendOvertakesSnapshot.holds()
    }

    /// Does what the I/O thread of a `Member` does for a read round. Returns false if the node must get the message.
    fn handle_read_round(&mut self, message: &Message, now: Now) -> bool {
        if !is_for_reads(message) {
            return false;
        }
        let Some(responses) = lock(&self.shared_reads).receive(message, now.elapsed) else {
            return false;
        };
        self.executor.hold_messages(responses);
        // The reads that the message has confirmed reach the applier only through the node.
        if message.is(MessageType::MsgHeartbeatResp) && Rule::ReadRoundGetsItsTurn.holds() {
            self.expectation = None;
        }
        true
    }

    /// Gives the node a turn unless its input can wait, and passes on the outputs that need not wait for the journal.
    pub(super) fn turn(
        &mut self,
        mail: &mut Mail<Input<S>>,
        context: &mut WorkerContext<S>,
        now: Now,
        has_ticked: bool,
    ) -> Result<(), Failure> {
        let needs_turn =
            has_ticked || self.expectation.is_none_or(|expectation| expectation.needs_turn(mail));
        if needs_turn {
            self.turn_node(mail, context, now, has_ticked)?;
        }
        self.executor.release(context, &mut mail.tasks);
        if needs_turn {
            if !self.executor.holds_outputs() {
                self.executor.hold_acks(self.node.take_acks());
            }
            self.expectation = Some(self.node.expectation());
        }
        Ok(())
    }

    fn turn_node(
        &mut self,
        mail: &mut Mail<Input<S>>,
        context: &WorkerContext<S>,
        now: Now,
        has_ticked: bool,
    ) -> Result<(), Failure> {
        if has_ticked
            && let Some(append) = forced_append(&self.node, self.id, self.shard, context.table(), now.wall)
        {
            mail.messages.push(append);
        }
        if has_ticked && let Some(fitness) = context.tick_fitness() {
            mail.tasks.push(Input::LeaderFitness(fitness));
        }
        let query_time = context.registry().query_time(self.shard, now.elapsed);
        self.progress.publish_query_time(query_time.unwrap_or(0));
        self.renew_limits(context, has_ticked);
        self.node
            .turn(mem::take(mail), now)
            .map_err(|failure| inside(&directory_name(self.shard, self.id), failure))?;

        let leader = self.leader();
        let has_heard_of_leader =
            self.serves || leader != ReplicaId(INVALID_ID) || !Rule::CallsAwaitLeader.holds();
        self.serves = !context.config().is_spread() || has_heard_of_leader && self.node.takes_calls();
        self.has_query_time = query_time.is_some();
        Ok(())
    }

    /// Reports what the node uses to the member's budget, and gives the node its new limits.
    fn renew_limits(&mut self, context: &WorkerContext<S>, has_ticked: bool) {
        let needs_permit = (has_ticked || self.share.has_permit) && self.node.has_snapshot_to_send();
        let mut limits =
            context.registry().budget().renew(&mut self.share, self.node.footprint(), needs_permit);
        if context.journal_hangs() {
            limits.disk = Some(DiskTrouble::Slow);
        }
        self.node.set_limits(limits);
    }

    // The end of a replica.

    /// Fails the calls of a replica that the table has dropped. Returns true once no backup and no output waits any more.
    ///
    /// Nothing watches the state machine of a closed replica, so one that may hang stays open until that is decided.
    pub(super) fn prepare_to_close(&mut self) -> bool {
        let is_watched = self.node.may_state_hang() && Rule::DroppedReplicaShowsHang.holds();
        self.node.give_up_calls() && !self.executor.holds_outputs() && !is_watched
    }

    /// Returns the replica's share to the member's budget.
    pub(super) fn release_share(&mut self, context: &WorkerContext<S>) {
        context.registry().budget().renew(&mut self.share, Footprint::default(), false);
    }

    pub(super) fn take_waits(&mut self) -> Vec<Wait> {
        self.node.take_waits()
    }

    #[cfg(test)]
    pub(super) const fn node(&mut self) -> &mut Node<S> {
        &mut self.node
    }
}
