//! Stands in for the threads of `system/shards/`, and checks what they do.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use raft::StateRole;
use raftring::raft_rs::Member as _;

use super::ports::Ports;
use super::process::State;
use super::state::{HIDDEN_FLAW, ShardList};
use super::{ShardsEvent, World};
use crate::apply::applier::Outcome;
use crate::apply::work::Work;
use crate::error::{catching, lock};
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::limits::limits;
use crate::rules::Rule;
use crate::shards::control::supervisor::Supervisor;
use crate::shards::health::cluster_view::awaited;
use crate::shards::root_group::RootGroup as _;
use crate::shards::router::Signal;
use crate::shards::start::Awaited;
use crate::shards::storage::disk_tasks::{LogTask, tick_logs};
use crate::shards::storage::journal::generation_bytes;
use crate::shards::storage::logs::{LogReport, ShardLogs};
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::worker::dispatch::dispatch;
use crate::shards::worker::state_tasks::open_state;
use crate::shards::worker::traffic::{ShardEvent, WorkerInput};
use crate::shards::worker::turns::Worker;
use crate::sim::history::{History, List, Step, check};
use crate::sim::tap::Tap;
use crate::sim::threads::{GroupThread, fix_election_timeout};
use crate::sim::world::{Event, Handled, MS, SECOND, mix};
use crate::sim::{Broken, SimDir};
use crate::wal::segments::Done;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Config, Failure};

/// A thread that hangs looks at this interval whether the fault has ended early.
const HANG_POLL: u64 = SECOND / 4;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Thread {
    Supervisor,
    Worker(usize),
    Journal,
    Logs,
    /// The tasks of one shard in the pool of state machines.
    State(u16),
}

pub(super) struct WorkerThread {
    /// `None` only during a turn.
    worker: Option<Worker<ShardList>>,
    /// The time of the last tick for which a timer was set.
    timer: u64,
    has_exited: bool,
}

impl WorkerThread {
    pub(super) const fn new(worker: Worker<ShardList>) -> Self {
        Self { worker: Some(worker), timer: 0, has_exited: false }
    }

    pub(super) const fn worker(&mut self) -> &mut Worker<ShardList> {
        self.worker.as_mut().expect("no turn is under way")
    }

    pub(super) const fn has_exited(&self) -> bool {
        self.has_exited
    }
}

