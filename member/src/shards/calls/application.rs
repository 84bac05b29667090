//! The calls of the application at a member with shards: where each one goes first.
//!
//! A write or a query goes to the [`CallSender`], and a submitted write to the [`Submitter`], which uses that sender. A call
//! that changes the table first reads the root group, so that the supervisor decides it with a table and a membership that are no
//! older than the call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::sender::{CallSender, NewCall};
use crate::group::calls::reads::Reader;
use crate::group::calls::submitter::Submitter;
use crate::group::calls::waits::Wait;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::pending::{Calls, Reply};
use crate::shards::control::edits::Edit;
use crate::shards::control::evidence::OperatorProbe;
use crate::shards::control::loss_declaration::LossDeclaration;
use crate::shards::control::rebuild::Rebuild;
use crate::shards::control::recovery::{RecoveredShard, Recovery};
use crate::shards::control::removals::Removal;
use crate::shards::control::verdicts::Choice;
use crate::shards::root_group::RootGroup;
use crate::shards::router::{Router, Signal};
use crate::shards::worker::traffic::ShardEvent;
use crate::wire::ids::MemberId;
use crate::{Error, Pending, Refusal, Sharded};

pub(crate) struct ShardCalls<S: Sharded> {
    router: Arc<Router<S>>,
    root: Arc<dyn RootGroup>,
    all: Arc<Calls>,
    /// Waits for the leadership have their own limit, so that an overload does not end the job of a leader.
    waits: Arc<Calls>,
    sender: Arc<CallSender<S>>,
    submitter: Arc<Submitter>,
}

impl<S: Sharded> ShardCalls<S> {
    pub(crate) fn new(router: Arc<Router<S>>, root: Arc<dyn RootGroup>) -> Self {
        let all = Calls::with_metrics(&router.registry().metrics().work);
        let sender = Arc::new(CallSender::new(Arc::clone(&router), Arc::clone(&root), Arc::clone(&all)));
        let submitter = Submitter::new(router.config().timeout, true, &router.registry().metrics().work);
        Self { router, root, all, waits: Arc::default(), sender, submitter }
    }

    pub(crate) fn sender(&self) -> &CallSender<S> {
        &self.sender
    }

    /// The supervisor gives the submitter its ticks.
    pub(crate) const fn submitter(&self) -> &Arc<Submitter> {
        &self.submitter
    }

    pub(crate) fn wait_for<T>(&self, shard: u16, wait: impl FnOnce(Reply<T>) -> Wait) -> Pending<T> {
        let call = self.waits.begin(0, Refusal::Ended.into());
        self.sender.begin(call, |reply| self.router.push(shard, ShardEvent::Input(Input::Wait(wait(reply)))))
    }

    pub(crate) fn submit(&self, shard: u16, data: Bytes) -> Pending<Vec<u8>> {
        let pending = self.submitter.submit(self.sender.clone(), shard, data);
        pending.answered_by(self.sender.address(), || Error::WouldDeadlock)
    }

    pub(crate) fn remove(&self, url: String) -> Pending<()> {
        let call = self.all.begin(url.len(), Error::Unknown);
        self.after_root_read(call, move |router, root, reply| match root.view().membership.member_at(&url) {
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
        self.edit_members(urls, move |members, reply| {
            Edit::DeclareLost(LossDeclaration::new(members, probe), reply)
        })
    }

    /// Begins a change of the table that is about the members at these URLs. `edit` gets their ids, in the same order.
    fn edit_members<T: Send + 'static>(
        &self,
        urls: Vec<String>,
        edit: impl FnOnce(Vec<MemberId>, Reply<T>) -> Edit + Send + 'static,
    ) -> Pending<T> {
        let call = self.all.begin(urls.iter().map(String::len).sum(), Error::Unknown);
        self.after_root_read(call, move |router, root, reply| {
            let membership = root.view().membership;
            match urls.iter().map(|url| membership.member_at(url)).collect() {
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

    /// Runs `then` on the root group's applier, once this member has applied all that the root group had committed at the call.
    fn after_root_read<T: Send + 'static>(
        &self,
        call: NewCall<T>,
        then: impl FnOnce(&Router<S>, &dyn RootGroup, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        let router = Arc::clone(&self.router);
        let root = Arc::clone(&self.root);
        self.sender.begin(call, |reply| {
            let reader = Reader::State(Box::new(move |read| match read {
                Ok(_) => then(&router, &*root, reply),
                Err(error) => reply.send(Err(error)),
            }));
            self.root.push(Input::Read(reader));
        })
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
            let Some(member) = root.membership.member(MemberId(replica.home)) else { continue };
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
            self.submitter.close();
            self.router.signal(Signal::Stop);
        }
    }
}
