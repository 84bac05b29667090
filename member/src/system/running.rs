//! The raft thread and the thread of the state machine, from the start of a member to its end.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;
use std::{io, mem};

use bytes::Bytes;
use raftring::raft_rs::Inbox;
use raftring::{Cores, CoresConfig, Routes, Transport};

use super::directory::Directory;
use super::host::{random_id, spawn, wall_clock};
use super::join::JoinExecutor;
use super::memory::Budget;
use super::network::MemberNetwork;
use super::release_guard::PeerReleases;
use super::shared::{End, OwnedThread, ShardHooks, Shared, log_failure};
use super::start_control::StartControl;
use super::status_waits::StatusWaits;
use super::store::DiskStore;
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Progress;
use crate::apply::saving;
use crate::apply::work::{Caller, Work};
use crate::cluster::open::{self, Start};
use crate::error::{catching, lock};
use crate::group::blocking_executor::BlockingExecutor;
use crate::group::calls::reads::Reader;
use crate::group::calls::submitter::{SubmitTarget, Submitter};
use crate::group::calls::waits::Wait;
use crate::group::delay::DelayMeter;
use crate::group::history::SharedHistory;
use crate::group::history::observer::Observer;
use crate::group::node::Node;
use crate::group::ports::{Input, Ports};
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::pending::{self, Calls, Reply};
use crate::snapshot::snapshot_file;
use crate::wire::command::{Command, Kind};
use crate::wire::hello::Identity;
use crate::wire::history::EventKind;
use crate::work_metrics::{CallKind, WorkMetrics};
use crate::{
    ClientId, Config, Error, Failure, MEMBERS_MAX, Pending, Refusal, StartProgress, StateMachine, Status, url,
};

type DiskStart<S> = Start<S, Directory>;

/// The routes on the peer port that call the member.
pub(crate) trait OperatorRoutes<S: StateMachine>: Routes {
    /// Gives the routes a handle that does not stop the member when it is dropped.
    fn attach(&self, running: Running<S>);
    /// Drops that handle after the port is closed, because the handle and the routes refer to each other.
    fn detach(&self);
}

/// A handle of a member. The handle that owns the raft thread stops the member when it is dropped.
pub(crate) struct Running<S: StateMachine> {
    shared: Arc<Shared<S>>,
    calls: Arc<Calls>,
    /// Waits for the leadership have their own limit, so that an overload does not end the job of a leader.
    waits: Arc<Calls>,
    is_stop_announced: Arc<AtomicBool>,
    transport: Transport,
    thread: Option<OwnedThread>,
}

impl<S: StateMachine> Running<S> {
    pub(crate) fn open(
        path: &Path,
        config: Config,
        open_state: impl FnOnce(&Path) -> io::Result<S>,
        control: &StartControl,
        routes: Arc<dyn OperatorRoutes<S>>,
        shard_hooks: Option<Arc<dyn ShardHooks>>,
    ) -> Result<Self, Failure> {
        if shard_hooks.is_none() {
            Budget::ONE_GROUP.warn_if_over_limit(&config);
        }
        let dir = Directory::lock(path)?.with_reads(&control.reads);
        if shard_hooks.is_none() {
            dir.make_private(&config.logger);
        }
        control.check()?;
        // After each failure the state is dropped before `dir` releases the lock.
        let state = open_state(dir.path()).map_err(|error| open::explain_unopened(&dir, &config, error))?;
        control.check()?;
        let cores = config.cores.clone().map_or_else(|| start_cores(&config), Ok)?;
        let executor = JoinExecutor { config: &config, cores: &cores, control };
        let mut found = None;
        let mut own_state = None;
        let start = match open::read_log(&dir, &config, state.applied())? {
            Some(log) => {
                control.report(StartProgress::Replaying { bytes: 0 });
                let mut start = Start::resume(&dir, &config, log, state)?;
                executor.settle_location(&mut start)?;
                start
            }
            None => {
                found = executor.find_cluster(routes.clone())?;
                control.report(StartProgress::Joining("it prepares its data directory".to_owned()));
                match &found {
                    Some(hello) => {
                        // The state of a root group is not the application's.
                        if config.shards == 0 {
                            own_state = snapshot_file::checksum_of(io::sink(), |to| state.save(to)).ok();
                        }
                        Start::join(&dir, &config, hello.cluster, random_id(), state)?
                    }
                    None => Start::bootstrap(&dir, &config, random_id(), random_id(), state)?,
                }
            }
        };
        // A `restore` may have ignored the error of a cancelled read.
        control.check()?;
        let running = Self::start(&dir, config.clone(), &cores, start, routes, shard_hooks)?;
        let _ = control.transport.set(running.transport.clone());
        executor.become_voter(&running.shared, &running.transport, found)?;
        if own_state.zip(running.view().membership.initial_state).is_some_and(|(own, first)| own != first) {
            slog::warn!(
                config.logger,
                "the state that was passed to `Member::open` is discarded, and differs from the cluster's initial \
                 state: that is the state of the initial member with the lowest URL"
            );
        }
        if config.tls.is_some() && !url::is_secure(&config.url) {
            slog::warn!(
                config.logger,
                "{} is not encrypted or authenticated: move the member to https",
                config.url
            );
        }
        executor.announce(&running.shared)?;
        Ok(running)
    }

