//! A member with shards, from its start to its end, as its callers see it.

use std::num::NonZero;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::appliers::Appliers;
use super::main_thread::MainThread;
use super::runtime::Runtime;
use super::salvage::{end_of_save, refuse_mistyped, save_kept_state};
use super::states::open_storage;
pub(crate) use super::states::{OpenStates, States};
use crate::apply::progress::Progress;
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::pending::{ANSWERS_FOR, Reply};
use crate::shards::calls::application::ShardCalls;
use crate::shards::root_group::RootGroup;
use crate::shards::root_state::Root;
use crate::shards::router::Router;
use crate::shards::start::{Awaited, StartWait, keep_replicas_of_removed};
use crate::shards::storage::files::{self, ROOT, root_config};
use crate::shards::storage::set_aside::is_kept;
use crate::shards::worker::traffic::WorkerInput;
use crate::stderr::NOTICE;
use crate::system::directory::Directory;
use crate::system::host::spawn;
use crate::system::memory::Budget;
use crate::system::running::{OperatorRoutes, Running};
use crate::system::shared::{End, OwnedThread, log_failure};
use crate::system::start_control::StartControl;
use crate::wire::ids::MemberId;
use crate::{Config, Failure, Pending, Sharded, StartProgress};

/// There is one raft thread for this many CPUs. The other CPUs are needed for the state machines, the sockets and the callers.
const CPUS_PER_RAFT_THREAD: usize = 4;

/// The interval at which a start checks its replicas.
const POLL: Duration = Duration::from_millis(20);

/// The time between two log lines about the replicas that a start waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A handle of a member with shards. The handle that owns the main thread stops the member when it is dropped.
pub(crate) struct RunningShards<S: Sharded> {
    runtime: Arc<Runtime<S>>,
    /// This handle of the root group does not keep it running.
    pub(crate) root: Arc<Running<Root>>,
    pub(crate) calls: Arc<ShardCalls<S>>,
    end: Arc<Mutex<End>>,
    thread: Option<OwnedThread>,
}

impl<S: Sharded> RunningShards<S> {
    pub(crate) fn open(
        path: &Path,
        config: Config,
        raft_threads: Option<usize>,
        open_states: OpenStates<S>,
        control: &StartControl,
        routes: Arc<dyn OperatorRoutes<Root>>,
    ) -> Result<Self, Failure> {
        refuse_mistyped(path)?;
        let dir = Directory::lock(path)?.with_reads(&control.reads);
        dir.make_private(&config.logger);
        let volume_bytes = dir.volume_bytes()?;
        let config = files::fit_to_volume(config, volume_bytes);
        if is_kept(&dir)? {
            return Err(end_of_save(save_kept_state(&dir, &config, open_states, control)));
        }
        Budget::SHARDS.warn_if_over_limit(&config);
        let (opening, states) = open_storage(&dir, &config, open_states)?;
        control.check()?;

        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        let workers = raft_threads.unwrap_or(cpus / CPUS_PER_RAFT_THREAD).clamp(1, config.shards.into());
        let (runtime, signals) = Runtime::new(config.clone(), volume_bytes, workers);
        let root = Running::open(
            &dir.path().join(ROOT),
            root_config(&config),
            |_| Ok(runtime.router.root_state().with_history(Arc::clone(&runtime.history))),
            control,
            routes,
            Some(runtime.clone()),
        );
        let root = match root {
            Ok(root) => root,
            Err(failure) => return Err(opening.fail(failure, &dir, &config, dir.path())),
        };

        let root_handle = Arc::new(root.without_thread());
        let mut running = Self {
            calls: Arc::new(ShardCalls::new(Arc::clone(&runtime.router), root_handle.clone())),
            root: root_handle,
            runtime: Arc::clone(&runtime),
            end: Arc::default(),
            thread: None,
        };
        let transport = root.transport().clone();
        let releases = Arc::clone(root.releases());
        let appliers = Appliers::new(&runtime.router, transport, releases, states, opening.keys(), cpus);
        let restored_bytes = appliers.restored_bytes();
        let end = Arc::clone(&running.end);
        let address = running.calls.sender().address();
        let submitter = Arc::clone(running.calls.submitter());
        let own = MemberId(root.identity().id);
        let thread = spawn("raft-table", move || {
            ANSWERS_FOR.set(address);
            let main_thread = MainThread { dir: dir.clone(), runtime, root, submitter, appliers, signals };
            let result = catching(|| main_thread.run(opening.into_files()));
            let result = result.and_then(|()| Ok(dir.check_log()?));
            if matches!(result, Err(Failure::Removed)) {
                keep_replicas_of_removed(&dir, &config, own, dir.path());
            }
            dir.unlock();
            if !dir.is_cancelled() {
                log_failure(&config.logger, &result);
            }
            End::finish(&end, result);
        })?;
        running.thread = Some(OwnedThread::new(thread));
        running.wait_for_replicas(control, &restored_bytes)?;
        Ok(running)
    }

