//! One run of a member with shards: its queues, its start and its end. It follows `system/shards/running.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::losses::Permit;
use super::root::RootHandle;
use super::state::ShardList;
use super::threads::{Thread, WorkerThread};
use super::{App, World};
use crate::apply::applier::Applier;
use crate::apply::work::Work;
use crate::disk::Dir as _;
use crate::error::lock;
use crate::group::history::SharedHistory;
use crate::shards::calls::application::ShardCalls;
use crate::shards::control::supervisor::Supervisor;
use crate::shards::health::cluster_view::ClusterView;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::root_state::Root;
use crate::shards::router::{Inboxes, Router, Signal};
use crate::shards::start::{Opening, StartWait, keep_replicas_of_removed};
use crate::shards::storage::disk_tasks::{LogTask, NextCommit};
use crate::shards::storage::files::{Files, ROOT};
use crate::shards::storage::journal::Journal;
use crate::shards::storage::logs::ShardLogs;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::storage::replica_keys::PublishedKeys;
use crate::shards::table::Table;
use crate::shards::worker::state_tasks::WorkQueue;
use crate::shards::worker::traffic::WorkerInput;
use crate::shards::worker::turns::Worker;
use crate::sim::faults::{End, Ending};
use crate::sim::history::{List, check};
use crate::sim::{Broken, SimDir};
use crate::test_support::volume_bytes;
use crate::wal::manifest;
use crate::wire::ids::MemberId;
use crate::{Failure, Pending, Refusal};

pub(super) struct Process {
    pub(super) router: Arc<Router<ShardList>>,
    pub(super) queues: Arc<Queues>,
    pub(super) root: Arc<RootHandle>,
    /// The tables that the root group has applied here since the last event.
    pub(super) applied_tables: Arc<Mutex<Vec<Arc<Table>>>>,
    pub(super) history: SharedHistory,
    /// Set until the member has joined the root group.
    opening: Option<Opening<SimDir>>,
    /// Set from then on.
    pub(super) member: Option<Member>,
}

/// What the threads of the shards have. A step of a thread takes its part out of the `Option`, because it also needs the world.
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) calls: Arc<ShardCalls<ShardList>>,
    pub(super) registry: Arc<ReplicaRegistry>,
    /// The threads whose next step is scheduled.
    pub(super) due: BTreeSet<Thread>,

    /// `None` once the supervisor has ended a stop.
    pub(super) supervisor: Option<Supervisor<ShardList>>,
    pub(super) cluster_view: ClusterView,
    /// Set until `Shards::open` would return.
    pub(super) start_wait: Option<StartWait>,
    /// The number of replicas for which a start would wait now.
    pub(super) awaited: usize,

    pub(super) workers: Vec<WorkerThread>,

    pub(super) journal: Journal<SimDir>,
    pub(super) next_commit: NextCommit,
    pub(super) largest_commit: u64,
    pub(super) keys: PublishedKeys,
    pub(super) logs: Option<ShardLogs<SimDir>>,
    pub(super) log_tasks: VecDeque<LogTask>,
    pub(super) is_log_tick_due: bool,

    pub(super) states: Vec<State>,

    /// The transport's routes: the member for each shard and replica.
    pub(super) routes: BTreeMap<(u16, u64), u64>,
    /// When this member learns the outcome of each snapshot that it is sending.
    pub(super) transfer_ends: Vec<u64>,
    /// The most snapshots that were certainly on their way from this member at one time.
    pub(super) most_transfers: u64,
}

/// The state machine of one shard.
#[derive(Default)]
pub(super) struct State {
    /// The directory of the replica.
    pub(super) dir: SimDir,
    pub(super) unopened: Option<UnopenedReplica<SimDir>>,
    /// Set while the transport has a group for this replica.
    pub(super) replica: Option<u64>,
    pub(super) queue: Option<WorkQueue<ShardList>>,
    /// The applier, while a task that has it waits in the pool.
    pub(super) task: Option<Box<Applier<ShardList>>>,
    /// The number of frozen views that are being saved.
    pub(super) views: usize,
    pub(super) is_closed: bool,
    pub(super) is_in_query: bool,
    /// The work that a slow state machine has begun, and not ended.
    pub(super) batch: Option<Vec<Work<ShardList>>>,
}

impl State {
    pub(super) fn list(&mut self) -> Option<&mut List> {
        let applier = self.task.as_deref_mut().or(self.queue.as_mut()?.idle_applier())?;
        Some(&mut applier.state.0)
    }
}

/// The inboxes of the workers and the supervisor. After each event the simulator wakes the threads that have input.
pub(crate) struct Queues {
    pub(crate) workers: Vec<Mutex<Vec<WorkerInput<ShardList>>>>,
    pub(super) signals: Mutex<VecDeque<Signal>>,
}

