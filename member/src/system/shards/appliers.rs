//! Opens and runs the state machines of all shards on a pool of threads.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use raftring::{Group, GroupError, Transport};

use super::logger::ShardLoggers;
use super::pool::{Pool, PoolSize, Task};
use super::runtime::Mailbox;
use super::states::States;
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Saving;
use crate::apply::work::{Report, Work};
use crate::disk::reserve;
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::limits::ELECTION_TICKS;
use crate::shards::router::{Router, Signal};
use crate::shards::storage::names::STATE;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::storage::replica_keys::{PublishedKeys, write_key_file};
use crate::shards::worker::state_tasks::{WorkQueue, open_state};
use crate::shards::worker::traffic::{Resumed, ShardEvent};
use crate::system::directory::Directory;
use crate::system::room::application_bytes;
use crate::system::snapshots::Sinks;
use crate::{Failure, Sharded};

/// The pool adds up to this many threads for state machines that hang. If more hang, the other shards wait.
const HANGING_MAX: usize = 64;

const VIEW_THREADS: PoolSize = PoolSize { usual: 2, most: 16, patience_ticks: 2 * ELECTION_TICKS };

pub(super) struct Appliers<S: Sharded> {
    router: Arc<Router<S>>,
    transport: Transport,
    states: States<S>,
    keys: PublishedKeys,
    loggers: ShardLoggers,
    /// The state machine of each shard, from before its node starts until its replica is closed.
    open_states: Vec<Mutex<Option<Arc<OpenState<S>>>>>,
    state_pool: Arc<Pool>,
    /// These threads save frozen views, and sweep a shared database.
    view_pool: Arc<Pool>,
    /// The member stops, so no further state machine is opened.
    is_closed: AtomicBool,
    /// True if the last sweep has failed, so that only the first failure is logged.
    has_sweep_failed: AtomicBool,
}

/// The tasks of a shard share this, and the last task drops the state machine.
struct OpenState<S: Sharded> {
    shard: u16,
    dir: Directory,
    group: Group,
    saving: Arc<Saving>,
    queue: Mutex<WorkQueue<S>>,
    /// If the table has dropped the replica, this router is told when the state machine is gone.
    notify_on_drop: OnceLock<Arc<Router<S>>>,
}

impl<S: Sharded> Drop for OpenState<S> {
    fn drop(&mut self) {
        let queue = lock(&self.queue).end();
        // The `Drop` of the application's state may panic.
        let _ = catching(|| {
            drop(queue);
            Ok(())
        });
        if let Some(router) = self.notify_on_drop.get() {
            router.signal(Signal::Closed(self.shard));
        }
    }
}

impl<S: Sharded> Appliers<S> {
    pub(super) fn new(
        router: &Arc<Router<S>>,
        transport: Transport,
        states: States<S>,
        keys: PublishedKeys,
        cpus: usize,
    ) -> Arc<Self> {
        let state_threads = PoolSize { usual: cpus, most: cpus + HANGING_MAX, patience_ticks: 1 };
        Arc::new(Self {
            router: Arc::clone(router),
            transport,
            states,
            keys,
            loggers: ShardLoggers::new(router.config().logger.clone()),
            open_states: (0..router.registry().count()).map(|_| Mutex::default()).collect(),
            state_pool: Pool::new("raft-state", state_threads),
            view_pool: Pool::new("raft-snapshot", VIEW_THREADS),
            is_closed: false.into(),
            has_sweep_failed: false.into(),
        })
    }

    /// The transport's group for the open replica of a shard.
    pub(super) fn group(&self, shard: u16) -> Option<Group> {
        self.state_of(shard).as_ref().map(|state| state.group.clone())
    }

