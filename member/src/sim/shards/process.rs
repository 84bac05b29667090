//! One run of a member with shards, and what stands in for its threads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::{io, mem};

use raft::StateRole;
use raftring::raft_rs::Member as _;

use super::network::Request;
use super::state::ShardList;
use super::world::{Event, SECOND, World};
use crate::Failure;
use crate::apply::applier::{Applier, Outcome};
use crate::apply::work::Work;
use crate::error::catching;
use crate::group::ports::Input;
use crate::limits::{ELECTION_TICKS, limits};
use crate::shards::barrier::LogJob;
use crate::shards::coordinator::Coordinator;
use crate::shards::files::{self, Files};
use crate::shards::health::ClusterHealth;
use crate::shards::journal::{Commit, Journal, ShardRecord, generation_bytes};
use crate::shards::logs::{LogReport, ShardLogs};
use crate::shards::own_log::UnopenedReplica;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::traffic::{Resumed, ShardEvent, WorkerInput};
use crate::shards::worker::Worker;
use crate::sim::history::{List, check};
use crate::sim::process::volume_bytes;
use crate::sim::world::{MS, mix};
use crate::sim::{Broken, SimDir};
use crate::snapshot::base::MemberBase;
use crate::snapshot::snapshot_file;
use crate::wal::segments::Done;
use crate::wire::command::Kind;
use crate::wire::hello::Identity;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Thread {
    Raft(usize),
    /// Wakes that raft thread for its ticks.
    Timer(usize),
    Journal,
    Logs,
    /// The task of a shard in the pool.
    State(u16),
}

pub(super) enum LogTask {
    Commit(Commit),
    Job(u16, LogJob),
    Create(Vec<(u16, MemberBase)>),
    Delete(u16),
    ForgetPart,
}

pub(super) struct Process {
    pub(super) id: u64,
    pub(super) registry: Arc<ReplicaRegistry>,
    pub(super) workers: Vec<(Worker<ShardList>, Vec<WorkerInput<ShardList>>)>,
    pub(super) coordinator: Coordinator,
    /// The last state of the root group that it has applied, and the cluster_health after that.
    pub(super) seen: usize,
    pub(super) cluster_health: ClusterHealth,
    /// The replicas for which its start would wait.
    pub(super) awaited: usize,
    /// The operator calls `recover` here as soon as the member can begin a call.
    pub(super) is_recovery_due: bool,
    due: BTreeSet<Thread>,

    journal: Journal<SimDir>,
    /// The next commit, with the worker and the number of each batch in it.
    batches: (Vec<ShardRecord>, Vec<(usize, u64)>),
    largest_commit: u64,
    logs: ShardLogs<SimDir>,
    log_tasks: VecDeque<LogTask>,
    pub(super) is_log_tick_due: bool,

    pub(super) states: Vec<State>,
    /// The transport's routes, by shard and replica, its open requests, and its snapshots on their way.
    pub(super) homes: BTreeMap<(u16, u64), u64>,
    pub(super) requests: BTreeSet<Request>,
    pub(super) transfers: u64,
    pub(super) most_transfers: u64,
}

#[derive(Default)]
pub(super) struct State {
    unopened: Option<UnopenedReplica<SimDir>>,
    /// Set once its group is open.
    pub(super) replica: Option<u64>,
    pub(super) applier: Option<Applier<ShardList>>,
    work: Vec<Work<ShardList>>,
    /// The frozen views that are being saved.
    pub(super) views: usize,
    is_closed: bool,
}

impl Process {
    pub(super) fn dir_of(&self, shard: u16) -> SimDir {
        self.logs.dir_of(shard).clone()
    }

    pub(super) fn has_stopped(&self) -> bool {
        let has_stopped =
            |(worker, inbox): &(Worker<ShardList>, Vec<_>)| worker.has_stopped() && inbox.is_empty();
        self.workers.iter().all(has_stopped) && self.states.iter().all(|state| state.work.is_empty())
    }
}

