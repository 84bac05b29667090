//! Opens and runs the state machines of all shards on a pool of threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use raftring::{Group, GroupError, Transport};

use super::bulk_work::BulkWork;
use super::logger::ShardLoggers;
use super::pool::{Pool, PoolSize, Task};
use super::runtime::Mailbox;
use super::states::States;
use super::sweeper::Sweeper;
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Saving;
use crate::apply::work::{Report, Work};
use crate::disk::reserve;
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::shards::router::{Router, Signal};
use crate::shards::storage::names::STATE;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::storage::replica_keys::{PublishedKeys, write_key_file};
use crate::shards::storage::set_aside;
use crate::shards::worker::admission::JobKind;
use crate::shards::worker::state_tasks::{WorkQueue, open_state};
use crate::shards::worker::traffic::{Resumed, ShardEvent};
use crate::system::directory::{ByteMeter, Directory};
use crate::system::release_guard::PeerReleases;
use crate::system::room::application_bytes;
use crate::system::snapshots::Sinks;
use crate::{Failure, ReplicaKey, Sharded};

/// The pool adds up to this many threads for state machines that hang. If more hang, the other shards wait.
const HANGING_MAX: usize = 64;

pub(super) struct Appliers<S: Sharded> {
    router: Arc<Router<S>>,
    transport: Transport,
    releases: Arc<PeerReleases>,
    states: States<S>,
    keys: PublishedKeys,
    loggers: ShardLoggers,
    /// The state machine of each shard, from before its node starts until its replica is closed.
    open_states: Vec<Mutex<Option<Arc<OpenState<S>>>>>,
    state_pool: Arc<Pool>,
    bulk_work: Arc<BulkWork>,
    /// The bytes of snapshots that were read to open states.
    restored_bytes: Arc<AtomicU64>,
    sweeper: Option<Arc<Sweeper<S>>>,
    /// The member stops, so no further state machine is opened.
    is_closed: AtomicBool,
}

