//! A member with shards, from its start to its end, as its callers see it.

use std::num::NonZero;
use std::path::Path;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::appliers::Appliers;
pub(crate) use super::appliers::NewState;
use super::router::{Router, Signal};
use super::supervisor::Supervisor;
use crate::error::{catching, lock};
use crate::group::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::group::reads::Reader;
use crate::group::view::View;
use crate::group::waits::Wait;
use crate::pending::{ANSWERS_FOR, Calls, Reply};
use crate::shards::edits::Edit;
use crate::shards::evidence::OperatorProbe;
use crate::shards::fencing::Fencing;
use crate::shards::files::{self, ROOT, root_config};
use crate::shards::health::awaited;
use crate::shards::relay::ShardCall;
use crate::shards::removals::Removal;
use crate::shards::table::{Root, Table};
use crate::shards::traffic::{ShardEvent, WorkerInput};
use crate::system::directory::Directory;
use crate::system::host::{IS_OF_MEMBER, spawn};
use crate::system::running::{OperatorRoutes, Running};
use crate::system::shared::{End, log_failure};
use crate::system::start_control::StartControl;
use crate::wire::relay::RelayedCall;
use crate::{Config, Error, Failure, Pending, Refusal, Sharded, StartProgress};

/// There is a raft thread for so many CPUs. The others are needed for the state machines, the sockets and the callers.
const CPUS_PER_RAFT_THREAD: usize = 4;

/// A start goes on without the shards that have made no progress for so long, because one that hangs must not stop the others.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(20);

/// Between two looks at them.
const POLL: Duration = Duration::from_millis(20);

/// Without a `Reply` it was refused.
type NewCall<T> = (Option<Reply<T>>, Pending<T>);

/// Stops the member when it is dropped, if it has the thread.
pub(crate) struct RunningShards<S: Sharded> {
    router: Arc<Router<S>>,
    /// It does not keep the root group running.
    pub(crate) root: Arc<Running<Root>>,
    calls: Arc<Calls>,
    shard_calls: Arc<[Arc<Calls>]>,
    /// As in a member, waits for the leadership have their own limit.
    waits: Arc<Calls>,
    end: Arc<Mutex<End>>,
    thread: Option<JoinHandle<()>>,
}

impl<S: Sharded> RunningShards<S> {
    pub(crate) fn open(
        path: &Path,
        config: Config,
        raft_threads: Option<usize>,
        new_state: NewState<S>,
        control: &StartControl,
        routes: Arc<dyn OperatorRoutes<Root>>,
    ) -> Result<Self, Failure> {
        let dir = Directory::lock(path)?.with_reads(&control.reads);
        let config = files::fit_to_volume(config, dir.volume_bytes()?);
        let member = files::find_member(&dir, &config)?;
        let files = files::open(&dir, config.log_bytes, member)?;

        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        let raft_threads = raft_threads.unwrap_or(cpus / CPUS_PER_RAFT_THREAD).clamp(1, config.shards.into());
        let ((signal, signals), root_config) = (channel(), root_config(&config));
        let router = Arc::new(Router::new(config, dir.volume_bytes()?, raft_threads, signal));
        let reported = Arc::clone(&router);
        let state = Root::new(Table::default(), move |table| reported.set_table(table));
        let root = Running::open(
            &dir.path().join(ROOT),
            root_config,
            |_| Ok(state),
            control,
            routes,
            Some(router.clone()),
        );
        if member.is_none() && files.holdings.part.is_none() && matches!(root, Err(Failure::Layout(_))) {
            files::unmark(&dir)?;
        }
        if let (Some(member), Err(Failure::Removed)) = (member, &root) {
            drop(files);
            keep_replicas_of_removed(&dir, &router.config, member);
            return Err(Failure::Removed);
        }
        let root = root?;

        let calls = Arc::<Calls>::default();
        let mut running = Self {
            root: Arc::new(root.without_thread()),
            shard_calls: (0..router.registry.count()).map(|_| calls.part()).collect(),
            calls,
            waits: Arc::default(),
            end: Arc::default(),
            router,
            thread: None,
        };
        let appliers = Appliers::new(&running.router, root.transport().clone(), new_state, cpus);
        let (end, address) = (Arc::clone(&running.end), running.address());
        let config = running.router.config.clone();
        let own = root.identity().id;
        running.thread = Some(spawn("raft-table", move || {
            ANSWERS_FOR.set(address);
            let result = catching(|| Supervisor { dir: dir.clone(), root, appliers, signals }.run(files));
            let result = result.and_then(|()| Ok(dir.check_log()?));
            if matches!(result, Err(Failure::Removed)) {
                keep_replicas_of_removed(&dir, &config, own);
            }
            dir.unlock();
            if !dir.is_cancelled() {
                log_failure(&config.logger, &result);
            }
            End::finish(&end, result);
        })?);
        running.wait_for_replicas(control).map(|()| running)
    }