impl Inboxes<ShardList> for Queues {
    fn worker_count(&self) -> usize {
        self.workers.len()
    }

    fn push(&self, worker: usize, input: WorkerInput<ShardList>) {
        lock(&self.workers[worker]).push(input);
    }

    /// No run sends enough to fill a queue.
    fn reserve(&self, _: usize, _: usize) -> bool {
        true
    }

    fn signal(&self, signal: Signal) -> Option<Signal> {
        lock(&self.signals).push_back(signal);
        None
    }
}

impl Queues {
    pub(crate) fn new(workers: usize) -> Self {
        Self { workers: (0..workers).map(|_| Mutex::default()).collect(), signals: Mutex::default() }
    }

    /// Refuses the calls for a worker that has exited. Dropping one input may queue another.
    pub(super) fn refuse_calls(&self, worker: usize) {
        loop {
            let inputs = mem::take(&mut *lock(&self.workers[worker]));
            if inputs.is_empty() {
                return;
            }
            for input in inputs {
                input.refuse(Refusal::Ended);
            }
        }
    }
}

impl Process {
    /// Like [`Router::root_state`], and also shows each table to the simulator.
    pub(super) fn root_state(&self, keeps_history: bool) -> Root {
        let router = Arc::clone(&self.router);
        let applied = Arc::clone(&self.applied_tables);
        let root = Root::new(Table::default(), move |table| {
            router.set_table(&table);
            lock(&applied).push(table);
        });
        if keeps_history { root.with_history(Arc::clone(&self.history)) } else { root }
    }
}

impl App {
    pub(super) fn member(&self) -> Option<&Member> {
        self.process.as_ref()?.member.as_ref()
    }
}

