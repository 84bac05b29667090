//! Counts each write and query against the member's limits, and passes it to the worker of its shard.

use std::sync::Arc;

use bytes::Bytes;

use super::parked_writes::{ParkedWrites, Ticket};
use super::relay::ShardCall;
use crate::apply::work::Caller;
use crate::group::calls::reads::Reader;
use crate::group::calls::submitter::SubmitTarget;
use crate::group::ports::Input;
use crate::pending::{Calls, Reply};
use crate::rules::Rule;
use crate::shards::root_group::RootGroup;
use crate::shards::router::Router;
use crate::shards::worker::traffic::ShardEvent;
use crate::wire::command::{Command, Kind, SUBMIT_NUMBERS};
use crate::wire::relay::RelayedCall;
use crate::work_metrics::CallKind;
use crate::{ClientId, Error, Pending, Refusal, Sharded};

/// A call that `Calls` has counted. Without a `Reply` it was refused.
pub(super) type NewCall<T> = (Option<Reply<T>>, Pending<T>);

pub(crate) struct CallSender<S: Sharded> {
    router: Arc<Router<S>>,
    root: Arc<dyn RootGroup>,
    all: Arc<Calls>,
    /// The part of `all` that each shard may use.
    by_shard: Vec<Arc<Calls>>,
    parked: Vec<Arc<ParkedWrites<ShardCall>>>,
}

/// The place of a write that waits for the root group. If it is dropped unfilled, the later writes go on.
struct ParkedWrite<S: Sharded> {
    router: Arc<Router<S>>,
    shard: u16,
    queue: Arc<ParkedWrites<ShardCall>>,
    ticket: Option<Ticket>,
}

impl<S: Sharded> ParkedWrite<S> {
    fn fill(&mut self, call: Option<ShardCall>) {
        if let Some(ticket) = self.ticket.take() {
            self.queue.fill(ticket, call, |call| self.router.push(self.shard, ShardEvent::Call(call)));
        }
    }
}

impl<S: Sharded> Drop for ParkedWrite<S> {
    fn drop(&mut self) {
        self.fill(None);
    }
}

impl<S: Sharded> CallSender<S> {
    /// `all` counts the calls of the whole member.
    pub(crate) fn new(router: Arc<Router<S>>, root: Arc<dyn RootGroup>, all: Arc<Calls>) -> Self {
        let by_shard = (0..router.registry().count()).map(|_| all.part()).collect();
        let parked = (0..router.registry().count()).map(|_| Arc::default()).collect();
        Self { router, root, all, by_shard, parked }
    }

    /// Tells the members of a process apart, so that a thread which waits for its own member is noticed.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.router).addr()
    }

    /// Begins a call that changes nothing, for the replica at this member.
    pub(crate) fn ask<T>(
        &self,
        shard: u16,
        kind: Option<CallKind>,
        input: impl FnOnce(Reply<T>) -> Input<S>,
    ) -> Pending<T> {
        let call = self.by_shard[usize::from(shard)].begin_as(kind, 0, Refusal::Ended.into());
        self.begin(call, |reply| self.router.push(shard, ShardEvent::Input(input(reply))))
    }

    /// Begins a write or a query. `term` is the term of a `write_in`.
    ///
    /// The id of a client is an index of the root group. An id that the root group has never given out is refused: a shard that
    /// later forgot that client would also refuse all lower ids.
    pub(crate) fn call(
        &self,
        shard: u16,
        mut body: RelayedCall,
        is_query: bool,
        term: Option<u64>,
    ) -> Pending<Vec<u8>> {
        if !is_query && Rule::CallerStampsAppVersion.holds() {
            body.app_version = self.root.app_version();
        }
        let if_dropped = if is_query { Refusal::Ended.into() } else { Error::Unknown };
        // The submitter counts its write once, for all attempts.
        let is_attempt = SUBMIT_NUMBERS.contains(&body.number);
        let kind = if is_query { Some(CallKind::Read) } else { (!is_attempt).then_some(CallKind::Write) };
        let call = self.by_shard[usize::from(shard)].begin_as(kind, body.data.len(), if_dropped);
        let unknown_client = body.client.filter(|client| *client > self.root.applied());
        self.begin(call, |reply| {
            let call = ShardCall::new(body, is_query, term, reply);
            let pass_on = |call| self.router.push(shard, ShardEvent::Call(call));
            match unknown_client {
                Some(client) => self.park(shard, client, call),
                None if is_query || !Rule::ParkedWriteKeepsItsPlace.holds() => pass_on(call),
                None => self.parked[usize::from(shard)].push(call, pass_on),
            }
        })
    }

    /// Holds a write, and the later writes to its shard, until a read of the root group shows whether its client exists.
    fn park(&self, shard: u16, client: u64, call: ShardCall) {
        let mut place = ParkedWrite {
            router: Arc::clone(&self.router),
            shard,
            queue: Arc::clone(&self.parked[usize::from(shard)]),
            ticket: Some(self.parked[usize::from(shard)].reserve()),
        };
        let root = Arc::clone(&self.root);
        self.root.push(Input::Read(Reader::State(Box::new(move |read| match read {
            Ok(_) if client <= root.applied() => place.fill(Some(call)),
            Ok(_) => call.refuse(Refusal::UnknownClient),
            Err(error) => call.reply.send(Err(error)),
        }))));
    }

    pub(crate) fn begin<T>(
        &self,
        (reply, pending): NewCall<T>,
        pass_on: impl FnOnce(Reply<T>),
    ) -> Pending<T> {
        if let Some(reply) = reply {
            pass_on(reply);
        }
        pending.answered_by(self.address(), || Error::WouldDeadlock)
    }
}

impl<S: Sharded> SubmitTarget for CallSender<S> {
    fn new_client(&self) -> Pending<ClientId> {
        let command = Command::new(Kind::NewClient, "");
        let call = self.all.begin(0, Error::Unknown);
        self.begin(call, |reply| self.root.push(Input::Command(command, None, Caller::NewClient(reply))))
    }

    fn write_once(&self, shard: u16, client: ClientId, number: u64, data: Bytes) -> Pending<Vec<u8>> {
        self.call(
            shard,
            RelayedCall { data, client: Some(client.0), number, ..RelayedCall::default() },
            false,
            None,
        )
    }
}