    fn wait_for_replicas(&self, control: &StartControl) -> Result<(), Failure> {
        let (router, count) = (&self.router, usize::from(self.router.registry.count()));
        let (mut last, mut most_received, mut deadline) = (None, 0, Instant::now());
        loop {
            control.check()?;
            if let Some(result) = lock(&self.end).result.clone() {
                return result;
            }
            let (table, root) = (router.table(), self.root.view());
            let (awaited, progress) =
                awaited(&router.config, self.root.identity().id, &router.registry, &table, &root.membership);
            if awaited == 0 {
                if self.is_spread() {
                    self.wait_for_health();
                }
                return Ok(());
            }
            let unplaced = lock(&router.cluster_health).unplaced.clone();
            let reason = unplaced
                .clone()
                .unwrap_or_else(|| format!("{awaited} of its replicas have not started, or do not vote yet"));
            let receiving = self.root.transport().receiving_snapshots();
            let received: u64 = receiving.iter().map(|snapshot| snapshot.bytes).sum();
            let has_changed = last.replace((awaited, progress)) != Some((awaited, progress));
            // A transfer that fails again and again is no progress.
            if has_changed || received > most_received {
                most_received = received;
                deadline = Instant::now() + SHARD_WAIT_MAX.max(router.config.election_timeout * 10);
            } else if Instant::now() >= deadline && table.version == 0 && awaited == count {
                let cause = unplaced.as_deref().unwrap_or("check that a majority runs");
                return Err(Failure::NotJoined(format!("no leader has placed the shards: {cause}")));
            } else if Instant::now() >= deadline {
                slog::warn!(
                    router.config.logger,
                    "the member serves, but {}: see the leaders' logs, and `Status::shards`",
                    reason
                );
                return Ok(());
            }
            control.report(StartProgress::Joining(reason));
            thread::sleep(POLL);
        }
    }

    /// The first status of a new member must already count the moves to it. A cluster_health gets there with the root group's next view.
    fn wait_for_health(&self) {
        let (router, since) = (&self.router, self.router.began.elapsed());
        let is_outdated = |view: View| view.health_time <= since && !view.has_stopped;
        while is_outdated(self.root.view()) && router.began.elapsed() < since + SHARD_WAIT_MAX {
            thread::sleep(POLL);
        }
    }

    pub(crate) fn without_thread(&self) -> Self {
        Self {
            router: Arc::clone(&self.router),
            root: Arc::clone(&self.root),
            calls: Arc::clone(&self.calls),
            shard_calls: Arc::clone(&self.shard_calls),
            waits: Arc::clone(&self.waits),
            end: Arc::clone(&self.end),
            thread: None,
        }
    }

    pub(crate) fn count(&self) -> u16 {
        self.router.registry.count()
    }

    pub(crate) fn is_spread(&self) -> bool {
        self.router.config.is_spread()
    }