impl World<'_> {
    pub(super) fn router(&self, at: usize) -> &Arc<Router<ShardList>> {
        &self.machines[at].app.process.as_ref().expect("the process runs").router
    }

    pub(super) fn member(&mut self, at: usize) -> &mut Member {
        let process = self.machines[at].app.process.as_mut().expect("the process runs");
        process.member.as_mut().expect("the member has joined the root group")
    }

    /// The members whose shards run.
    pub(super) fn members(&self) -> impl Iterator<Item = (usize, &Member)> + Clone {
        self.machines.iter().enumerate().filter_map(|(at, machine)| Some((at, machine.app.member()?)))
    }

    pub(super) fn is_running(&self, at: usize) -> bool {
        self.machines[at].app.member().is_some()
    }

    /// Makes a call as the application does. Returns `None` if the shards of this machine do not run.
    pub(super) fn call_at<T>(
        &mut self,
        at: usize,
        call: impl FnOnce(&Arc<ShardCalls<ShardList>>) -> Pending<T>,
    ) -> Option<Pending<T>> {
        let pending = call(&self.machines[at].app.member()?.calls);
        self.wake_receivers(at);
        Some(pending)
    }

    /// Begins a graceful stop.
    pub(super) fn stop(&mut self, at: usize) {
        if let Some(member) = self.machines[at].app.member() {
            member.calls.stop();
            self.wake_receivers(at);
        }
    }

    pub(super) fn open_shards(&mut self, at: usize) -> Result<(), Failure> {
        if self.machines[at].id.is_none() {
            self.list_present_members(at);
        }
        let machine = &mut self.machines[at];
        let opening = Opening::new(&machine.dir, &machine.config)?;
        // `Directory::lock` does this for the root group.
        if !machine.dir.child(ROOT).has(manifest::NAME)? {
            machine.dir.create_child(ROOT)?;
            machine.dir.sync()?;
        }
        let queues = Arc::new(Queues::new(self.cluster.workers));
        machine.app.process = Some(Process {
            router: Router::new(machine.config.clone(), volume_bytes(), queues.clone()),
            queues,
            root: Arc::default(),
            applied_tables: Arc::default(),
            history: Arc::default(),
            opening: Some(opening),
            member: None,
        });
        Ok(())
    }

    /// The operator gives a machine with an empty disk the present members, or the initial members if there is no cluster yet.
    pub(super) fn list_present_members(&mut self, at: usize) {
        let membership = self.cluster.root.membership();
        let mut urls = BTreeSet::from([self.url(at)]);
        if self.cluster.root.table().version > 0 && membership.is_bootstrapped() {
            urls.extend(membership.members.values().map(|member| member.url.clone()));
        } else {
            urls.extend((0..self.cluster.shape.initial).map(|initial| self.url(initial)));
        }
        self.machines[at].config.members = urls.into_iter().collect();
    }

    pub(super) fn start_threads(&mut self, at: usize) {
        let identity = self.process(at).identity.clone();
        let id = identity.id;
        let now = self.machines[at].clocks(self.now);
        let process = self.machines[at].app.process.as_mut().expect("the process runs");
        let Files { journal, logs, replicas, holdings, .. } =
            process.opening.take().expect("a process starts once").into_files();
        let router = &process.router;
        let registry = router.registry();
        let worker = |number| {
            Worker::new(router.config(), MemberId(id), Arc::clone(registry), router.shards_of(number), now)
        };
        let calls = Arc::new(ShardCalls::new(Arc::clone(router), process.root.clone()));
        let submitter = Arc::clone(calls.submitter());
        let supervisor = Supervisor::new(
            Arc::clone(router),
            process.root.clone(),
            submitter,
            identity,
            holdings,
            PathBuf::new(),
        );
        process.member = Some(Member {
            id,
            calls,
            registry: Arc::clone(registry),
            due: BTreeSet::new(),
            supervisor: Some(supervisor),
            cluster_view: router.health(),
            start_wait: Some(StartWait::default()),
            awaited: 1,
            workers: (0..router.worker_count()).map(worker).map(WorkerThread::new).collect(),
            journal,
            next_commit: NextCommit::default(),
            largest_commit: 0,
            keys: logs.keys(),
            logs: Some(logs),
            log_tasks: VecDeque::new(),
            is_log_tick_due: false,
            states: (0..registry.count()).map(|_| State::default()).collect(),
            routes: BTreeMap::new(),
            transfer_ends: Vec::new(),
            most_transfers: 0,
        });
        self.open_states(at, replicas);
        self.wake_thread(at, Thread::Supervisor);
        for worker in 0..self.cluster.workers {
            self.wake_thread(at, Thread::Worker(worker));
        }
        if self.cluster.losses.recovers_at_each_start {
            self.recover_without_reason(at);
        }
    }

    /// The root group has stopped. The process ends once its state machines have done their work, or the operator kills it if one hangs.
    pub(super) fn finish_stop(&mut self, at: usize, is_root_done: bool) -> Result<bool, Broken> {
        let app = &self.machines[at].app;
        let member = app.member().expect("only the supervisor stops the root group");
        let busy = Vec::from_iter((0..).zip(&member.states).filter(|(_, state)| state.task.is_some()));
        let hangs = |shard| app.hangs_until.get(&Thread::State(shard)).is_some_and(|until| self.now < *until);
        if busy.iter().any(|(shard, _)| !hangs(*shard)) {
            return Ok(false);
        }
        if is_root_done && busy.is_empty() && member.workers.iter().all(WorkerThread::has_exited) {
            check(app.calls.is_empty(), || "a member stops without answering its calls".into())?;
            self.counts.stops += 1;
        }
        self.end(at, End::Kill);
        Ok(true)
    }

    /// The member has learned that it was removed. It sets its replicas aside and exits, and the operator wipes its disk.
    pub(super) fn finish_removal(&mut self, at: usize) -> Result<(), Broken> {
        let id = self.process(at).identity.id;
        let machine = &mut self.machines[at];
        let process = machine.app.process.as_mut().expect("the process runs");
        if let Some(opening) = process.opening.take() {
            opening.fail(Failure::Removed, &machine.dir, &machine.config, Path::new(""));
        } else {
            if let Some(supervisor) = self.member(at).supervisor.take() {
                supervisor.finish(Some(&Failure::Removed));
            }
            let machine = &self.machines[at];
            keep_replicas_of_removed(&machine.dir, &machine.config, MemberId(id), Path::new(""));
        }
        if self.cluster.losses.permit == Permit::Lossy {
            self.salvage_removed(at)?;
        }
        self.counts.removals += 1;
        self.machines[at].is_off = true;
        self.end(at, End::LostDisk);
        Ok(())
    }

    pub(super) fn end_shards(&mut self, at: usize, ending: Ending) {
        let machine = &mut self.machines[at];
        let keeps_unsynced = ending.keeps_unsynced && !machine.dir.disk.has_failed();
        let app = &mut machine.app;
        if let Some(Process { queues, root, member, .. }) = app.process.take() {
            if let Some(member) = &member {
                member.calls.submitter().close();
            }
            let states = member.map(|member| member.states).unwrap_or_default();
            for (kept, mut state) in app.states.iter_mut().zip(states) {
                kept.survive(state.list().filter(|_| keeps_unsynced).map(mem::take));
            }
            // Queued inputs refer to their own queues, so they must be dropped by hand.
            drop(root.take_inputs());
            drop(mem::take(&mut *lock(&queues.signals)));
            for worker in 0..queues.worker_count() {
                queues.refuse_calls(worker);
            }
        }
        app.calls.clear();
        if ending.end == End::LostDisk {
            for state in &mut app.states {
                *state = List::new(state.kinds);
            }
            app.state_files.clear();
            app.rows.clear();
            app.deleted.fill(0);
        }
    }
}
