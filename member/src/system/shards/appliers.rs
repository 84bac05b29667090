//! Opens and runs the state machines of all shards on a pool. A shard has one task at a time, so its work stays in order.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{io, mem};

use raftring::{Group, GroupError, Transport};

use super::hub::{Hub, Mailbox};
use super::logger::ShardLoggers;
use super::pool::{Pool, PoolSize, Task};
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Saving;
use crate::apply::work::{Report, Work};
use crate::disk::{Dir as _, reserve};
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::limits::ELECTION_TICKS;
use crate::shards::own_log::Dormant;
use crate::shards::worker::{Resumed, ShardEvent};
use crate::system::directory::Directory;
use crate::system::snapshots::Sinks;
use crate::{Failure, StateMachine};

/// The directory of a state machine, in that of its replica.
const STATE: &str = "state";

/// So many state machines may hang at once, beyond the usual threads, before the other shards wait.
const HANGING_MAX: usize = 64;

const VIEW_THREADS: PoolSize = PoolSize { usual: 2, most: 16, patience_ticks: 2 * ELECTION_TICKS };

pub(crate) type NewState<S> = Box<dyn Fn(u16, &Path) -> io::Result<S> + Send + Sync>;

pub(super) struct Appliers<S: StateMachine> {
    pub(super) hub: Arc<Hub<S>>,
    pub(super) transport: Transport,
    new_state: NewState<S>,
    loggers: ShardLoggers,
    slots: Vec<StateSlot<S>>,
    states: Arc<Pool>,
    views: Arc<Pool>,
    /// The member stops, so no further state machine is opened.
    is_closed: AtomicBool,
}

struct StateSlot<S: StateMachine> {
    /// Set before its node starts.
    opened: OnceLock<(Directory, Group, Arc<Saving>)>,
    queue: Mutex<WorkQueue<S>>,
}

struct WorkQueue<S: StateMachine> {
    /// `None` while a task has it, and after its failure.
    applier: Option<Box<Applier<S>>>,
    work: Vec<Vec<Work<S>>>,
    has_failed: bool,
}

impl<S: StateMachine> Appliers<S> {
    pub(super) fn new(
        hub: &Arc<Hub<S>>,
        transport: Transport,
        new_state: NewState<S>,
        cpus: usize,
    ) -> Arc<Self> {
        let queue = || Mutex::new(WorkQueue { applier: None, work: Vec::new(), has_failed: false });
        Arc::new(Self {
            hub: Arc::clone(hub),
            transport,
            new_state,
            loggers: ShardLoggers::new(hub.config.logger.clone()),
            slots: (0..hub.board.count())
                .map(|_| StateSlot { opened: OnceLock::new(), queue: queue() })
                .collect(),
            states: Pool::new(
                "raft-state",
                PoolSize { usual: cpus, most: cpus + HANGING_MAX, patience_ticks: 1 },
            ),
            views: Pool::new("raft-snapshot", VIEW_THREADS),
            is_closed: false.into(),
        })
    }

    /// For a shard whose node has started.
    pub(super) fn group(&self, shard: u16) -> &Group {
        &self.opened(shard).1
    }

    fn opened(&self, shard: u16) -> &(Directory, Group, Arc<Saving>) {
        self.slots[usize::from(shard)].opened.get().expect("it is set before the node starts")
    }