    fn start(
        dir: &Directory,
        config: Config,
        cores: &Cores,
        start: DiskStart<S>,
        routes: Arc<dyn OperatorRoutes<S>>,
        shard_hooks: Option<Arc<dyn ShardHooks>>,
    ) -> Result<Self, Failure> {
        let metrics = shard_hooks.as_ref().map_or_else(Arc::default, |hooks| hooks.metrics());
        let calls = Calls::with_metrics(&metrics.work);
        let identity = start.log.manifest.base.identity.clone();
        let shared = Arc::new(Shared {
            submitter: Submitter::new(config.timeout, false, &metrics.work),
            metrics,
            history: shard_hooks.as_ref().map_or_else(Arc::default, |hooks| hooks.history()),
            observer: Mutex::new(Observer::new(identity.id, &identity.url, config.election_timeout)),
            meter: shard_hooks
                .as_ref()
                .map_or_else(|| DelayMeter::shared(config.tick()), |hooks| hooks.meter()),
            config,
            identity,
            process: random_id(),
            releases: Arc::default(),
            inbox: Arc::default(),
            shared_reads: Arc::default(),
            transport: Mutex::default(),
            routes: routes.clone(),
            shard_hooks,
            began: Instant::now(),
            view: Mutex::default(),
            changed: Condvar::new(),
            status_waits: StatusWaits::default(),
            progress: Arc::clone(&start.applier.progress),
            no_room: OnceLock::new(),
            has_exited: AtomicBool::new(false),
            end: Mutex::default(),
        });
        let network = match MemberNetwork::start(&shared, cores, dir) {
            Ok(network) => network,
            Err(failure) => {
                drop(start);
                dir.unlock();
                return Err(failure);
            }
        };
        let dir = dir.clone();
        let running = Arc::clone(&shared);
        let running_transport = network.transport.clone().stop_on_drop();
        let mut owner = Self {
            shared,
            calls,
            waits: Arc::default(),
            is_stop_announced: Arc::default(),
            transport: network.transport.clone(),
            thread: None,
        };
        let handle = owner.without_thread();
        let thread = spawn("raft", move || {
            pending::ANSWERS_FOR.set(address_of(&running.progress));
            routes.attach(handle);
            let result = running.run(&dir, start, network);
            drop(running_transport);
            routes.detach();
            dir.unlock();
            // The shards log the failure of their root group.
            if running.shard_hooks.is_none() && !dir.is_cancelled() {
                log_failure(&running.config.logger, &result);
            }
            End::finish(&running.end, result);
        })?;
        owner.thread = Some(OwnedThread::new(thread));
        Ok(owner)
    }