    pub(crate) fn has_replica(&self, shard: u16) -> bool {
        !self.is_spread() || self.router.registry.replica(shard).votes()
    }

    /// Begins a call that changes nothing, for the replica here.
    pub(crate) fn ask<T>(&self, shard: u16, input: impl FnOnce(Reply<T>) -> Input<S>) -> Pending<T> {
        let call = self.shard_calls[usize::from(shard)].begin(0, Refusal::Ended.into());
        self.begin(call, |reply| self.router.push(shard, ShardEvent::Input(input(reply))))
    }

    pub(crate) fn wait_for<T>(&self, shard: u16, wait: impl FnOnce(Reply<T>) -> Wait) -> Pending<T> {
        let call = self.waits.begin(0, Refusal::Ended.into());
        self.begin(call, |reply| self.router.push(shard, ShardEvent::Input(Input::Wait(wait(reply)))))
    }

    /// Begins a write or a query. A client that the root group has never given out is refused: once displaced, it would lock out all lower ids.
    pub(crate) fn call(
        &self,
        shard: u16,
        body: RelayedCall,
        is_query: bool,
        term: Option<u64>,
    ) -> Pending<Vec<u8>> {
        let if_dropped = if is_query { Refusal::Ended.into() } else { Error::Unknown };
        let (client, call) =
            (body.client, self.shard_calls[usize::from(shard)].begin(body.data.len(), if_dropped));
        let event = move |reply| ShardEvent::Call(ShardCall { body, is_query, term, reply });
        let Some(client) = client.filter(|client| *client > self.root.applied()) else {
            return self.begin(call, |reply| self.router.push(shard, event(reply)));
        };
        let (router, root) = (Arc::clone(&self.router), Arc::clone(&self.root));
        self.after_root_read(call, move |reply| match client <= root.applied() {
            true => router.push(shard, event(reply)),
            false => reply.send(Err(Refusal::UnknownClient.into())),
        })
    }

    /// The root group is read first, because this member may not know one that has just joined.
    pub(crate) fn remove(&self, url: String) -> Pending<()> {
        let (router, root) = (Arc::clone(&self.router), Arc::clone(&self.root));
        self.after_root_read(self.calls.begin(url.len(), Error::Unknown), move |reply| {
            match root.view().membership.id_at(&url) {
                Some(member) => router.signal(Signal::Edit(Edit::Remove(Removal::new(member), reply))),
                // It can only take an `allow` back.
                None => root.push(Input::ConfChange(ConfChangeRequest::Remove, url, reply)),
            }
        })
    }

    pub(crate) fn cancel_removal(&self, url: String) -> Pending<()> {
        let (router, root) = (Arc::clone(&self.router), Arc::clone(&self.root));
        self.after_root_read(self.calls.begin(url.len(), Error::Unknown), move |reply| {
            match root.view().membership.id_at(&url) {
                None => reply.send(Err(Refusal::NotAMember.into())),
                Some(member) => router.signal(Signal::Edit(Edit::CancelRemoval(member, reply))),
            }
        })
    }

    pub(crate) fn declare_lost(&self, urls: Vec<String>, probe: Option<OperatorProbe>) -> Pending<()> {
        let router = Arc::clone(&self.router);
        let root = Arc::clone(&self.root);
        self.after_root_read(
            self.calls.begin(urls.iter().map(String::len).sum(), Error::Unknown),
            move |reply| {
                let membership = root.view().membership;
                match urls.iter().map(|url| membership.id_at(url)).collect() {
                    None => reply.send(Err(Refusal::NotAMember.into())),
                    Some(members) => {
                        router.signal(Signal::Edit(Edit::Fence(Fencing::new(members, probe), reply)))
                    }
                }
            },
        )
    }