    fn queue(&self, shard: u16) -> std::sync::MutexGuard<'_, WorkQueue<S>> {
        lock(&self.slots[usize::from(shard)].queue)
    }

    /// Each replica then starts at its raft thread, or fails there.
    pub(super) fn open(self: &Arc<Self>, replicas: Vec<Dormant<Directory>>) {
        self.states.run(replicas.into_iter().map(|replica| {
            let (this, shard) = (Arc::clone(self), replica.shard);
            Box::new(move || {
                match catching(|| if this.is_closed.load(SeqCst) { Ok(None) } else { this.resume(replica) }) {
                    Ok(None) => {}
                    Ok(Some(resumed)) => this.hub.push(shard, ShardEvent::Start(resumed)),
                    Err(failure) => this.hub.push(shard, ShardEvent::Failed(failure)),
                }
            }) as Task
        }));
    }

    /// Returns `None` if the root group has ended meanwhile. That has the cause.
    fn resume(&self, replica: Dormant<Directory>) -> Result<Option<Box<Resumed>>, Failure> {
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

        let (hub, warned) = (Arc::clone(&self.hub), logger.clone());
        let no_room = move |text: &str| slog::warn!(warned, "{}: make room on the disk", text);
        let sinks = Sinks::new(&dir, reserve(hub.config.log_bytes, hub.board.volume_bytes), no_room)?;
        let group =
            self.transport.open_group(u64::from(shard) + 1, id, Arc::new(Mailbox { hub, shard, sinks }));
        let group = match group {
            Err(GroupError::Stopped) => return Ok(None),
            group => group.map_err(|error| Failure::Start(error.to_string()))?,
        };
        let progress = Arc::clone(&applier.progress);
        let _ = self.slots[usize::from(shard)].opened.set((dir, group, Arc::clone(&progress.saving)));
        self.queue(shard).applier = Some(Box::new(applier));
        Ok(Some(Box::new(Resumed { log, progress, logger })))
    }

    pub(super) fn submit(self: &Arc<Self>, all: &mut Vec<(u16, Vec<Work<S>>)>) {
        let mut tasks = Vec::new();
        for (shard, work) in all.drain(..) {
            let mut queue = self.queue(shard);
            if !queue.has_failed {
                queue.work.push(work);
                tasks.extend(queue.applier.take().map(|applier| self.task(shard, applier)));
            }
        }
        if !tasks.is_empty() {
            self.states.run(tasks);
        }
    }

    fn task(self: &Arc<Self>, shard: u16, applier: Box<Applier<S>>) -> Task {
        let this = Arc::clone(self);
        Box::new(move || this.apply(shard, applier))
    }

    /// Does the work that is waiting. Later work goes to the end of the pool's queue, so that a busy shard starves no other.
    fn apply(self: &Arc<Self>, shard: u16, mut applier: Box<Applier<S>>) {
        let (dir, began) = (&self.opened(shard).0, Instant::now());
        let work =
            mem::take(&mut self.queue(shard).work).into_iter().flatten().take_while(|_| !dir.is_cancelled());
        let done = |outcome| match outcome {
            Outcome::Report(report) => self.report(shard, Ok(report), began),
            Outcome::View(view) => {
                let this = Arc::clone(self);
                let save = move || this.report(shard, catching(|| view.save(&this.opened(shard).0)), began);
                self.views.run([Box::new(save) as Task]);
            }
        };
        let applied = catching(|| {
            *applier = applier.run(work, dir, done)?;
            Ok(applier)
        });
        let mut queue = self.queue(shard);
        match applied {
            Ok(applier) if queue.work.is_empty() => queue.applier = Some(applier),
            Ok(applier) => {
                drop(queue);
                self.states.run([self.task(shard, applier)]);
            }
            Err(failure) => {
                queue.has_failed = true;
                let unapplied = mem::take(&mut queue.work);
                drop(queue);
                self.hub.push(shard, ShardEvent::Failed(failure));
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
        self.hub.push(shard, ShardEvent::Input(Input::Applier(report)));
    }

    pub(super) fn tick(&self) {
        self.states.tick();
        self.views.tick();
    }

    /// Cancels the snapshots, waits for the rest of the work, and drops the states.
    pub(super) fn finish(&self, tick: Duration) {
        self.is_closed.store(true, SeqCst);
        let opened = || self.slots.iter().filter_map(|slot| slot.opened.get());
        opened().for_each(|(_, _, saving)| saving.cancel());
        for pool in [&self.states, &self.views] {
            while !pool.finish(tick) {
                pool.tick();
            }
        }
        opened().for_each(|(_, group, _)| group.close());
        for slot in &self.slots {
            let applier = lock(&slot.queue).applier.take();
            let _ = catching(|| {
                drop(applier);
                Ok(())
            });
        }
    }
}