    pub(super) fn without_thread(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            calls: Arc::clone(&self.calls),
            waits: Arc::clone(&self.waits),
            is_stop_announced: Arc::clone(&self.is_stop_announced),
            transport: self.transport.clone(),
            thread: None,
        }
    }

    /// Begins a call that keeps `bytes` in memory.
    pub(crate) fn call<T>(
        &self,
        bytes: usize,
        if_dropped: Error,
        input: impl FnOnce(Reply<T>) -> Input<S>,
    ) -> Pending<T> {
        self.call_as(None, bytes, if_dropped, input)
    }

    /// Like `call`. Only the calls of the application have a kind.
    pub(crate) fn call_as<T>(
        &self,
        kind: Option<CallKind>,
        bytes: usize,
        if_dropped: Error,
        input: impl FnOnce(Reply<T>) -> Input<S>,
    ) -> Pending<T> {
        self.enqueue(self.calls.begin_as(kind, bytes, if_dropped), input)
    }

    /// Counts a call whose answer no caller awaits. Returns `None` if it is refused.
    pub(super) fn begin_unawaited_call(&self, bytes: usize) -> Option<Reply<()>> {
        self.calls.begin(bytes, Error::Unknown).0
    }

    pub(crate) fn wait_for<T>(&self, wait: impl FnOnce(Reply<T>) -> Wait) -> Pending<T> {
        self.enqueue(self.waits.begin(0, Refusal::Ended.into()), |reply| Input::Wait(wait(reply)))
    }

    fn enqueue<T>(
        &self,
        (reply, pending): (Option<Reply<T>>, Pending<T>),
        input: impl FnOnce(Reply<T>) -> Input<S>,
    ) -> Pending<T> {
        if let Some(reply) = reply {
            self.push(input(reply));
        }
        pending.answered_by(address_of(&self.shared.progress), || Error::WouldDeadlock)
    }

    /// Passes on a call that is already counted. At a leader, a read begins its round on the caller's thread.
    pub(super) fn push(&self, input: Input<S>) {
        let for_raft_thread = match input {
            Input::Read(Reader::State(read)) => {
                self.shared.submit_read(read).err().map(Reader::State).map(Input::Read)
            }
            input => Some(input),
        };
        if let Some(input) = for_raft_thread {
            self.shared.inbox.push_report(input);
            if self.shared.has_exited.load(SeqCst) {
                self.shared.refuse_calls();
            }
        }
    }

    pub(crate) fn progress(&self) -> &Arc<Progress> {
        &self.shared.progress
    }

    pub(crate) fn work(&self) -> &WorkMetrics {
        &self.shared.metrics.work
    }

    pub(super) fn releases(&self) -> &Arc<PeerReleases> {
        &self.shared.releases
    }

    pub(crate) fn history(&self) -> &SharedHistory {
        &self.shared.history
    }

    /// Adds the call of an operator to the history.
    pub(crate) fn note_call(&self, kind: EventKind, origin: &str, what: &str) {
        lock(&self.shared.observer).note_call(kind, origin, what, wall_clock());
    }

    /// The application's index of the last write that is applied.
    pub(super) fn applied(&self) -> u64 {
        self.shared.progress.write_index()
    }

    pub(crate) fn changed(&self, seen: &Status) -> Pending<Status> {
        let pending = self.shared.status_waits.add(seen, || Status::new(self.url(), self.view()));
        pending.answered_by(address_of(&self.shared.progress), || Error::WouldDeadlock)
    }

    pub(crate) fn view(&self) -> View {
        let mut view = self.shared.current_view();
        // The raft thread may not have handled the announcement yet.
        view.can_lose_voter &= !self.is_stop_announced.load(SeqCst);
        view
    }

    pub(crate) fn url(&self) -> &str {
        &self.shared.identity.url
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// True once a stop is announced or has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stop_announced.load(SeqCst) || self.calls.is_closed()
    }

    pub(crate) const fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) fn announce_stop(&self) {
        if !self.is_stop_announced.swap(true, SeqCst) {
            self.shared.inbox.push_report(Input::AnnounceStop);
        }
    }

    pub(crate) fn stop(&self) {
        self.calls.close();
        self.waits.close();
        self.shared.submitter.close();
        drop(self.shared.status_waits.close());
        self.shared.inbox.close();
    }

    pub(crate) fn ended(&self) -> Pending<(), Failure> {
        lock(&self.shared.end)
            .wait()
            .answered_by(address_of(&self.shared.progress), || Failure::WouldDeadlock)
    }
}

impl<S: StateMachine<Answer = Vec<u8>>> Running<S> {
    pub(crate) fn submit(&self, data: Bytes) -> Pending<Vec<u8>> {
        let pending = self.shared.submitter.submit(Arc::new(self.without_thread()), 0, data);
        pending.answered_by(address_of(&self.shared.progress), || Error::WouldDeadlock)
    }
}

impl<S: StateMachine<Answer = Vec<u8>>> SubmitTarget for Running<S> {
    fn new_client(&self) -> Pending<ClientId> {
        let command = Command::new(Kind::NewClient, "");
        self.call(0, Error::Unknown, |reply| Input::Command(command, None, Caller::NewClient(reply)))
    }

    fn write_once(&self, _: u16, client: ClientId, number: u64, data: Bytes) -> Pending<Vec<u8>> {
        let command = Command { client: client.0, number, ..Command::new(Kind::WriteOnce, data) };
        self.call(command.data.len(), Error::Unknown, |reply| {
            Input::Command(command, None, Caller::Write(reply))
        })
    }
}

impl<S: StateMachine> Drop for Running<S> {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.stop();
            thread.join();
        }
    }
}