    fn state_of(&self, shard: u16) -> MutexGuard<'_, Option<Arc<OpenState<S>>>> {
        lock(&self.open_states[usize::from(shard)])
    }

    /// The state machine finishes its work, and is dropped on the pool. A [`Signal::Closed`] follows.
    pub(super) fn close(&self, shard: u16) {
        let Some(state) = self.state_of(shard).take() else {
            return self.router.signal(Signal::Closed(shard));
        };
        state.saving.cancel();
        state.group.close();
        let _ = state.notify_on_drop.set(Arc::clone(&self.router));
        self.state_pool.run([Box::new(move || drop(state)) as Task]);
    }

    /// Begins to delete the rows of former replicas from a shared database.
    pub(super) fn sweep(self: &Arc<Self>) {
        let Some(database) = self.states.database().cloned() else { return };
        let this = Arc::clone(self);
        let sweep = move || {
            let logger = &this.router.config().logger;
            let result =
                catching(|| Ok(database.sweep(this.keys.get(), logger, || this.is_closed.load(SeqCst))?));
            let had_failed = this.has_sweep_failed.swap(result.is_err(), SeqCst);
            if let Err(failure) = result
                && !had_failed
            {
                slog::warn!(
                    logger,
                    "the rows of former replicas cannot be deleted from the database, and keep their space: {}",
                    failure.reason()
                );
            }
        };
        self.view_pool.run([Box::new(sweep) as Task]);
    }

    /// Opens state machines on the pool. Each replica then starts at its worker, or fails there.
    pub(super) fn open(self: &Arc<Self>, replicas: Vec<UnopenedReplica<Directory>>) {
        let task = |replica: UnopenedReplica<Directory>| {
            let this = Arc::clone(self);
            let shard = replica.shard;
            Box::new(move || match catching(|| this.resume(replica)) {
                Ok(None) => {}
                Ok(Some(resumed)) => this.router.push(shard, ShardEvent::Start(resumed)),
                Err(failure) => this.router.push(shard, ShardEvent::Failed(failure)),
            }) as Task
        };
        self.state_pool.run(replicas.into_iter().map(task));
    }

    /// Returns `None` if the member has stopped meanwhile.
    fn resume(&self, replica: UnopenedReplica<Directory>) -> Result<Option<Box<Resumed>>, Failure> {
        if self.is_closed.load(SeqCst) {
            return Ok(None);
        }
        let shard = replica.shard;
        let id = replica.replica();
        let dir = replica.dir.clone();
        let logger = self.loggers.of(shard);
        let app_version = self.router.config().app_version;
        let key = self.keys.get().of(shard, id);
        let (resumed, queue) =
            open_state(replica, |dir| self.states.open(shard, key, dir), app_version, logger.clone())?;
        if self.states.database().is_some() {
            write_key_file(&dir, key).map_err(|error| Failure::Open(Arc::new(error)))?;
        }

        let reserve = reserve(self.router.config().log_bytes, self.router.registry().volume_bytes());
        let no_room = move |text: &str| slog::warn!(logger, "{}: make room on the disk", text);
        let mailbox =
            Mailbox { router: Arc::clone(&self.router), shard, sinks: Sinks::new(&dir, reserve, no_room)? };
        // Group 0 of the transport is the root group.
        let group = match self.transport.open_group(u64::from(shard) + 1, id.to_node(), Arc::new(mailbox)) {
            Ok(group) => group,
            Err(GroupError::Stopped) => return Ok(None),
            Err(error) => return Err(Failure::Start(error.to_string())),
        };
        let saving = Arc::clone(&resumed.progress.saving);
        let state = OpenState {
            shard,
            dir,
            group,
            saving,
            queue: Mutex::new(queue),
            notify_on_drop: OnceLock::new(),
        };
        let former = self.state_of(shard).replace(Arc::new(state));
        assert!(former.is_none(), "shard {shard} has two open state machines");
        Ok(Some(resumed))
    }

    pub(super) fn submit(self: &Arc<Self>, all_work: impl Iterator<Item = (u16, Vec<Work<S>>)>) {
        let mut tasks = Vec::new();
        for (shard, work) in all_work {
            if let Some(state) = &*self.state_of(shard)
                && let Some(applier) = lock(&state.queue).push(work)
            {
                tasks.push(self.task(state, applier));
            }
        }
        if !tasks.is_empty() {
            self.state_pool.run(tasks);
        }
    }

    fn task(self: &Arc<Self>, state: &Arc<OpenState<S>>, applier: Box<Applier<S>>) -> Task {
        let this = Arc::clone(self);
        let state = Arc::clone(state);
        Box::new(move || this.apply(&state, applier))
    }

    /// One task of a state machine: it does the work that is waiting.
    fn apply(self: &Arc<Self>, state: &Arc<OpenState<S>>, mut applier: Box<Applier<S>>) {
        let shard = state.shard;
        let began = Instant::now();
        let work = lock(&state.queue).take_work().into_iter().take_while(|_| !state.dir.is_cancelled());
        let done = |outcome| match outcome {
            Outcome::Report(report) => self.report(shard, Ok(report), began),
            Outcome::View(view) => {
                let this = Arc::clone(self);
                let state = Arc::clone(state);
                let save = move || this.report(shard, catching(|| view.save(&state.dir)), began);
                self.view_pool.run([Box::new(save) as Task]);
            }
        };
        let applied = catching(|| {
            *applier = applier.run(work, &state.dir, done)?;
            Ok(applier)
        });
        match applied {
            Ok(applier) => {
                let again = lock(&state.queue).finish_task(applier);
                if let Some(applier) = again {
                    self.state_pool.run([self.task(state, applier)]);
                }
            }
            Err(failure) => {
                // The worker learns of the failure before the callers of the unapplied work do.
                let unapplied = lock(&state.queue).end();
                self.router.push(shard, ShardEvent::Failed(failure));
                drop(unapplied);
            }
        }
    }

    fn report(&self, shard: u16, report: Result<Report, Failure>, began: Instant) {
        let metrics = &self.transport.metrics().member;
        match &report {
            Ok(Report::Checkpoint(checkpoint)) => {
                if let Some(bytes) = checkpoint.file_bytes {
                    metrics.observe_snapshot(began.elapsed(), bytes);
                }
            }
            Ok(Report::SnapshotFailed(_)) => metrics.count_snapshot_failure(),
            _ => {}
        }
        self.router.push(shard, ShardEvent::Input(Input::Applier(report)));
    }

    /// Returns a job that measures the files of each state machine. It waits for the disk, so it needs its own thread.
    pub(super) fn measure_states(&self) -> impl FnOnce() + Send + use<S> {
        let registry = Arc::clone(self.router.registry());
        let path_of = |shard| Some((shard, self.state_of(shard).as_ref()?.dir.path().join(STATE)));
        let paths = Vec::from_iter((0..registry.count()).filter_map(path_of));
        let database = self.states.database().map(|database| database.path());
        move || {
            // Keys are hashed to their shards, so the replicas have about equal shares of a shared database.
            let share = database.map_or(0, |path| application_bytes(&path) / paths.len().max(1) as u64);
            for (shard, path) in paths {
                registry.publish_file_bytes(shard, application_bytes(&path) + share);
            }
        }
    }

    pub(super) fn tick(&self) {
        self.state_pool.tick();
        self.view_pool.tick();
    }

    /// Cancels the snapshots, waits for the rest of the work, and drops the state machines.
    pub(super) fn finish(&self, tick: Duration) {
        self.is_closed.store(true, SeqCst);
        for state in &self.open_states {
            if let Some(state) = &*lock(state) {
                state.saving.cancel();
            }
        }
        for pool in [&self.state_pool, &self.view_pool] {
            while !pool.finish(tick) {
                pool.tick();
            }
        }
        for state in self.open_states.iter().filter_map(|state| lock(state).take()) {
            state.group.close();
        }
    }
}
