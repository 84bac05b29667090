//! The calls of the application at a member with shards: how each one is counted, and where it goes first.
//!
//! A write or a query goes straight to the worker of its shard. A call that changes the table first reads the root group, so that the
//! supervisor decides it with a table and a membership that are no older than the call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::edits::Edit;
use super::evidence::OperatorProbe;
use super::fencing::Fencing;
use super::parked_writes::{ParkedWrites, Ticket};
use super::rebuild::Rebuild;
use super::recovery::{RecoveredShard, Recovery};
use super::relay::ShardCall;
use super::removals::Removal;
use super::router::{Router, Signal};
use super::table::Root;
use super::traffic::ShardEvent;
use super::verdicts::Choice;
use crate::apply::work::Caller;
use crate::group::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::group::reads::Reader;
use crate::group::submitter::SubmitTarget;
use crate::group::view::View;
use crate::group::waits::Wait;
use crate::pending::{Calls, Reply};
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::relay::RelayedCall;
use crate::{ClientId, Error, Pending, Refusal, Sharded};

/// This member's node in the root group. No method waits.
pub(crate) trait RootGroup: Send + Sync {
    /// Counts a call whose answer no caller awaits. Returns `None` if the root group is busy or has stopped.
    fn begin_call(&self, bytes: usize) -> Option<Reply<()>>;
    /// Passes a call that is already counted to the node.
    fn push(&self, input: Input<Root>);
    /// The last view, [amended](Router::amend) with the health of the shards.
    fn view(&self) -> View;
    /// The index of the last write that is applied.
    fn applied(&self) -> u64;
    /// The version of the application to which the cluster has switched.
    fn app_version(&self) -> u32;
    fn announce_stop(&self);
}

/// A call that `Calls` has counted. Without a `Reply` it was refused.
type NewCall<T> = (Option<Reply<T>>, Pending<T>);

pub(crate) struct ShardCalls<S: Sharded> {
    router: Arc<Router<S>>,
    root: Arc<dyn RootGroup>,
    all: Arc<Calls>,
    /// The part of `all` that each shard may use.
    by_shard: Vec<Arc<Calls>>,
    /// Waits for the leadership have their own limit, so that an overload does not end the job of a leader.
    waits: Arc<Calls>,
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

impl<S: Sharded> ShardCalls<S> {
    pub(crate) fn new(router: Arc<Router<S>>, root: Arc<dyn RootGroup>) -> Self {
        let all = Arc::<Calls>::default();
        let by_shard = (0..router.registry().count()).map(|_| all.part()).collect();
        let parked = (0..router.registry().count()).map(|_| Arc::default()).collect();
        Self { router, root, all, by_shard, waits: Arc::default(), parked }
    }

    /// Tells the members of a process apart, so that a thread which waits for its own member is noticed.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.router).addr()
    }

    /// Begins a call that changes nothing, for the replica at this member.
    pub(crate) fn ask<T>(&self, shard: u16, input: impl FnOnce(Reply<T>) -> Input<S>) -> Pending<T> {
        let call = self.by_shard[usize::from(shard)].begin(0, Refusal::Ended.into());
        self.begin(call, |reply| self.router.push(shard, ShardEvent::Input(input(reply))))
    }

    pub(crate) fn wait_for<T>(&self, shard: u16, wait: impl FnOnce(Reply<T>) -> Wait) -> Pending<T> {
        let call = self.waits.begin(0, Refusal::Ended.into());
        self.begin(call, |reply| self.router.push(shard, ShardEvent::Input(Input::Wait(wait(reply)))))
    }

