//! Stands in for the threads of a member's own group, and checks what they do.

use std::mem;
use std::time::Duration;

use raft::{Raft, StateRole};
use raftring::raft_rs::Member as _;

use super::Broken;
use super::cluster::Cluster;
use super::history::check;
use super::tap::Tap;
use super::world::{Event, FOR_EVER, Handled, MS, SECOND, World, mix};
use crate::apply::applier::Outcome;
use crate::apply::work::{Report, Work};
use crate::error::lock;
use crate::group::ports::Input;
use crate::group::storage::log::Log;
use crate::limits::{ELECTION_TICKS, limits};
use crate::wal::segments::{Done, Job};

/// Each entry counts as at least this many bytes for the limits of a log.
const ENTRY_BYTES_MIN: u64 = 128;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum GroupThread {
    Raft,
    Applier,
    /// This thread appends to the log.
    Save,
    /// This thread reads and truncates the log.
    Segments,
}

/// raft-rs would draw its election timeout from the system's random numbers. This one follows from `salt`, and changes every three seconds.
pub(super) fn fix_election_timeout(raft: &mut Raft<Log>, salt: u64, now: u64) {
    let spread = mix(salt ^ raft.id ^ (now / (3 * SECOND))) as usize % ELECTION_TICKS;
    raft.set_randomized_election_timeout(ELECTION_TICKS + spread);
}