    /// Begins a change of the table, once this member has the latest one.
    pub(crate) fn edit<T: Send + 'static>(
        &self,
        edit: impl FnOnce(Reply<T>) -> Edit + Send + 'static,
    ) -> Pending<T> {
        let router = Arc::clone(&self.router);
        self.after_root_read(self.calls.begin(0, Error::Unknown), move |reply| {
            router.signal(Signal::Edit(edit(reply)))
        })
    }

    /// Goes on with a call when this member has applied all that the root group has committed.
    fn after_root_read<T: Send + 'static>(
        &self,
        call: NewCall<T>,
        submit: impl FnOnce(Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        self.begin(call, |reply| {
            self.root.push(Input::Read(Reader::State(Box::new(move |read| match read {
                Ok(_) => submit(reply),
                Err(error) => reply.send(Err(error)),
            }))));
        })
    }

    fn begin<T>(&self, (reply, pending): NewCall<T>, submit: impl FnOnce(Reply<T>)) -> Pending<T> {
        if let Some(reply) = reply {
            submit(reply);
        }
        pending.answered_by(self.address(), || Error::WouldDeadlock)
    }

    /// The view of a shard, in which the replicas have the present URLs of their members.
    pub(crate) fn view(&self, shard: u16) -> View {
        let (root, info) = (self.root.view(), self.router.registry.replica(shard));
        let (has_failed, is_near) =
            (info.has_failed(), info.has_failed() || info.votes() || !self.is_spread());
        let near = is_near.then(|| info.view().cloned().unwrap_or_default());
        drop(info);
        let from_afar = || {
            lock(&self.router.cluster_health).clone().view_from_afar(
                shard,
                &self.router.table(),
                self.router.config.tick(),
            )
        };
        let mut view = near.unwrap_or_else(from_afar);
        for replica in Arc::make_mut(&mut view.membership).members.values_mut() {
            let Some(url) = root.membership.members.get(&replica.home).map(|member| &member.url) else {
                continue;
            };
            view.peers
                .iter_mut()
                .filter(|peer| peer.url == replica.url)
                .for_each(|peer| peer.url.clone_from(url));
            replica.url.clone_from(url);
        }
        view.has_stopped = has_failed || root.has_stopped;
        let now = if view.has_stopped { Duration::MAX } else { self.router.began.elapsed() };
        view.at(now)
    }

    pub(crate) fn announce_stop(&self) {
        if !self.root.is_stopping() {
            self.root.announce_stop();
            self.router.broadcast(|| WorkerInput::AnnounceStop);
        }
    }

    pub(crate) fn stop(&self) {
        if !self.calls.is_closed() {
            self.calls.close();
            self.waits.close();
            self.router.signal(Signal::Stop);
        }
    }

    pub(crate) fn ended(&self) -> Pending<(), Failure> {
        lock(&self.end).wait().answered_by(self.address(), || Failure::WouldDeadlock)
    }

    /// Tells the members of a process apart.
    fn address(&self) -> usize {
        Arc::as_ptr(&self.router).addr()
    }
}

/// A member that was removed without a drain still has spread replicas, whose shards may have been recovered without them.
fn keep_replicas_of_removed(dir: &Directory, config: &Config, member: u64) {
    if !config.is_spread() {
        return;
    }
    match catching(|| files::set_all_aside(dir, config.log_bytes, member)) {
        Ok(names) if names.is_empty() => {}
        Ok(_) => slog::warn!(
            config.logger,
            "this member was removed with replicas, which are set aside in {}/set-aside-*: if their shards were recovered, they may \
             have the only copy of some writes; list those with `raftring-ctl log`, or read a state with `read_set_aside`",
            dir.path().display()
        ),
        Err(failure) => slog::warn!(
            config.logger,
            "the replicas of this removed member cannot be set aside, and stay where they are: {}",
            failure
        ),
    }
}

impl<S: Sharded> Drop for RunningShards<S> {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.stop();
        if !IS_OF_MEMBER.get() {
            let _ = thread.join();
        }
    }
}