    fn wait_for_replicas(&self, control: &StartControl, restored_bytes: &AtomicU64) -> Result<(), Failure> {
        let own = MemberId(self.root.identity().id);
        let mut wait = StartWait::default();
        let mut next_line = self.runtime.elapsed() + LOG_INTERVAL;
        loop {
            control.check()?;
            if let Some(result) = lock(&self.end).result.clone() {
                return result;
            }
            let received: u64 =
                self.root.transport().receiving_snapshots().iter().map(|snapshot| snapshot.bytes).sum();
            match wait.poll(
                &self.runtime.router,
                || self.root.view(),
                own,
                received + restored_bytes.load(Relaxed),
                self.runtime.elapsed(),
            )? {
                Awaited::Nothing => return Ok(()),
                Awaited::Replicas(reason) => {
                    if self.runtime.elapsed() >= next_line {
                        next_line = self.runtime.elapsed() + LOG_INTERVAL;
                        let logger = &self.runtime.router.config().logger;
                        slog::info!(logger, #NOTICE, "the member is starting: {}", reason);
                    }
                    control.report(StartProgress::Joining(reason));
                }
                Awaited::NodeHealth => {}
            }
            thread::sleep(POLL);
        }
    }

    pub(crate) fn without_thread(&self) -> Self {
        Self {
            runtime: Arc::clone(&self.runtime),
            root: Arc::clone(&self.root),
            calls: Arc::clone(&self.calls),
            end: Arc::clone(&self.end),
            thread: None,
        }
    }

    pub(crate) fn router(&self) -> &Router<S> {
        &self.runtime.router
    }

    pub(crate) fn count(&self) -> u16 {
        self.runtime.router.registry().count()
    }

    pub(crate) fn is_spread(&self) -> bool {
        self.runtime.router.config().is_spread()
    }

    pub(crate) fn has_replica(&self, shard: u16) -> bool {
        !self.is_spread() || self.runtime.router.registry().replica(shard).votes()
    }

    /// The progress of the local replica, if that runs.
    pub(crate) fn running_replica(&self, shard: u16) -> Option<(u64, Arc<Progress>)> {
        self.runtime
            .router
            .registry()
            .replica(shard)
            .running()
            .map(|(id, view)| (id.0, Arc::clone(&view.progress)))
    }

    pub(crate) fn view(&self, shard: u16) -> View {
        self.calls.view(shard, self.runtime.elapsed())
    }

    pub(crate) fn announce_stop(&self) {
        if !self.root.is_stopping() {
            self.root.announce_stop();
            self.runtime.router.broadcast(|| WorkerInput::AnnounceStop);
        }
    }

    pub(crate) fn stop(&self) {
        self.calls.stop();
    }

    pub(crate) fn ended(&self) -> Pending<(), Failure> {
        lock(&self.end).wait().answered_by(self.calls.sender().address(), || Failure::WouldDeadlock)
    }
}

impl<S: Sharded> Drop for RunningShards<S> {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.stop();
            thread.join();
        }
    }
}

impl RootGroup for Running<Root> {
    fn begin_call(&self, bytes: usize) -> Option<Reply<()>> {
        self.begin_unawaited_call(bytes)
    }

    fn push(&self, input: Input<Root>) {
        Self::push(self, input);
    }

    fn view(&self) -> View {
        Self::view(self)
    }

    fn applied(&self) -> u64 {
        Self::applied(self)
    }

    fn app_version(&self) -> u32 {
        self.progress().app_version()
    }

    fn announce_stop(&self) {
        Self::announce_stop(self);
    }
}