    /// Begins a write or a query. `term` is the term of a `write_in`.
    ///
    /// The id of a client is an index of the root group. An id that the root group has never given out is refused: a shard that later
    /// forgot that client would also refuse all lower ids.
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
        let call = self.by_shard[usize::from(shard)].begin(body.data.len(), if_dropped);
        let unknown_client = body.client.filter(|client| *client > self.root.applied());
        self.begin(call, |reply| {
            let call = ShardCall { body, is_query, term, reply };
            let pass_on = |call| self.router.push(shard, ShardEvent::Call(call));
            match unknown_client {
                Some(client) => self.park(shard, client, call),
                None if is_query || !Rule::ParkedWriteKeepsItsPlace.holds() => pass_on(call),
                None => self.parked[usize::from(shard)].push(call, pass_on),
            }
        })
    }

    pub(crate) fn submit(self: &Arc<Self>, shard: u16, data: Bytes) -> Pending<Vec<u8>> {
        let pending = self.router.submitter().submit(self.clone(), shard, data);
        pending.answered_by(self.address(), || Error::WouldDeadlock)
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

    pub(crate) fn remove(&self, url: String) -> Pending<()> {
        let call = self.all.begin(url.len(), Error::Unknown);
        self.after_root_read(call, move |router, root, reply| match root.view().membership.id_at(&url) {
            Some(member) => router.signal(Signal::Edit(Edit::Remove(Removal::new(member), reply))),
            // Without a member at this URL, the call can only take an `allow` back.
            None => root.push(Input::ConfChange(ConfChangeRequest::Remove, url, reply)),
        })
    }

    pub(crate) fn cancel_removal(&self, url: String) -> Pending<()> {
        self.edit_members(vec![url], |members, reply| Edit::CancelRemoval(members[0], reply))
    }

    /// `source` is the URL of the member whose replica the operator has chosen.
    pub(crate) fn rebuild(&self, shard: u16, url: String, source: Option<String>) -> Pending<()> {
        self.edit_members([url].into_iter().chain(source).collect(), move |members, reply| {
            let choice = members.get(1).map(|source| Choice::new(shard, *source));
            Edit::Rebuild(Rebuild::new(shard, members[0], choice), reply)
        })
    }

    pub(crate) fn choose(&self, shard: u16, url: String) -> Pending<()> {
        self.edit_members(vec![url], move |members, reply| {
            Edit::Choose(Choice::new(shard, members[0]), reply)
        })
    }

    /// `lost` has the URLs of the members whose failed replicas the operator has declared lost.
    pub(crate) fn recover(
        &self,
        shard: u16,
        lost: Vec<String>,
        probe: Option<OperatorProbe>,
    ) -> Pending<RecoveredShard> {
        self.edit_members(lost, move |members, reply| {
            Edit::Recover(Recovery::new(shard, members, probe, reply))
        })
    }

    pub(crate) fn declare_lost(&self, urls: Vec<String>, probe: Option<OperatorProbe>) -> Pending<()> {
        self.edit_members(urls, move |members, reply| Edit::Fence(Fencing::new(members, probe), reply))
    }

    /// Begins a change of the table that is about the members at these URLs. `edit` gets their ids, in the same order.
    fn edit_members<T: Send + 'static>(
        &self,
        urls: Vec<String>,
        edit: impl FnOnce(Vec<u64>, Reply<T>) -> Edit + Send + 'static,
    ) -> Pending<T> {
        let call = self.all.begin(urls.iter().map(String::len).sum(), Error::Unknown);
        self.after_root_read(call, move |router, root, reply| {
            let membership = root.view().membership;
            match urls.iter().map(|url| membership.id_at(url)).collect() {
                Some(members) => router.signal(Signal::Edit(edit(members, reply))),
                None => reply.send(Err(Refusal::NotAMember.into())),
            }
        })
    }

    /// Begins a change of the table that names no member.
    pub(crate) fn edit<T: Send + 'static>(
        &self,
        edit: impl FnOnce(Reply<T>) -> Edit + Send + 'static,
    ) -> Pending<T> {
        let call = self.all.begin(0, Error::Unknown);
        self.after_root_read(call, move |router, _, reply| router.signal(Signal::Edit(edit(reply))))
    }

    /// Runs `submit` on the root group's applier, once this member has applied all that the root group had committed at the call.
    fn after_root_read<T: Send + 'static>(
        &self,
        call: NewCall<T>,
        submit: impl FnOnce(&Router<S>, &dyn RootGroup, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        let router = Arc::clone(&self.router);
        let root = Arc::clone(&self.root);
        self.begin(call, |reply| {
            let reader = Reader::State(Box::new(move |read| match read {
                Ok(_) => submit(&router, &*root, reply),
                Err(error) => reply.send(Err(error)),
            }));
            self.root.push(Input::Read(reader));
        })
    }

    fn begin<T>(&self, (reply, pending): NewCall<T>, submit: impl FnOnce(Reply<T>)) -> Pending<T> {
        if let Some(reply) = reply {
            submit(reply);
        }
        pending.answered_by(self.address(), || Error::WouldDeadlock)
    }

    /// The view of a shard, in which the replicas have the present URLs of their members.
    pub(crate) fn view(&self, shard: u16, now: Duration) -> View {
        let config = self.router.config();
        let root = self.root.view();
        let replica = self.router.registry().replica(shard);
        let has_failed = replica.has_failed();
        let is_local = has_failed || replica.votes() || !config.is_spread();
        let local = is_local.then(|| replica.view().cloned().unwrap_or_default());
        drop(replica);

        let from_reports = || self.router.health().remote_view(shard, &self.router.table(), config.tick());
        let mut view = local.unwrap_or_else(from_reports);
        for replica in Arc::make_mut(&mut view.membership).members.values_mut() {
            let Some(member) = root.membership.members.get(&replica.home) else { continue };
            for peer in view.peers.iter_mut().filter(|peer| peer.url == replica.url) {
                peer.url.clone_from(&member.url);
            }
            replica.url.clone_from(&member.url);
        }
        let membership = Arc::make_mut(&mut view.membership);
        membership.app_version = root.membership.app_version;
        membership.is_app_version_held = root.membership.is_app_version_held;
        view.has_stopped = has_failed || root.has_stopped;
        let now = if view.has_stopped { Duration::MAX } else { now };
        view.at(now)
    }

    /// Refuses all later calls, and begins a graceful stop.
    pub(crate) fn stop(&self) {
        if !self.all.is_closed() {
            self.all.close();
            self.waits.close();
            self.router.submitter().close();
            self.router.signal(Signal::Stop);
        }
    }
}

impl<S: Sharded> SubmitTarget for ShardCalls<S> {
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
