//! Which way the calls of a shard take: to the replica at this member, or through the [`Relay`] to the shard's leader.
//! With every shard on every member, only a replica that [differs](crate::shards::control::sources) relays. Just after a start,
//! queries also wait here until their time is known.
//!
//! The writes of a member to a shard must keep their order. So while the relay has writes, later writes join them there. And a
//! retired replica may still have earlier writes, so the relay sends no write that could overtake one of those.

use super::relay::{Relay, RequestOutcome, ShardCall};
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::rules::Rule;
use crate::shards::worker::context::WorkerContext;
use crate::shards::worker::running_replica::RunningReplica;
use crate::wire::relay::Route;
use crate::{Refusal, Sharded};

/// The calls of one shard that the local replica does not take. In all methods, `replica` is that replica if it runs.
pub(crate) struct CallRouting {
    shard: u16,
    relay: Relay,
}

#[derive(Clone, Copy, PartialEq)]
enum BatchKind {
    Writes,
    Queries,
}

impl CallRouting {
    pub(crate) fn new(shard: u16) -> Self {
        Self { shard, relay: Relay::default() }
    }

    pub(crate) fn is_relaying(&self) -> bool {
        !self.relay.is_empty()
    }

    /// Returns the input for the local replica, if that takes the call. Otherwise relays or refuses the call.
    pub(crate) fn route<S: Sharded>(
        &mut self,
        call: ShardCall,
        replica: Option<&RunningReplica<S>>,
        context: &WorkerContext<S>,
        now: Now,
    ) -> Option<Input<S>> {
        let may_pass = |replica: &RunningReplica<S>| {
            if call.is_query { replica.has_query_time() } else { !self.relay.has_writes() }
        };
        // A check needs no answer from the state. It must not wait behind writes that no replica will answer.
        let takes = |replica: &&RunningReplica<S>| {
            call.is_check() && replica.serves() || replica.takes_calls() && may_pass(replica)
        };
        if let Some(replica) = replica.filter(takes) {
            return Some(replica.input_of(call));
        }
        if context.is_stopping() {
            call.refuse(Refusal::Ended);
        } else if context.is_departing() {
            call.refuse(Refusal::Leaving);
        } else {
            self.relay.add(call, now.elapsed + context.config().timeout);
        }
        None
    }

    /// Handles the outcome of the relayed batch with this number.
    pub(crate) fn complete(&mut self, number: u64, relayed: RequestOutcome, now: Now) {
        self.relay.complete(number, relayed, now.elapsed);
    }

    /// If the local replica takes calls by now, moves the calls that the relay has not sent to its `inputs`.
    pub(crate) fn return_unsent<S: Sharded>(
        &mut self,
        replica: Option<&RunningReplica<S>>,
        inputs: &mut Vec<Input<S>>,
    ) {
        if let Some(replica) = replica.filter(|replica| replica.takes_calls()) {
            inputs
                .extend(self.relay.take_unsent(replica.has_query_time()).map(|call| replica.input_of(call)));
        }
    }

    /// The shard's leader, from the members' reports or from the local replica, whichever knows the later term.
    pub(crate) fn leader<S: Sharded>(
        &self,
        replica: Option<&RunningReplica<S>>,
        context: &WorkerContext<S>,
    ) -> Route {
        let reported = context.reports().route(self.shard).unwrap_or_default();
        match replica.and_then(|replica| replica.route_to_leader(context.member_id())) {
            Some(local) if local.term > reported.term => local,
            _ => reported,
        }
    }

    /// Fails the relayed calls whose time is over, and sends the batches that are due.
    pub(crate) fn advance<S: Sharded>(
        &mut self,
        replica: Option<&RunningReplica<S>>,
        context: &mut WorkerContext<S>,
        now: Now,
        has_ticked: bool,
    ) {
        if !self.is_relaying() {
            return;
        }
        self.relay.learn(self.leader(replica, context));
        if has_ticked {
            self.relay.tick(now.elapsed, context.config().timeout, context.reports());
            if let Some(cause) = context.reports().failure_of_majority(self.shard, context.table()) {
                for call in self.relay.take_unsent(true) {
                    call.refuse(Refusal::ShardFailed(cause.clone()));
                }
            }
        }
        if replica.is_some_and(RunningReplica::takes_calls) {
            // The unsent calls go to the local replica in its next turn.
            return;
        }
        if context.reports().is_heard_by_other(self.relay.route().member_id()) {
            // The leader is behind a broken link. A write that was sent there would end with an unknown outcome.
            return;
        }
        // The earlier writes of this member must be decided, or be ahead of the relayed writes in the leader's queue.
        let writes_must_wait =
            replica.is_some_and(|replica| replica.could_be_overtaken(self.relay.route().term));
        if !writes_must_wait || !Rule::WritesTakeOneWay.holds() {
            self.send_batch(BatchKind::Writes, context, now);
        }
        self.send_batch(BatchKind::Queries, context, now);
    }

    /// Sends the next batch of this kind, if one is due.
    fn send_batch<S: Sharded>(&mut self, kind: BatchKind, context: &mut WorkerContext<S>, now: Now) {
        let has_queries = kind == BatchKind::Queries;
        if let Some((route, calls)) =
            self.relay.next_batch(has_queries, context.next_relay_number(), now.elapsed)
        {
            context.relay(self.shard, route, has_queries, calls);
        }
    }
}
