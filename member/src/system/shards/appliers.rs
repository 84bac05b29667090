//! Opens and runs the state machines of all shards on a pool. A shard has one task at a time, so its work stays in order.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};
use std::{io, mem};

use raftring::{Group, GroupError, Transport};

use super::logger::ShardLoggers;
use super::pool::{Pool, PoolSize, Task};
use super::router::{Mailbox, Router, Signal};
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Saving;
use crate::apply::work::{Report, Work};
use crate::disk::{Dir as _, reserve};
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::limits::ELECTION_TICKS;
use crate::shards::names::STATE;
use crate::shards::own_log::UnopenedReplica;
use crate::shards::traffic::{Resumed, ShardEvent};
use crate::system::directory::Directory;
use crate::system::room::application_bytes;
use crate::system::snapshots::Sinks;
use crate::{Failure, Sharded};

/// So many state machines may hang at once, beyond the usual threads, before the other shards wait.
const HANGING_MAX: usize = 64;

const VIEW_THREADS: PoolSize = PoolSize { usual: 2, most: 16, patience_ticks: 2 * ELECTION_TICKS };

pub(crate) type NewState<S> = Box<dyn Fn(u16, &Path) -> io::Result<S> + Send + Sync>;

pub(super) struct Appliers<S: Sharded> {
    pub(super) router: Arc<Router<S>>,
    pub(super) transport: Transport,
    new_state: NewState<S>,
    loggers: ShardLoggers,
    /// For each shard, from before its node starts until it is closed.
    slots: Vec<Mutex<Option<Arc<OpenState<S>>>>>,
    states: Arc<Pool>,
    views: Arc<Pool>,
    /// The member stops, so no further state machine is opened.
    is_closed: AtomicBool,
}

/// Its tasks share it, and the last one drops the state.
struct OpenState<S: Sharded> {
    shard: u16,
    dir: Directory,
    group: Group,
    saving: Arc<Saving>,
    queue: Mutex<WorkQueue<S>>,
    /// Set if the table has dropped the replica, whose directory is then deleted.
    closed_at: OnceLock<Arc<Router<S>>>,
}

impl<S: Sharded> Drop for OpenState<S> {
    fn drop(&mut self) {
        let applier = lock(&self.queue).applier.take();
        let _ = catching(|| {
            drop(applier);
            Ok(())
        });
        self.closed_at.get().into_iter().for_each(|router| router.signal(Signal::Closed(self.shard)));
    }
}

struct WorkQueue<S: Sharded> {
    /// `None` while a task has it, and after its failure.
    applier: Option<Box<Applier<S>>>,
    work: Vec<Vec<Work<S>>>,
    has_failed: bool,
}

