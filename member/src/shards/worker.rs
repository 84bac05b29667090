//! The part of one raft thread: it gives each of its shards a turn when that has input, and collects what may leave.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raftring::raft_rs::Ticker;

use super::barrier::Common;
use super::journal::ShardRecord;
use super::registry::ReplicaRegistry;
use super::slot::{Slot, Surroundings};
use super::traffic::{Outputs, ShardEvent, WorkerInput};
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::{Config, Failure, Sharded};

/// A member with spread shards exits when nothing has been relayed to it for so many ticks, or after an election timeout. By then the others
/// have the reports of its successors. A write that met its closing connection would have an unknown outcome.
const QUIET_TICKS: usize = 4;

pub(crate) struct Worker<S: Sharded> {
    around: Surroundings<S>,
    slots: BTreeMap<u16, Slot<S>>,
    /// The shards with input, each once.
    due: Vec<u16>,
    ticker: Ticker<Duration>,
    /// Since the journal last finished a batch of this worker, or got one while it had none.
    journal_ticks: usize,
    /// What a replica that starts late has missed.
    is_stop_announced: bool,
    /// The ticks since all its nodes have stopped, and those of them since a relayed batch last arrived.
    stopped_ticks: usize,
    quiet_ticks: usize,
    /// Its shards count in [`ReplicaRegistry::is_drained`].
    is_drained: bool,
}

impl<S: Sharded> Worker<S> {
    pub(crate) fn new(
        config: &Config,
        own: u64,
        registry: Arc<ReplicaRegistry>,
        shards: impl Iterator<Item = u16>,
        now: Now,
    ) -> Self {
        let common = Common {
            registry: Arc::clone(&registry),
            records: Vec::new(),
            next_batch: 1,
            durable: 0,
            connected: Vec::new(),
        };
        let outputs = Outputs {
            homes: Vec::new(),
            messages: Vec::new(),
            forwards: Vec::new(),
            relays: Vec::new(),
            work: Vec::new(),
            log_jobs: Vec::new(),
            batch: None,
            closed: Vec::new(),
        };
        let around = Surroundings {
            config: config.clone(),
            own,
            registry,
            common: Rc::new(RefCell::new(common)),
            table: Arc::default(),
            reports: Arc::default(),
            waiting: VecDeque::new(),
            journal_hangs: false,
            is_stopping: false,
            is_departing: false,
            start: now.wall,
            last_relayed: 0,
            outputs,
        };
        Self {
            around,
            slots: shards.map(|shard| (shard, Slot::new(shard))).collect(),
            due: Vec::new(),
            ticker: Ticker::new(now.elapsed, config.tick()),
            journal_ticks: 0,
            is_stop_announced: false,
            stopped_ticks: 0,
            quiet_ticks: 0,
            is_drained: false,
        }
    }

    /// When `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// True once all nodes have stopped, all that they did has left, and all relayed calls are answered.
    pub(crate) fn has_stopped(&self) -> bool {
        let is_quiet = self.quiet_ticks >= QUIET_TICKS || self.stopped_ticks >= ELECTION_TICKS;
        self.have_slots_stopped()
            && self.around.registry.relayed_calls().is_empty()
            && (is_quiet || !self.around.config.is_spread() || !Rule::StopWaitsForRelays.holds())
    }

    fn have_slots_stopped(&self) -> bool {
        self.around.is_stopping && self.slots.values().all(Slot::has_stopped)
    }

    /// The caller must empty them after each turn.
    pub(crate) const fn outputs(&mut self) -> &mut Outputs<S> {
        &mut self.around.outputs
    }