impl World<'_> {
    /// Passes queued calls to the root group, and wakes the threads that have input.
    pub(super) fn wake_receivers(&mut self, at: usize) {
        let Some(process) = self.machines[at].app.process.as_ref().filter(|it| it.member.is_some()) else {
            return;
        };
        let queues = Arc::clone(&process.queues);
        for input in process.root.take_inputs() {
            match input {
                Input::Read(Reader::State(read)) => self.submit_read(at, read),
                input => self.input(at, input),
            }
        }
        for (worker, inputs) in queues.workers.iter().enumerate() {
            if self.member(at).workers[worker].has_exited {
                queues.refuse_calls(worker);
            } else if !lock(inputs).is_empty() {
                self.wake_thread(at, Thread::Worker(worker));
            }
        }
        if !lock(&queues.signals).is_empty() && self.member(at).supervisor.is_some() {
            self.wake_thread(at, Thread::Supervisor);
        }
    }

    /// Schedules the next step of a thread, unless it has one.
    pub(super) fn wake_thread(&mut self, at: usize, thread: Thread) {
        if self.member(at).due.insert(thread) {
            let within = if matches!(thread, Thread::Journal | Thread::Logs) { self.sync_time } else { MS };
            let delay = match thread {
                Thread::Journal => self.machines[at].sync_delay(self.now),
                Thread::State(_) => self.machines[at].apply_time,
                _ => 0,
            };
            let time = self.now + delay + 1 + self.random(within);
            self.schedule(time, at, Event::Own(ShardsEvent::Run(thread)));
        }
    }

    pub(super) fn handle_for_shards(&mut self, at: usize, event: ShardsEvent) -> Handled {
        match event {
            ShardsEvent::Wake(thread) => self.wake_thread(at, thread),
            ShardsEvent::Run(thread) => return self.run_thread(at, thread),
            ShardsEvent::SaveView(shard, view) => {
                let state = self.state(at, shard);
                let report = view.save(&state.dir);
                state.views -= 1;
                self.wake_thread(at, Thread::State(shard));
                self.router(at).push(shard, ShardEvent::Input(Input::Applier(report)));
            }
            ShardsEvent::SnapshotSent(shard, to, status) => {
                self.router(at).push(shard, ShardEvent::SnapshotSent(to, status));
            }
        }
        Ok(Ok(()))
    }

    fn run_thread(&mut self, at: usize, thread: Thread) -> Handled {
        let machine = &self.machines[at];
        let mut until = machine.paused_until.max(machine.app.hangs_until.get(&thread).copied().unwrap_or(0));
        if matches!(thread, Thread::Journal | Thread::Logs) {
            until = until.max(machine.disk_until);
        }
        if self.now < until {
            self.schedule(until.min(self.now + HANG_POLL), at, Event::Own(ShardsEvent::Run(thread)));
            return Ok(Ok(()));
        }
        if let Thread::State(shard) = thread
            && self.begins_slow_query(at, shard)
        {
            self.schedule(self.now + self.machines[at].query_time, at, Event::Own(ShardsEvent::Run(thread)));
            return Ok(Ok(()));
        }
        if let Thread::State(shard) = thread
            && let Some(time) = self.begin_slow_batch(at, shard)
        {
            self.schedule(self.now + time, at, Event::Own(ShardsEvent::Run(thread)));
            return Ok(Ok(()));
        }
        self.member(at).due.remove(&thread);
        match thread {
            Thread::Supervisor => Ok(self.run_supervisor(at)),
            Thread::Worker(number) => self.run_worker(at, number),
            Thread::Journal => self.write_journal(at),
            Thread::Logs => {
                let result = self.run_logs(at);
                self.sweep_rows(at).map(|()| result)
            }
            Thread::State(shard) => self.run_state(at, shard).map(Ok),
        }
    }

    /// A task that has a query runs again when that has taken its time.
    fn begins_slow_query(&mut self, at: usize, shard: u16) -> bool {
        let is_slow = self.machines[at].query_time > 0;
        let state = self.state(at, shard);
        let is_free = !state.is_in_query && state.batch.is_none();
        state.is_in_query = is_slow && is_free && state.queue.as_ref().is_some_and(|it| it.has_read());
        state.is_in_query
    }

    /// Takes the work of a slow state machine, and returns the time that its entries take. The task has waited for the first one.
    fn begin_slow_batch(&mut self, at: usize, shard: u16) -> Option<u64> {
        let apply_time = self.machines[at].apply_time;
        let state = self.state(at, shard);
        if apply_time == 0 || state.task.is_none() || state.batch.is_some() {
            return None;
        }
        let batch = state.batch.insert(state.queue.as_mut()?.take_work());
        let entries = batch.iter().filter(|work| matches!(work, Work::Apply(..))).count() as u64;
        (entries > 1).then(|| (entries - 1) * apply_time)
    }

    fn run_supervisor(&mut self, at: usize) -> Result<(), Failure> {
        let Some(mut supervisor) = self.member(at).supervisor.take() else { return Ok(()) };
        self.supervise(at, &mut supervisor)?;
        let health = self.router(at).health();
        self.member(at).cluster_view = health;
        if supervisor.is_done(self.elapsed()) {
            supervisor.finish(None);
            self.process(at).mail.closed = true;
            self.wake(at, GroupThread::Raft);
        } else {
            self.member(at).supervisor = Some(supervisor);
        }
        Ok(())
    }

    fn supervise(&mut self, at: usize, supervisor: &mut Supervisor<ShardList>) -> Result<(), Failure> {
        let now = self.elapsed();
        let process = self.machines[at].app.process.as_ref().expect("the process runs");
        process.root.set_time(now);
        let signals = mem::take(&mut *lock(&process.queues.signals));
        for signal in signals {
            supervisor.handle(signal, &mut Ports::new(self, at))?;
        }
        if now < supervisor.next_tick() {
            return Ok(());
        }
        self.publish_received_bytes(at);
        supervisor.tick(&mut Ports::new(self, at))?;
        let next_tick = supervisor.next_tick().as_micros() as u64;
        self.schedule(next_tick, at, Event::Own(ShardsEvent::Wake(Thread::Supervisor)));
        self.member(at).is_log_tick_due = true;
        self.wake_thread(at, Thread::Logs);
        self.poll_start(at)
    }

    /// Does what the thread in `Shards::open` does, and notes what a later start would wait for.
    fn poll_start(&mut self, at: usize) -> Result<(), Failure> {
        let now = self.elapsed();
        let process = self.machines[at].app.process.as_mut().expect("the process runs");
        let member = process.member.as_mut().expect("the shards run");
        let router = &process.router;
        let root = process.root.view();
        member.awaited = awaited(
            router.config(),
            MemberId(member.id),
            router.registry(),
            &router.table(),
            &root.membership,
        )
        .0;
        if let Some(wait) = &mut member.start_wait
            && matches!(wait.poll(router, || root, MemberId(member.id), 0, now)?, Awaited::Nothing)
        {
            member.start_wait = None;
        }
        Ok(())
    }

    fn run_worker(&mut self, at: usize, number: usize) -> Handled {
        // The supervisor aborts the workers when a stop takes too long.
        let member = self.member(at);
        if member.workers[number].has_exited || member.supervisor.is_none() {
            return Ok(Ok(()));
        }
        let mut worker = member.workers[number].worker.take().expect("no turn is under way");
        let handled = self.turn_worker(at, number, &mut worker);
        let next_tick = worker.next_tick().as_micros() as u64;
        let thread = &mut self.member(at).workers[number];
        thread.has_exited = worker.has_stopped();
        thread.worker = Some(worker);
        if thread.has_exited {
            self.router(at).signal(Signal::WorkerExited);
        } else if mem::replace(&mut thread.timer, next_tick) != next_tick {
            self.schedule(next_tick.max(self.now), at, Event::Own(ShardsEvent::Wake(Thread::Worker(number))));
        }
        handled
    }

    fn turn_worker(&mut self, at: usize, number: usize, worker: &mut Worker<ShardList>) -> Handled {
        let inputs = self.take_inputs(at, number);
        for input in &inputs {
            match input {
                WorkerInput::Shard(_, ShardEvent::Log(LogReport::Done(Done::Read { .. }))) => {
                    self.counts.shard_fetches += 1
                }
                WorkerInput::Shard(_, ShardEvent::Log(LogReport::FlushIsNear)) => {
                    self.counts.flush_notices += 1
                }
                _ => {}
            }
        }
        for (shard, node) in worker.nodes() {
            fix_election_timeout(&mut node.node().raft, mix(self.seed ^ u64::from(shard) << 32), self.now);
        }
        let is_connected =
            |MemberId(member)| self.machine_of(member).is_some_and(|other| self.are_linked(at, other));
        if let Err(failure) = worker.turn(inputs, self.machines[at].clocks(self.now), is_connected) {
            return Ok(Err(failure));
        }
        self.check_failed_replicas(at)?;
        let router = Arc::clone(self.router(at));
        for (shard, node) in worker.nodes() {
            // Only what has passed the write barrier counts: a sole voter believes that it leads before its term is durable.
            if let Some(view) =
                router.registry().replica(shard).view().filter(|view| view.role == StateRole::Leader)
            {
                self.cluster.histories[usize::from(shard)].leader(view.term, node.node().raft.id)?;
            }
        }
        let outputs = worker.outputs();
        self.counts.relayed +=
            outputs.relays.iter().map(|(_, request)| request.calls.len() as u64).sum::<u64>();
        let mut ports = Ports::of_worker(self, at, number);
        let result = dispatch(outputs, &router, &mut ports);
        ports.finish().map(|()| result)
    }

    /// A refused dial gets a turn of its own. A message may make raft-rs draw a timeout from the system, from which the failover would count.
    fn take_inputs(&self, at: usize, number: usize) -> Vec<WorkerInput<ShardList>> {
        let process = self.machines[at].app.process.as_ref().expect("the process runs");
        let mut inputs = lock(&process.queues.workers[number]);
        let refusal = inputs.iter().position(|input| matches!(input, WorkerInput::Refused(_)));
        let count = refusal.map_or(inputs.len(), |position| position.max(1));
        inputs.drain(..count).collect()
    }

    fn write_journal(&mut self, at: usize) -> Handled {
        let generation = generation_bytes(self.machines[at].config.log_bytes);
        let router = Arc::clone(self.router(at));
        lock(router.registry().meter()).note_sync(self.sync_duration(at));
        let member = self.member(at);
        let bytes_before = member.journal.kept_bytes();
        let is_filed = member.log_tasks.is_empty();
        let commit = mem::take(&mut member.next_commit);
        if let Err(error) =
            commit.write(&mut member.journal, &router, |task| member.log_tasks.push_back(task))
        {
            return Ok(Err(error.into()));
        }
        member.largest_commit = member.largest_commit.max(member.journal.kept_bytes() - bytes_before);
        // A recycling may come one commit late, and keeps the segment in which it ends.
        let bytes_max =
            3 * generation + limits().segment_bytes_min.max(generation / 8) + 4 * member.largest_commit;
        check(!is_filed || bytes_before <= bytes_max, || format!("the journal has {bytes_before} bytes"))?;
        self.wake_thread(at, Thread::Logs);
        Ok(Ok(()))
    }

    fn run_logs(&mut self, at: usize) -> Result<(), Failure> {
        let mut logs = self.member(at).logs.take().expect("no task is under way");
        let result = self.run_log_tasks(at, &mut logs);
        let member = self.member(at);
        member.logs = Some(logs);
        if !member.log_tasks.is_empty() {
            self.wake_thread(at, Thread::Logs);
        }
        result
    }

    /// Runs all commits up to the next other task, and that task.
    fn run_log_tasks(&mut self, at: usize, logs: &mut ShardLogs<SimDir>) -> Result<(), Failure> {
        let router = Arc::clone(self.router(at));
        if mem::take(&mut self.member(at).is_log_tick_due) {
            tick_logs(logs, &router)?;
            if !router.registry().kept().unsaved.is_empty() && self.random(20) == 0 {
                self.save_kept_replicas(at)?;
            }
        }
        while let Some(task) = self.member(at).log_tasks.pop_front() {
            let is_commit = matches!(task, LogTask::Commit(_));
            let deleted = if let LogTask::Delete(shard) = task { Some(shard) } else { None };
            task.run(logs, &router, &mut Ports::new(self, at))?;
            if let Some(shard) = deleted.filter(|_| !self.machines[at].dir.disk.has_failed()) {
                let replica = router.registry().replica(shard).id().expect("a closed replica has its id");
                self.machines[at].app.deleted[usize::from(shard)] = replica.0;
                self.counts.deleted_replicas += 1;
            }
            if !is_commit {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn state(&mut self, at: usize, shard: u16) -> &mut State {
        &mut self.member(at).states[usize::from(shard)]
    }

    pub(super) fn open_states(&mut self, at: usize, replicas: Vec<UnopenedReplica<SimDir>>) {
        for replica in replicas {
            let shard = replica.shard;
            *self.state(at, shard) =
                State { dir: replica.dir.clone(), unopened: Some(replica), ..State::default() };
            self.wake_thread(at, Thread::State(shard));
        }
    }

    /// Opens the state machine of a shard, does its work, or drops it.
    fn run_state(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let replica = self.member(at).registry.replica(shard).id();
        let app = &self.machines[at].app;
        let is_corrupt = replica.is_some_and(|id| app.corrupt == Some((shard, id.0)));
        let fails = app.fails.filter(|(failing, _)| *failing == shard).map(|(_, step)| step);
        let fails = fails.or_else(|| is_corrupt.then_some(Step::Apply));
        let result = match self.state(at, shard).unopened.take() {
            Some(unopened) => self.open_state(at, unopened, fails)?,
            None => self.apply_work(at, shard, fails)?,
        };
        if self.machines[at].dir.disk.has_failed() {
            return Ok(());
        }
        match result {
            Ok(()) => self.check_state(at, shard)?,
            Err(failure) => {
                self.counts.failed_shards += 1;
                self.state(at, shard).queue = None;
                self.router(at).push(shard, ShardEvent::Failed(failure));
            }
        }
        let state = self.state(at, shard);
        if state.is_closed && state.views == 0 {
            *state = State::default();
            self.router(at).signal(Signal::Closed(shard));
        }
        Ok(())
    }

    fn open_state(&mut self, at: usize, unopened: UnopenedReplica<SimDir>, fails: Option<Step>) -> Handled {
        let shard = unopened.shard;
        let replica = unopened.replica();
        self.open_rows(at, shard, replica.0)?;
        let machine = &mut self.machines[at];
        let app = &mut machine.app;
        check(replica > ReplicaId(app.deleted[usize::from(shard)]), || {
            format!("replica {replica} of shard {shard} is back")
        })?;
        let kept = &mut app.states[usize::from(shard)];
        if mem::replace(&mut app.state_replicas[usize::from(shard)], replica.0) != replica.0 {
            *kept = List::new(kept.kinds);
            app.state_files.insert((shard, replica.0), kept.reopen());
        }
        let mut list = kept.reopen();
        list.fails = fails;
        let new_state = |_: &SimDir| list.try_step(Step::Open).map(|()| ShardList(list, 0));
        let Config { app_version, logger, .. } = &machine.config;
        let opened = catching(|| open_state(unopened, new_state, *app_version, logger.clone()));
        Ok(opened.map(|(resumed, queue)| {
            let state = self.state(at, shard);
            state.replica = Some(replica.0);
            state.queue = Some(queue);
            self.router(at).push(shard, ShardEvent::Start(resumed));
        }))
    }

    fn apply_work(&mut self, at: usize, shard: u16, fails: Option<Step>) -> Handled {
        let state = self.state(at, shard);
        let (Some(mut applier), Some(queue)) = (state.task.take(), &mut state.queue) else {
            return Ok(Ok(()));
        };
        let mut work = state.batch.take().unwrap_or_else(|| queue.take_work());
        self.history_of(at, shard).entries(&work)?;
        // The task has waited for its first query, and the next task waits for the others.
        let machine = &mut self.machines[at];
        let entries = work.iter().filter(|work| matches!(work, Work::Apply(..))).count() as u64;
        let queries = work.iter().filter(|work| matches!(work, Work::Read(_))).count() as u64;
        if machine.query_time > 0 {
            let busy = queries.saturating_sub(1) * machine.query_time;
            machine.app.hangs_until.insert(Thread::State(shard), self.now + busy);
        }
        let is_query_timed = queries > 0 && machine.config.is_spread() && Rule::QueryIsTimed.holds();
        let apply_time = Duration::from_micros(entries.min(1) * machine.apply_time);
        let query_time = Duration::from_micros(if is_query_timed { machine.query_time } else { 0 });
        let meter = Arc::clone(self.router(at).registry().meter());
        lock(&meter).note_apply(apply_time);
        lock(&meter).note_state_wait(query_time);

        let flaw = if self.cluster.verdicts.are_flaws_hidden { HIDDEN_FLAW } else { at as u8 + 1 };
        applier.state.1 = if self.machines[at].app.differs == Some(shard) { flaw } else { 0 };
        let state = self.state(at, shard);
        let mut outcomes = Vec::new();
        applier.state.0.fails = fails;
        let tap = Tap::new(&mut work, &applier.progress);
        let result = applier.run(work, &state.dir, |outcome| outcomes.push(outcome));
        tap.finish()?;
        *applier = match result {
            Ok(applier) => applier,
            Err(failure) => return Ok(Err(failure)),
        };
        state.task = state.queue.as_mut().and_then(|queue| queue.finish_task(applier));
        if state.task.is_some() {
            self.wake_thread(at, Thread::State(shard));
        }
        for outcome in outcomes {
            match outcome {
                Outcome::Report(report) => {
                    self.router(at).push(shard, ShardEvent::Input(Input::Applier(Ok(report))))
                }
                Outcome::View(view) => {
                    self.state(at, shard).views += 1;
                    self.soon(10 * self.sync_time, at, Event::Own(ShardsEvent::SaveView(shard, view)));
                }
                Outcome::Digest(job) => job.run(&drop),
            }
        }
        Ok(Ok(()))
    }

    fn check_state(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let Some(list) = self.state(at, shard).list().map(mem::take) else { return Ok(()) };
        let right = (list.flaw() > 0).then(|| list.without_flaw());
        self.history_of(at, shard).state(right.as_ref().unwrap_or(&list))?;
        *self.state(at, shard).list().expect("the state machine is open") = list;
        self.check_early_answers()
    }

    /// A replica that a recovery has retired belongs to the history that this recovery has ended.
    fn history_of(&mut self, at: usize, shard: u16) -> &mut History {
        let replica = self.member(at).registry.replica(shard).id().expect("a state machine has its replica");
        let cluster = &mut self.cluster;
        let is_retired =
            cluster.root.table().row(shard).is_some_and(|row| row.retiring_recovery(replica).is_some());
        match cluster.losses.former_histories.iter_mut().find(|(of, _)| *of == shard && is_retired) {
            Some((_, history)) => history,
            None => &mut cluster.histories[usize::from(shard)],
        }
    }
}