impl<S: StateMachine> Shared<S> {
    /// The raft thread. Returns when the other threads have exited, too.
    fn run(&self, dir: &Directory, start: DiskStart<S>, network: MemberNetwork<S>) -> Result<(), Failure> {
        let Start { writer, log, applier } = start;
        let (work, queue) = mpsc::channel();
        let mut apply_thread = None;
        let result = catching(|| {
            let inbox = Arc::clone(&self.inbox);
            let applier_dir = dir.clone();
            apply_thread = Some(spawn("raft-state", move || apply(applier, &queue, &applier_dir, &inbox))?);
            let store = DiskStore::start(dir.clone(), writer, Arc::clone(&self.meter), &self.inbox)?;
            let ports = Ports {
                executor: Box::new(BlockingExecutor::new(network, store, work)),
                shared_reads: Arc::clone(&self.shared_reads),
                progress: Arc::clone(&self.progress),
                meter: Arc::clone(&self.meter),
                volume_bytes: dir.volume_bytes()?,
            };
            let now = || Now { wall: wall_clock(), elapsed: self.began.elapsed() };
            let mut node = Node::start(&self.config, log, ports, now())?;
            while !node.has_stopped() && !dir.is_cancelled() {
                let next_tick = node.next_tick();
                let mail = self.inbox.wait(self.began + next_tick);
                node.turn(mail, now())?;
                if node.next_tick() != next_tick {
                    self.submitter.tick(self.began.elapsed());
                }
            }
            Ok(())
        });
        self.submitter.close();
        let shared_reads = mem::take(&mut *lock(&self.shared_reads));
        drop(shared_reads);
        self.has_exited.store(true, SeqCst);
        self.refuse_calls();
        self.progress.saving.cancel();
        // The applier still applies and answers what is committed, so its errors count, too.
        let applied = apply_thread.and_then(|thread| thread.join().ok()).unwrap_or(Ok(()));
        result.and(applied)?;
        Ok(dir.check_log()?)
    }

    fn refuse_calls(&self) {
        for input in self.inbox.wait(Instant::now()).tasks {
            input.refuse(Refusal::Ended);
        }
    }
}

/// The thread of the state machine.
fn apply<S: StateMachine>(
    applier: Applier<S>,
    queue: &mpsc::Receiver<Vec<Work<S>>>,
    dir: &Directory,
    inbox: &Arc<Inbox<Input<S>>>,
) -> Result<(), Failure> {
    // The node asks for one snapshot at a time, so there is one such thread at most.
    let mut snapshot_thread = None;
    // A digest ends as soon as a few later checks have begun, so there are few of these threads.
    let mut digest_threads = Vec::<JoinHandle<()>>::new();
    let mut done = |outcome| match outcome {
        Outcome::Report(report) => inbox.push_report(Input::Applier(Ok(report))),
        Outcome::View(view) => {
            let dir = dir.clone();
            let reports = Arc::clone(inbox);
            let save = move || reports.push_report(Input::Applier(catching(|| view.save(&dir))));
            match spawn("raft-snapshot", save) {
                Ok(thread) => snapshot_thread = Some(thread),
                Err(failure) => inbox.push_report(Input::Applier(saving::report_of(failure))),
            }
        }
        Outcome::Digest(job) => {
            digest_threads.retain(|thread| !thread.is_finished());
            digest_threads.extend(spawn("raft-digest", move || job.run(&drop)));
        }
    };
    // Writes that have arrived meanwhile join a batch.
    let waiting = |first: Vec<Work<S>>| {
        first.into_iter().chain(queue.try_iter().flatten()).take_while(|_| !dir.is_cancelled())
    };
    let result = catching(|| {
        queue.iter().try_fold(applier, |applier, work| applier.run(waiting(work), dir, &mut done))
    });
    let result =
        result.map(drop).inspect_err(|failure| inbox.push_report(Input::Applier(Err(failure.clone()))));
    for thread in digest_threads.into_iter().chain(snapshot_thread) {
        let _ = thread.join();
    }
    result
}

fn start_cores(config: &Config) -> Result<Cores, raftring::StartError> {
    let mut settings = CoresConfig::unpinned(1);
    if config.shards > 0 {
        // All other members lead shards, and send their snapshots at the same time.
        settings.snapshots_max = MEMBERS_MAX;
        settings.snapshot_bytes_per_second_max = config.is_spread().then_some(config.move_bytes_per_second);
    }
    Cores::start(&settings)
}

/// Tells the members of a process apart.
fn address_of(progress: &Arc<Progress>) -> usize {
    Arc::as_ptr(progress).addr()
}