impl<S: Sharded> Appliers<S> {
    pub(super) fn new(
        router: &Arc<Router<S>>,
        transport: Transport,
        new_state: NewState<S>,
        cpus: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            router: Arc::clone(router),
            transport,
            new_state,
            loggers: ShardLoggers::new(router.config.logger.clone()),
            slots: (0..router.registry.count()).map(|_| Mutex::default()).collect(),
            states: Pool::new(
                "raft-state",
                PoolSize { usual: cpus, most: cpus + HANGING_MAX, patience_ticks: 1 },
            ),
            views: Pool::new("raft-snapshot", VIEW_THREADS),
            is_closed: false.into(),
        })
    }

    pub(super) fn group(&self, shard: u16) -> Option<Group> {
        self.slot(shard).as_ref().map(|opened| opened.group.clone())
    }

    fn slot(&self, shard: u16) -> MutexGuard<'_, Option<Arc<OpenState<S>>>> {
        lock(&self.slots[usize::from(shard)])
    }

    /// The state machine finishes its work, and is dropped on the pool. A [`Signal::Closed`] follows.
    pub(super) fn close(&self, shard: u16) {
        let Some(opened) = self.slot(shard).take() else { return self.router.signal(Signal::Closed(shard)) };
        opened.saving.cancel();
        opened.group.close();
        let _ = opened.closed_at.set(Arc::clone(&self.router));
        self.states.run([Box::new(move || drop(opened)) as Task]);
    }

    /// Each replica then starts at its raft thread, or fails there.
    pub(super) fn open(self: &Arc<Self>, replicas: Vec<UnopenedReplica<Directory>>) {
        self.states.run(replicas.into_iter().map(|replica| {
            let (this, shard) = (Arc::clone(self), replica.shard);
            Box::new(move || {
                match catching(|| if this.is_closed.load(SeqCst) { Ok(None) } else { this.resume(replica) }) {
                    Ok(None) => {}
                    Ok(Some(resumed)) => this.router.push(shard, ShardEvent::Start(resumed)),
                    Err(failure) => this.router.push(shard, ShardEvent::Failed(failure)),
                }
            }) as Task
        }));
    }

    /// Returns `None` if the root group has ended meanwhile. That has the cause.
    fn resume(&self, replica: UnopenedReplica<Directory>) -> Result<Option<Box<Resumed>>, Failure> {
        let (shard, id, dir, logger) =
            (replica.shard, replica.replica(), replica.dir.clone(), self.loggers.of(replica.shard));
        if !dir.has(STATE)? {
            dir.create_child(STATE)?;
            dir.sync()?;
        }
        let named = |error: io::Error| io::Error::new(error.kind(), format!("shard {shard}: {error}"));
        let state = (self.new_state)(shard, dir.child(STATE).path())
            .map_err(|error| Failure::Open(Arc::new(named(error))))?;
        let (log, applier) = replica.resume(state, logger.clone())?;

        let (router, warned) = (Arc::clone(&self.router), logger.clone());
        let no_room = move |text: &str| slog::warn!(warned, "{}: make room on the disk", text);
        let sinks =
            Sinks::new(&dir, reserve(router.config.log_bytes, router.registry.volume_bytes()), no_room)?;
        let group =
            self.transport.open_group(u64::from(shard) + 1, id, Arc::new(Mailbox { router, shard, sinks }));
        let group = match group {
            Err(GroupError::Stopped) => return Ok(None),
            group => group.map_err(|error| Failure::Start(error.to_string()))?,
        };
        let progress = Arc::clone(&applier.progress);
        let queue =
            Mutex::new(WorkQueue { applier: Some(Box::new(applier)), work: Vec::new(), has_failed: false });
        let saving = Arc::clone(&progress.saving);
        *self.slot(shard) =
            Some(Arc::new(OpenState { shard, dir, group, saving, queue, closed_at: OnceLock::new() }));
        Ok(Some(Box::new(Resumed { log, progress, logger })))
    }

    pub(super) fn submit(self: &Arc<Self>, all: &mut Vec<(u16, Vec<Work<S>>)>) {
        let mut tasks = Vec::new();
        for (shard, work) in all.drain(..) {
            let Some(opened) = &*self.slot(shard) else { continue };
            let mut queue = lock(&opened.queue);
            if !queue.has_failed {
                queue.work.push(work);
                tasks.extend(queue.applier.take().map(|applier| self.task(opened, applier)));
            }
        }
        if !tasks.is_empty() {
            self.states.run(tasks);
        }
    }

    fn task(self: &Arc<Self>, opened: &Arc<OpenState<S>>, applier: Box<Applier<S>>) -> Task {
        let (this, opened) = (Arc::clone(self), Arc::clone(opened));
        Box::new(move || this.apply(&opened, applier))
    }

    /// Does the work that is waiting. Later work goes to the end of the pool's queue, so that a busy shard starves no other.
    fn apply(self: &Arc<Self>, opened: &Arc<OpenState<S>>, mut applier: Box<Applier<S>>) {
        let (shard, dir, began) = (opened.shard, &opened.dir, Instant::now());
        let work = mem::take(&mut lock(&opened.queue).work)
            .into_iter()
            .flatten()
            .take_while(|_| !dir.is_cancelled());
        let done = |outcome| match outcome {
            Outcome::Report(report) => self.report(shard, Ok(report), began),
            Outcome::View(view) => {
                let (this, opened) = (Arc::clone(self), Arc::clone(opened));
                let save = move || this.report(shard, catching(|| view.save(&opened.dir)), began);
                self.views.run([Box::new(save) as Task]);
            }
        };
        let applied = catching(|| {
            *applier = applier.run(work, dir, done)?;
            Ok(applier)
        });
        let mut queue = lock(&opened.queue);
        match applied {
            Ok(applier) if queue.work.is_empty() => queue.applier = Some(applier),
            Ok(applier) => {
                drop(queue);
                self.states.run([self.task(opened, applier)]);
            }
            Err(failure) => {
                queue.has_failed = true;
                let unapplied = mem::take(&mut queue.work);
                drop(queue);
                self.router.push(shard, ShardEvent::Failed(failure));
                drop(unapplied);
            }
        }
    }

    fn report(&self, shard: u16, report: Result<Report, Failure>, began: Instant) {
        let metrics = &self.transport.metrics().member;
        match &report {
            Ok(Report::Checkpoint(done)) => {
                done.file_bytes.into_iter().for_each(|it| metrics.observe_snapshot(began.elapsed(), it))
            }
            Ok(Report::SnapshotFailed(_)) => metrics.count_snapshot_failure(),
            _ => {}
        }
        self.router.push(shard, ShardEvent::Input(Input::Applier(report)));
    }

    /// Returns the work of posting the size of each state's files, which waits for the disk.
    pub(super) fn measure_states(&self) -> impl FnOnce() + Send + use<S> {
        let path_of = |shard| Some((shard, self.slot(shard).as_ref()?.dir.path().join(STATE)));
        let paths = Vec::from_iter((0..self.router.registry.count()).filter_map(path_of));
        let registry = Arc::clone(&self.router.registry);
        move || {
            for (shard, path) in paths {
                let bytes = application_bytes(&path);
                registry.publish_file_bytes(shard, bytes);
            }
        }
    }

    pub(super) fn tick(&self) {
        self.states.tick();
        self.views.tick();
    }

    /// Cancels the snapshots, waits for the rest of the work, and drops the states.
    pub(super) fn finish(&self, tick: Duration) {
        self.is_closed.store(true, SeqCst);
        self.slots.iter().for_each(|slot| lock(slot).iter().for_each(|opened| opened.saving.cancel()));
        for pool in [&self.states, &self.views] {
            while !pool.finish(tick) {
                pool.tick();
            }
        }
        self.slots.iter().filter_map(|slot| lock(slot).take()).for_each(|opened| opened.group.close());
    }
}