impl World<'_> {
    pub(super) fn start(&mut self, at: usize) -> Result<(), Failure> {
        let machine = &self.machines[at];
        let Files { journal, logs, replicas, holdings } =
            files::open(&machine.dir, machine.config.log_bytes, machine.id)?;
        if machine.dir.disk.has_failed() {
            return Ok(());
        }
        let Some(id) = machine.id.or_else(|| self.join_root(at)) else {
            self.soon(200 * MS, at, Event::Start);
            return Ok(());
        };
        self.machines[at].id = Some(id);
        // It has applied at least its own admission.
        let first =
            self.root.states.iter().position(|(_, members)| members.is_voter(id)).expect("it has joined");
        let seen = first + self.random((self.root.states.len() - first) as u64) as usize;
        let is_recovery_due = self.losses.recovers_at_each_start;
        let (config, now) = (&self.machines[at].config, self.clocks());
        let registry = Arc::new(ReplicaRegistry::new(config, volume_bytes()));
        let worker = |number: usize| {
            let shards = (number as u16..self.shards).step_by(self.raft_threads);
            let table = WorkerInput::Table(Arc::clone(&self.root.states[seen].0));
            (Worker::new(config, id, Arc::clone(&registry), shards, now), vec![table])
        };
        let identity = Identity::new(config, self.root.cluster, id);
        self.machines[at].process = Some(Process {
            id,
            workers: (0..self.raft_threads).map(worker).collect(),
            coordinator: Coordinator::new(config, identity, &registry, holdings),
            seen,
            cluster_health: ClusterHealth::blank(config),
            awaited: 1,
            registry,
            is_recovery_due,
            due: BTreeSet::new(),
            journal,
            batches: Default::default(),
            largest_commit: 0,
            logs,
            log_tasks: VecDeque::new(),
            is_log_tick_due: false,
            states: (0..self.shards).map(|_| State::default()).collect(),
            homes: BTreeMap::new(),
            requests: BTreeSet::new(),
            transfers: 0,
            most_transfers: 0,
        });
        self.open_states(at, replicas);
        (0..self.raft_threads).for_each(|number| self.wake(at, Thread::Timer(number)));
        self.soon(100 * MS, at, Event::Tick);
        Ok(())
    }

    fn open_states(&mut self, at: usize, replicas: Vec<UnopenedReplica<SimDir>>) {
        for replica in replicas {
            let shard = replica.shard;
            self.process(at).states[usize::from(shard)].unopened = Some(replica);
            self.wake(at, Thread::State(shard));
        }
    }

    pub(super) fn add_log_task(&mut self, at: usize, task: LogTask) {
        self.process(at).log_tasks.push_back(task);
        self.wake(at, Thread::Logs);
    }

    pub(super) fn deliver(&mut self, at: usize, shard: u16, event: ShardEvent<ShardList>) {
        self.push(at, usize::from(shard) % self.raft_threads, WorkerInput::Shard(shard, event));
    }

    pub(super) fn input(&mut self, at: usize, shard: u16, input: Input<ShardList>) {
        self.deliver(at, shard, ShardEvent::Input(input));
    }

    pub(super) fn broadcast(&mut self, at: usize, arrival: impl Fn() -> WorkerInput<ShardList>) {
        (0..self.raft_threads).for_each(|number| self.push(at, number, arrival()));
    }

    fn push(&mut self, at: usize, number: usize, arrival: WorkerInput<ShardList>) {
        if let Some(process) = &mut self.machines[at].process {
            process.workers[number].1.push(arrival);
            self.wake(at, Thread::Raft(number));
        }
    }

    /// Schedules the next step of a thread, unless it has one.
    pub(super) fn wake(&mut self, at: usize, thread: Thread) {
        if self.process(at).due.insert(thread) {
            let within = if matches!(thread, Thread::Journal | Thread::Logs) { self.sync_time } else { MS };
            self.soon(within, at, Event::Run(thread));
        }
    }

    pub(super) fn run_thread(&mut self, at: usize, thread: Thread) -> Result<Result<(), Failure>, Broken> {
        let machine = &self.machines[at];
        let until = machine.paused_until.max(machine.hangs_until.get(&thread).copied().unwrap_or(0));
        if self.now < until {
            self.schedule(until.min(self.now + SECOND / 4), at, Event::Run(thread));
            return Ok(Ok(()));
        }
        self.process(at).due.remove(&thread);
        match thread {
            Thread::Timer(number) => {
                let next_tick = self.process(at).workers[number].0.next_tick().as_micros() as u64;
                if next_tick <= self.now {
                    self.wake(at, Thread::Raft(number));
                }
                self.schedule(
                    if next_tick > self.now { next_tick } else { self.now + 50 * MS },
                    at,
                    Event::Run(thread),
                );
                Ok(Ok(()))
            }
            Thread::Raft(number) => self.turn(at, number),
            Thread::Journal => self.write_journal(at),
            Thread::Logs => Ok(self.do_log_tasks(at)),
            Thread::State(shard) => self.run_state(at, shard).map(Ok),
        }
    }

    fn turn(&mut self, at: usize, number: usize) -> Result<Result<(), Failure>, Broken> {
        let now = self.clocks();
        let salt = self.seed ^ (self.now / (3 * SECOND));
        let connected: Vec<_> =
            self.processes().filter(|(other, _)| self.are_linked(at, *other)).map(|(_, it)| it.id).collect();
        let process = self.machines[at].process.as_mut().expect("it runs");
        let (worker, inbox) = &mut process.workers[number];
        // raft-rs draws its timeouts from the system, also when a message resets them. So only the first arrival may count from one.
        let count = inbox
            .iter()
            .skip(1)
            .position(|it| matches!(it, WorkerInput::Refused(_)))
            .map_or(inbox.len(), |at| at + 1);
        let count = if matches!(inbox.first(), Some(WorkerInput::Refused(_))) { 1 } else { count };
        for (shard, node) in worker.nodes() {
            let raft = &mut node.node().raft;
            let spread = mix(salt ^ mix(raft.id << 16 | u64::from(shard))) as usize % ELECTION_TICKS;
            raft.set_randomized_election_timeout(ELECTION_TICKS + spread);
        }
        if let Err(failure) = worker.turn(inbox.drain(..count), now, |member| connected.contains(&member)) {
            return Ok(Err(failure));
        }
        for (shard, node) in worker.nodes() {
            // Only what has left the process counts: a sole voter believes that it leads before its term is durable.
            if let Some(view) =
                process.registry.replica(shard).view().filter(|view| view.role == StateRole::Leader)
            {
                self.histories[usize::from(shard)].leader(view.term, node.node().raft.id)?;
            }
        }

        let (has_more, outputs) = (!inbox.is_empty(), worker.outputs());
        for (shard, replica, home) in outputs.homes.drain(..) {
            process.homes.remove(&(shard, replica));
            process.homes.extend(home.map(|home| ((shard, replica), home)));
        }
        let mut woken = Vec::from_iter(has_more.then_some(Thread::Raft(number)));
        if let Some((batch, records)) = outputs.batch.take() {
            process.batches.0.extend(records);
            process.batches.1.push((number, batch));
            woken.push(Thread::Journal);
        }
        for (shard, work) in outputs.work.drain(..) {
            let state = &mut process.states[usize::from(shard)];
            state.work.extend(work.into_iter().filter(|_| state.applier.is_some()));
            woken.push(Thread::State(shard));
        }
        for (shard, job) in outputs.log_jobs.drain(..) {
            process.log_tasks.push_back(LogTask::Job(shard, job));
            woken.push(Thread::Logs);
        }
        let (messages, forwards) = (mem::take(&mut outputs.messages), mem::take(&mut outputs.forwards));
        let (relays, closed) = (mem::take(&mut outputs.relays), mem::take(&mut outputs.closed));
        woken.into_iter().for_each(|thread| self.wake(at, thread));
        messages.into_iter().try_for_each(|(shard, message)| self.send_message(at, shard, message))?;
        forwards.into_iter().for_each(|forward| self.forward(at, forward));
        relays.into_iter().for_each(|batch| self.relay(at, batch));
        closed.into_iter().try_for_each(|shard| self.close(at, shard)).map(Ok)
    }

    /// The latest table must have dropped the replica.
    fn close(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let process = self.process(at);
        let (replica, state) =
            (process.registry.replica(shard).id(), &mut process.states[usize::from(shard)]);
        (state.replica, state.is_closed) = (None, true);
        process.homes.retain(|(of, _), _| *of != shard);
        self.wake(at, Thread::State(shard));
        let mut listed = self.root.table().shards[usize::from(shard)].listed();
        check(listed.all(|it| Some(it.id) != replica), || {
            format!("replica {replica:?} of shard {shard} is deleted")
        })
    }

    fn write_journal(&mut self, at: usize) -> Result<Result<(), Failure>, Broken> {
        let generation = generation_bytes(self.machines[at].config.log_bytes);
        let process = self.process(at);
        let ((records, numbers), before) = (mem::take(&mut process.batches), process.journal.kept_bytes());
        let is_filed = process.log_tasks.is_empty();
        match process.journal.write(records) {
            Ok(commit) => process.log_tasks.extend(commit.map(LogTask::Commit)),
            Err(error) => return Ok(Err(error.into())),
        }
        process.largest_commit = process.largest_commit.max(process.journal.kept_bytes() - before);
        // A recycling may come one commit late, and keeps the segment that it ends in.
        let bytes_max =
            3 * generation + limits().segment_bytes_min.max(generation / 8) + 4 * process.largest_commit;
        check(!is_filed || before <= bytes_max, || format!("the journal has {before} bytes"))?;
        self.wake(at, Thread::Logs);
        numbers.into_iter().for_each(|(number, batch)| self.push(at, number, WorkerInput::Durable(batch)));
        Ok(Ok(()))
    }

    /// Does all commits up to the next other task, and that one.
    fn do_log_tasks(&mut self, at: usize) -> Result<(), Failure> {
        let seen = self.process(at).seen;
        let table = Arc::clone(&self.root.states[seen].0);
        let (process, mut reported) = (self.process(at), Vec::new());
        let reports = &mut |shard, report| reported.push((shard, report));
        if mem::take(&mut process.is_log_tick_due) {
            process.logs.tick(&process.registry, reports);
        }
        let mut task = process.log_tasks.pop_front();
        while let Some(LogTask::Commit(commit)) = task {
            process.logs.file(commit, &process.registry, reports)?;
            task = process.log_tasks.pop_front();
        }
        match task {
            Some(LogTask::Job(shard, LogJob::Request(request))) => {
                process.logs.serve(shard, request, &process.registry, reports)?
            }
            Some(LogTask::Job(shard, LogJob::SendSnapshot(message))) => {
                self.send_snapshot(at, shard, *message)
            }
            Some(LogTask::Job(shard, LogJob::OpenSnapshot(index, reader))) => {
                let bytes =
                    process.dir_of(shard).read(&snapshot_file::name(index)).ok_or(io::ErrorKind::NotFound);
                let _ =
                    reader.send(bytes.map(|bytes| Box::new(io::Cursor::new(bytes)) as _).map_err(Into::into));
            }
            Some(LogTask::Create(bases)) => {
                let created = process.logs.create(process.id, bases)?;
                self.open_states(at, created);
            }
            Some(LogTask::Delete(shard)) => {
                let replica = process.registry.replica(shard).id().expect("it is closed");
                process.logs.delete(shard, &table, reports)?;
                if !self.machines[at].dir.disk.has_failed() {
                    self.machines[at].deleted[usize::from(shard)] = replica;
                }
                self.tally.deleted_replicas += 1;
            }
            Some(LogTask::ForgetPart) => process.logs.forget_part()?,
            Some(LogTask::Commit(_)) | None => {}
        }
        if !self.process(at).log_tasks.is_empty() {
            self.wake(at, Thread::Logs);
        }
        for (shard, report) in reported {
            self.tally.fetches += u64::from(matches!(report, LogReport::Done(Done::Read { .. })));
            self.tally.advice += u64::from(matches!(report, LogReport::FlushIsNear));
            self.deliver(at, shard, ShardEvent::Log(report));
        }
        Ok(())
    }

    /// Opens the state machine of a shard, or does its work.
    fn run_state(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let state = &self.process(at).states[usize::from(shard)];
        if state.unopened.is_some() || state.applier.is_some() {
            self.do_work(at, shard)?;
        }
        let state = &mut self.process(at).states[usize::from(shard)];
        if state.is_closed && state.views == 0 {
            *state = State::default();
            self.add_log_task(at, LogTask::Delete(shard));
        }
        Ok(())
    }

    fn do_work(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let replica = self.process(at).registry.replica(shard).id().expect("a state has its replica");
        let is_retired =
            self.root.table().row(shard).is_some_and(|row| row.retiring_recovery(replica).is_some());
        let former = self.losses.former_histories.iter_mut().find(|(of, _)| *of == shard && is_retired);
        let history = match former {
            Some((_, history)) => history,
            None => &mut self.histories[usize::from(shard)],
        };
        let machine = &mut self.machines[at];
        let fails = machine.fails.filter(|(failing, _)| *failing == shard).map(|(_, step)| step);
        let process = machine.process.as_mut().expect("it runs");
        let (dir, mut outcomes, mut resumed) = (process.dir_of(shard), Vec::new(), None);
        let state = &mut process.states[usize::from(shard)];
        let result = if let Some(unopened) = state.unopened.take() {
            let kept = &mut machine.states[usize::from(shard)];
            check(replica > machine.deleted[usize::from(shard)], || {
                format!("replica {replica} of shard {shard} is back")
            })?;
            if mem::replace(&mut machine.state_replicas[usize::from(shard)], replica) != replica {
                *kept = List::new(kept.kinds);
                machine.state_files.insert((shard, replica), kept.reopen());
            }
            let (logger, mut list) = (machine.config.logger.clone(), kept.reopen());
            list.fails = fails;
            catching(|| unopened.resume(ShardList(list), logger.clone())).map(|(log, applier)| {
                resumed = Some(Box::new(Resumed { log, progress: Arc::clone(&applier.progress), logger }));
                state.replica = Some(replica);
                applier
            })
        } else {
            let Some(mut applier) = state.applier.take() else { return Ok(()) };
            for work in &state.work {
                if let Work::Apply(position, command, _) = work
                    && command.kind() != Kind::Gap
                {
                    history.entry(*position, command.count())?;
                }
            }
            applier.state.0.fails = fails;
            applier.run(state.work.drain(..), &dir, |outcome| outcomes.push(outcome))
        };
        if dir.disk.has_failed() {
            return Ok(());
        }
        match result {
            Ok(applier) => {
                history.state(&state.applier.insert(applier).state.0)?;
                self.check_early_answers()?;
            }
            Err(failure) => {
                self.tally.failed_shards += 1;
                check(fails.is_some() || matches!(failure, Failure::Disk(_)), || failure.to_string())?;
                self.deliver(at, shard, ShardEvent::Failed(failure));
                return Ok(());
            }
        }
        resumed.into_iter().for_each(|resumed| self.deliver(at, shard, ShardEvent::Start(resumed)));
        for outcome in outcomes {
            match outcome {
                Outcome::Report(report) => self.input(at, shard, Input::Applier(Ok(report))),
                Outcome::View(view) => {
                    self.process(at).states[usize::from(shard)].views += 1;
                    self.soon(10 * self.sync_time, at, Event::SaveView(shard, view));
                }
            }
        }
        Ok(())
    }
}