/// The tasks of a shard share this, and the last task drops the state machine.
struct OpenState<S: Sharded> {
    shard: u16,
    key: ReplicaKey,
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
        releases: Arc<PeerReleases>,
        states: States<S>,
        keys: PublishedKeys,
        cpus: usize,
    ) -> Arc<Self> {
        let state_threads = PoolSize { usual: cpus, most: cpus + HANGING_MAX };
        let sweeper = states.database().map(|database| Sweeper::new(database, router, keys.clone()));
        Arc::new(Self {
            router: Arc::clone(router),
            transport,
            releases,
            states,
            keys,
            loggers: ShardLoggers::new(router.config().logger.clone()),
            open_states: (0..router.registry().count()).map(|_| Mutex::default()).collect(),
            state_pool: Pool::new("raft-state", state_threads),
            bulk_work: BulkWork::new(cpus),
            restored_bytes: Arc::default(),
            sweeper,
            is_closed: false.into(),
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

    pub(super) fn sweep(&self, data: &Directory) {
        if self.sweeper.is_none() && !self.router.registry().kept().unsaved.is_empty() {
            let data = data.clone();
            // The next sweep tries again after an error.
            self.state_pool.run([Box::new(move || drop(set_aside::forget_missing(&data))) as Task]);
        }
        if let Some(sweeper) = &self.sweeper {
            let shards = 0..self.router.registry().count();
            sweeper
                .begin_round(shards.filter_map(|shard| Some(self.state_of(shard).as_ref()?.key)).collect());
        }
    }

    pub(super) fn restored_bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.restored_bytes)
    }

    /// Opens state machines on other threads. Each replica then starts at its worker, or fails there.
    pub(super) fn open(self: &Arc<Self>, replicas: Vec<UnopenedReplica<Directory>>) {
        for mut replica in replicas {
            let this = Arc::clone(self);
            if !replica.has_snapshot() {
                self.state_pool.run([Box::new(move || this.start(replica)) as Task]);
                continue;
            }
            let restored_bytes = self.restored_bytes();
            let restore = move |meter: ByteMeter| {
                replica.dir = replica.dir.metered(Arc::new(move |bytes| {
                    restored_bytes.fetch_add(bytes, SeqCst);
                    meter(bytes);
                }));
                this.start(replica);
            };
            self.bulk_work.run(JobKind::Restore, Box::new(restore));
        }
    }

    fn start(&self, replica: UnopenedReplica<Directory>) {
        let shard = replica.shard;
        match catching(|| self.resume(replica)) {
            Ok(None) => {}
            Ok(Some(resumed)) => self.router.push(shard, ShardEvent::Start(resumed)),
            Err(failure) => self.router.push(shard, ShardEvent::Failed(failure)),
        }
    }

    /// Returns `None` if the member has stopped meanwhile.
    fn resume(&self, replica: UnopenedReplica<Directory>) -> Result<Option<Box<Resumed>>, Failure> {
        if self.is_closed.load(SeqCst) {
            return Ok(None);
        }
        let shard = replica.shard;
        let id = replica.replica();
        let dir = replica.dir.unmetered();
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
        let mailbox = Mailbox {
            router: Arc::clone(&self.router),
            shard,
            sinks: Sinks::new(&dir, reserve, no_room)?,
            releases: Arc::clone(&self.releases),
        };
        // Group 0 of the transport is the root group.
        let group = match self.transport.open_group(u64::from(shard) + 1, id.to_node(), Arc::new(mailbox)) {
            Ok(group) => group,
            Err(GroupError::Stopped) => return Ok(None),
            Err(error) => return Err(Failure::Start(error.to_string())),
        };
        let saving = Arc::clone(&resumed.progress.saving);
        let state = OpenState {
            shard,
            key,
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
        Box::new(move || this.apply_or_queue(state, applier))
    }

    /// One task of a state machine: it does the work that is waiting, unless that must wait for a place among the bulk work.
    fn apply_or_queue(self: Arc<Self>, state: Arc<OpenState<S>>, applier: Box<Applier<S>>) {
        let mut queue = lock(&state.queue);
        let has_restore = queue.has_restore();
        let work = queue.take_work();
        drop(queue);
        if has_restore {
            let bulk_work = Arc::clone(&self.bulk_work);
            let restore = move |meter| self.apply(&state, applier, work, &state.dir.metered(meter));
            bulk_work.run(JobKind::Restore, Box::new(restore));
        } else {
            self.apply(&state, applier, work, &state.dir);
        }
    }

    fn apply(
        self: &Arc<Self>,
        state: &Arc<OpenState<S>>,
        mut applier: Box<Applier<S>>,
        work: Vec<Work<S>>,
        dir: &Directory,
    ) {
        let shard = state.shard;
        let began = Instant::now();
        let work = work.into_iter().take_while(|_| !dir.is_cancelled());
        // A job keeps its state open, because a view may read the state's rows or files.
        let done = |outcome| match outcome {
            Outcome::Report(report) => self.report(shard, Ok(report), began),
            Outcome::View(view) => {
                let this = Arc::clone(self);
                let state = Arc::clone(state);
                let save =
                    move |meter| this.report(shard, catching(|| view.save(&state.dir.metered(meter))), began);
                self.bulk_work.run(JobKind::View, Box::new(save));
            }
            Outcome::Digest(job) => {
                let state = Arc::clone(state);
                let hash = move |meter: ByteMeter| {
                    job.run(&*meter);
                    drop(state);
                };
                self.bulk_work.run(JobKind::View, Box::new(hash));
            }
        };
        let applied = catching(|| {
            *applier = applier.run(work, dir, done)?;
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
        let metrics = self.router.registry().metrics();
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
        let describe = |shard| {
            let state = self.state_of(shard);
            let state = state.as_ref()?;
            let row_bytes = self.sweeper.as_ref().map_or(Some(0), |sweeper| sweeper.size_of(state.key));
            Some((shard, state.dir.path().join(STATE), row_bytes))
        };
        let states = Vec::from_iter((0..registry.count()).filter_map(describe));
        let lacks_size = states.iter().any(|(.., row_bytes)| row_bytes.is_none());
        let database = self.states.database().filter(|_| lacks_size).map(|database| database.path());
        move || {
            let equal_share = database.map_or(0, |path| application_bytes(&path) / states.len() as u64);
            for (shard, path, row_bytes) in states {
                let bytes = application_bytes(&path).saturating_add(row_bytes.unwrap_or(equal_share));
                registry.publish_file_bytes(shard, bytes);
            }
        }
    }

    /// Starts the threads without which no replica could be opened.
    pub(super) fn start_threads(&self) -> Result<(), Failure> {
        self.state_pool.start()?;
        self.bulk_work.start()
    }

    pub(super) fn tick(&self) {
        for refusal in [self.state_pool.tick(), self.bulk_work.tick()].into_iter().flatten() {
            slog::warn!(
                self.router.config().logger,
                "state machines or snapshots wait for a thread: {}",
                refusal
            );
        }
    }

    /// Cancels the snapshots, waits for the rest of the work, and drops the state machines.
    pub(super) fn finish(&self, tick: Duration) {
        self.is_closed.store(true, SeqCst);
        for state in &self.open_states {
            if let Some(state) = &*lock(state) {
                state.saving.cancel();
            }
        }
        if let Some(sweeper) = &self.sweeper {
            sweeper.finish(tick);
        }
        // A restore passes later work to the pool, and the pool passes restores and views on.
        loop {
            self.bulk_work.finish(tick);
            self.state_pool.finish_all(tick);
            if self.bulk_work.is_idle() && self.state_pool.is_idle() {
                break;
            }
        }
        for state in self.open_states.iter().filter_map(|state| lock(state).take()) {
            state.group.close();
        }
    }
}