    /// After an error the worker must be dropped.
    pub(crate) fn turn(
        &mut self,
        arrivals: impl IntoIterator<Item = WorkerInput<S>>,
        now: Now,
        is_connected: impl Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        arrivals.into_iter().try_for_each(|arrival| self.take(arrival, now))?;
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            self.tick(is_connected);
        }
        self.around.journal_hangs =
            self.has_batch() && self.journal_ticks > ELECTION_TICKS && Rule::HungJournalYields.holds();
        if self.around.journal_hangs {
            self.around.registry.note_hung_journal();
        }
        for shard in self.due.drain(..) {
            let slot = self.slots.get_mut(&shard).expect("only a slot is due");
            slot.is_due = false;
            slot.run(&mut self.around, now, has_ticked)?;
        }
        self.end_batch();
        Ok(())
    }

    fn tick(&mut self, is_connected: impl Fn(u64) -> bool) {
        let members = self.around.table.members.iter().chain(&self.around.table.leaving).copied();
        self.around.common.borrow_mut().connected = members.filter(|member| is_connected(*member)).collect();
        self.journal_ticks += 1;
        if self.have_slots_stopped() {
            self.stopped_ticks += 1;
            self.quiet_ticks += 1;
        }
        if self.around.is_departing && !self.is_drained && self.slots.values().all(Slot::is_drained) {
            self.is_drained = true;
            self.around.registry.note_drained(self.slots.len());
        }
        self.for_all(|slot| !slot.is_idle());
    }

    /// True while the journal has a batch of this worker.
    fn has_batch(&self) -> bool {
        let common = self.around.common.borrow();
        common.durable + 1 < common.next_batch
    }

    /// An idle worker probes the journal, so that its leaders yield before a write finds out that it hangs.
    fn end_batch(&mut self) {
        let (is_idle, mut common) = (!self.has_batch(), self.around.common.borrow_mut());
        if common.records.is_empty() && !(is_idle && self.journal_ticks >= ELECTION_TICKS) {
            return;
        }
        if is_idle {
            self.journal_ticks = 0;
        }
        self.around.registry.budget().note_unfiled(common.records.iter().map(ShardRecord::bytes).sum());
        self.around.outputs.batch = Some((common.next_batch, mem::take(&mut common.records)));
        common.next_batch += 1;
    }

    /// Gives a turn to each shard for which `change` returns true.
    fn for_all(&mut self, mut change: impl FnMut(&mut Slot<S>) -> bool) {
        for (shard, slot) in &mut self.slots {
            if change(slot) && !mem::replace(&mut slot.is_due, true) {
                self.due.push(*shard);
            }
        }
    }

    fn wake(&mut self, shard: u16) {
        if self.slots.get_mut(&shard).is_some_and(|slot| !mem::replace(&mut slot.is_due, true)) {
            self.due.push(shard);
        }
    }

    fn take(&mut self, arrival: WorkerInput<S>, now: Now) -> Result<(), Failure> {
        match arrival {
            WorkerInput::Shard(shard, event) => {
                let Some(slot) = self.slots.get_mut(&shard) else { return Ok(()) };
                if matches!(event, ShardEvent::Relay(_)) {
                    self.quiet_ticks = 0;
                }
                match event {
                    ShardEvent::Start(_) if self.around.is_stopping => {}
                    ShardEvent::Start(resumed) => {
                        slot.start(*resumed, &self.around, now)?;
                        slot.mail()
                            .filter(|_| self.is_stop_announced)
                            .into_iter()
                            .for_each(|mail| mail.tasks.push(Input::AnnounceStop));
                    }
                    ShardEvent::Failed(failure) => slot.fail(failure, &self.around)?,
                    event => slot.deliver(event, &mut self.around, now),
                }
                if !mem::replace(&mut slot.is_due, true) {
                    self.due.push(shard);
                }
            }
            WorkerInput::Durable(batch) => {
                self.around.common.borrow_mut().durable = batch;
                self.journal_ticks = 0;
                while let Some(&(_, shard)) =
                    self.around.waiting.front().filter(|(awaited, _)| *awaited <= batch)
                {
                    self.around.waiting.pop_front();
                    self.wake(shard);
                }
            }
            WorkerInput::Refused(member) => self.for_all(|slot| slot.note_refused(member)),
            WorkerInput::Table(table) => {
                self.around.is_departing = table.is_departing(self.around.own);
                let former = mem::replace(&mut self.around.table, Arc::clone(&table));
                self.for_all(|slot| slot.has_other_row(&former, &table) && slot.place(&table));
            }
            WorkerInput::Reports(reports) => {
                self.around.reports = reports;
                self.for_all(|slot| slot.is_relaying());
            }
            WorkerInput::AnnounceStop => {
                self.is_stop_announced = true;
                self.for_all(|slot| slot.mail().map(|mail| mail.tasks.push(Input::AnnounceStop)).is_some());
            }
            WorkerInput::Stop => {
                self.around.is_stopping = true;
                self.for_all(|slot| slot.mail().is_some_and(|mail| !mem::replace(&mut mail.closed, true)));
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn nodes(&mut self) -> impl Iterator<Item = (u16, &mut crate::group::node::Node<S>)> {
        self.slots.iter_mut().filter_map(|(shard, slot)| Some((*shard, slot.node()?)))
    }
}