impl<C: Cluster> World<'_, C> {
    /// Passes an input to the node of the own group, if that runs.
    pub(super) fn input(&mut self, at: usize, input: Input<C::State>) {
        if let Some(process) = &mut self.machines[at].process {
            process.mail.tasks.push(input);
            self.wake(at, GroupThread::Raft);
        }
    }

    /// Schedules the next step of a thread, unless it has one.
    pub(super) fn wake(&mut self, at: usize, thread: GroupThread) {
        let machine = &mut self.machines[at];
        let synced_at = machine.disk_until.max(self.now + machine.sync_delay(self.now));
        let (blocked_until, within) = match thread {
            GroupThread::Raft => (machine.raft_thread_until, MS),
            GroupThread::Applier => (machine.applier_until, MS),
            GroupThread::Save => (synced_at, self.sync_time),
            GroupThread::Segments => (synced_at.max(machine.jobs_until), 4 * self.sync_time),
        };
        if machine.process.is_some() && machine.due.insert(thread) {
            if thread == GroupThread::Segments {
                machine.job_disk_wait = synced_at - self.now;
            }
            let time = self.now.max(blocked_until).max(machine.paused_until) + self.random(within);
            self.schedule(time, at, Event::Run(thread));
        }
    }

    pub(super) fn run_timer(&mut self, at: usize) {
        let next_tick = self.process(at).node.next_tick().as_micros() as u64;
        if next_tick > self.now {
            return self.schedule(next_tick, at, Event::Timer);
        }
        self.wake(at, GroupThread::Raft);
        self.schedule(self.now + 50 * MS, at, Event::Timer);
    }

    pub(super) fn run_group_thread(&mut self, at: usize, thread: GroupThread) -> Handled {
        self.machines[at].due.remove(&thread);
        match thread {
            GroupThread::Raft => return self.turn(at),
            GroupThread::Applier => return self.apply(at),
            GroupThread::Save => {
                self.process(at).io.0.borrow_mut().write_waiting();
                let took = self.sync_duration(at);
                lock(&self.process(at).meter).note_sync(took);
                self.wake(at, GroupThread::Raft);
            }
            GroupThread::Segments => self.run_log_job(at),
        }
        Ok(Ok(()))
    }

    fn run_log_job(&mut self, at: usize) {
        let took = Duration::from_micros(self.sync_time / 2 + self.machines[at].job_disk_wait);
        let process = self.process(at);
        let mut devices = process.io.0.borrow_mut();
        if matches!(devices.jobs.front(), Some(Job::Probe)) {
            lock(&process.meter).note_sync(took);
        }
        devices.run_job();
    }

    /// How long an fsync takes on average at this machine now.
    pub(super) fn sync_duration(&self, at: usize) -> Duration {
        Duration::from_micros(self.sync_time / 2 + self.machines[at].sync_delay(self.now))
    }

    /// Wakes the threads that have got work in the last event, or finishes a stop.
    pub(super) fn wake_group_threads(&mut self, at: usize) -> Result<(), Broken> {
        let machine = &mut self.machines[at];
        let Some(process) = &mut machine.process else { return Ok(()) };
        process.work.extend(process.queue.try_iter().flatten());
        let has_work = !process.work.is_empty();
        let restores = matches!(process.work.first(), Some(Work::Restore(_)));
        let mut devices = process.io.0.borrow_mut();
        let has_record = devices.waiting.is_some();
        let has_job = !devices.jobs.is_empty();
        let finished_jobs = mem::take(&mut devices.done);
        drop(devices);

        // The real raft thread waits for the state machine. Here the operator kills a process whose state machine hangs.
        if process.node.has_stopped() && (!has_work || self.now < machine.applier_until) {
            let is_done = !has_work && process.mail.tasks.is_empty();
            if C::finish_stop(self, at, is_done)? {
                return Ok(());
            }
        }
        if has_work {
            let machine = &mut self.machines[at];
            if restores && !machine.due.contains(&GroupThread::Applier) {
                machine.applier_until = machine.applier_until.max(self.now + self.restore_time);
            }
            self.wake(at, GroupThread::Applier);
        }
        for done in finished_jobs {
            self.counts.fetches += u64::from(matches!(done, Ok(Done::Read { .. })));
            self.input(at, Input::Store(done));
        }
        if has_job {
            self.wake(at, GroupThread::Segments);
        }
        if has_record {
            self.wake(at, GroupThread::Save);
        }
        Ok(())
    }

    fn turn(&mut self, at: usize) -> Handled {
        let sync_duration = self.sync_duration(at);
        let machine = &mut self.machines[at];
        let sync_delay = machine.sync_delay(self.now);
        let now = machine.clocks(self.now);
        let process = machine.process.as_mut().expect("the process runs");
        let raft = &mut process.node.node().raft;
        fix_election_timeout(raft, self.seed, self.now);
        let former_snapshot = raft.store().snapshot_index();
        let former_last = raft.raft_log.last_index();
        let queued = process.work.iter().filter(|work| matches!(work, Work::Apply(..))).count() as u64;
        let is_behind =
            queued * ENTRY_BYTES_MIN >= (2 * machine.config.log_bytes).max(limits().unapplied_bytes_min);

        // A message may make raft-rs draw a new timeout, from which the failover would count.
        if process.mail.messages.is_empty() {
            process.mail.refused.extend(process.refused.drain(..));
        }
        process.is_stopping |= process.mail.closed;

        if let Err(failure) = process.node.turn(mem::take(&mut process.mail), now) {
            return Ok(Err(failure));
        }
        // A turn takes no time, so a disk that is slow or hangs blocks the thread after the turn.
        if mem::take(&mut process.io.0.borrow_mut().has_waited) {
            lock(&process.meter).note_sync(sync_duration);
            machine.raft_thread_until = machine.raft_thread_until.max(self.now + sync_delay);
            if machine.disk_until == FOR_EVER {
                machine.paused_until = FOR_EVER;
            }
        }
        if machine.dir.disk.has_failed() {
            return Ok(Ok(()));
        }
        // A leader that is behind may still add its first entry, and a change of members.
        let raft = &process.node.node().raft;
        let has_grown =
            raft.store().snapshot_index() == former_snapshot && raft.raft_log.last_index() > former_last + 2;
        check(!(is_behind && has_grown), || "the log grows although the state machine is far behind".into())?;
        self.check_node(at)?;
        C::note_turn(self, at);
        Ok(Ok(()))
    }

    /// Checks what must hold after each turn.
    fn check_node(&mut self, at: usize) -> Result<(), Broken> {
        let machine = &mut self.machines[at];
        let process = machine.process.as_mut().expect("the process runs");
        self.history.cluster(process.identity.cluster)?;
        let membership = process.view().membership.clone();
        let raft = &process.node.node().raft;
        machine.highest_index = machine.highest_index.max(raft.raft_log.last_index());

        let config = &machine.config;
        let in_memory = (raft.raft_log.applied + 1).saturating_sub(raft.store().entries.first_in_memory());
        check(in_memory * ENTRY_BYTES_MIN <= config.log_bytes / 4, || {
            "applied entries stay in memory".into()
        })?;
        check(config.votes || !membership.is_voter(raft.id), || "a read replica votes".into())?;
        check(membership.protocol() <= config.protocol, || {
            "a member does not speak its cluster's protocol".into()
        })?;
        if raft.raft_log.committed > 0 {
            self.with_state.insert(raft.id);
        }
        if raft.state == StateRole::Leader {
            self.history.leader(raft.term, raft.id)?;
            let all_have_state = membership.voters().all(|id| self.with_state.contains(&id));
            check(all_have_state, || "a member votes without the state".into())?;
        }
        Ok(())
    }

    fn apply(&mut self, at: usize) -> Handled {
        let machine = &mut self.machines[at];
        if self.now < machine.applier_until {
            return Ok(Ok(()));
        }
        let dir = machine.group_dir();
        let process = machine.process.as_mut().expect("the process runs");
        let mut applier = process.applier.take().expect("a process ends with its applier");
        C::before_apply(&machine.app, &mut applier.state);
        self.counts.packs += self.history.entries(&process.work)?;

        // A slow state machine applies one entry at a time.
        let first_write = process.work.iter().position(|work| matches!(work, Work::Apply(..)));
        let count =
            first_write.filter(|_| machine.apply_time > 0).map_or(process.work.len(), |write| write + 1);
        machine.applier_until = self.now + machine.apply_time;
        if first_write.is_some() {
            lock(&process.meter).note_apply(Duration::from_micros(machine.apply_time));
        }
        let mut outcomes = Vec::new();
        let tap = Tap::new(&mut process.work[..count], &applier.progress);
        let result = applier.run(process.work.drain(..count), &dir, |outcome| outcomes.push(outcome));
        let result = result.map(|applier| process.applier = Some(applier));
        tap.finish()?;
        C::after_apply(self, at)?;
        if result.is_err() {
            return Ok(result);
        }
        for outcome in outcomes {
            match outcome {
                Outcome::Report(report) => {
                    self.counts.syncs +=
                        u64::from(matches!(&report, Report::Checkpoint(it) if it.file_bytes.is_none()));
                    self.input(at, Input::Applier(Ok(report)));
                }
                Outcome::View(view) => self.soon(10 * self.sync_time, at, Event::SaveView(view)),
                Outcome::Digest(job) => job.run(&drop),
            }
        }
        Ok(Ok(()))
    }
}
