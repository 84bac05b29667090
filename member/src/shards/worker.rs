//! The part of one raft thread: it gives each of its shards a turn when that has input, and collects what may leave.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use raftring::raft_rs::Ticker;
use raftring::raftpb::Message;
use raftring::{MemberId, SnapshotStatus};

use super::board::Board;
use super::census::Census;
use super::gate::{Chore, Common};
use super::journal::ShardRecord;
use super::logs::LogReport;
use super::relay::{Call, Relayed};
use super::relay_server::Incoming;
use super::slot::Slot;
use super::table::Table;
use crate::apply::progress::Progress;
use crate::apply::work::Work;
use crate::group::ports::Input;
use crate::group::replica::StartLog;
use crate::group::time::Now;
use crate::group::writes::Forwarded;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::relay::RelayRequest;
use crate::{Config, Failure, Sharded};

/// What arrives at a worker.
pub(crate) enum Arrival<S: Sharded> {
    Shard(u16, ShardEvent<S>),
    /// The batches of this worker up to this one are durable.
    Durable(u64),
    /// This member has refused a connection.
    Refused(u64),
    Table(Arc<Table>),
    Census(Arc<Census>),
    AnnounceStop,
    Stop,
}

pub(crate) enum ShardEvent<S: Sharded> {
    /// Its state machine has been opened.
    Start(Box<Resumed>),
    /// Its state machine has failed, or could not be opened.
    Failed(Failure),
    Call(Call),
    /// For the replica here.
    Input(Input<S>),
    Messages(Vec<Message>),
    /// An [`Input::Batch`] from this member.
    Batch {
        member: u64,
        from: u64,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
    /// The outcome of a [`Forward`].
    Responded {
        replica: u64,
        number: u64,
        outcome: Forwarded,
    },
    Relay(Box<Incoming>),
    /// The outcome of the [`RelayBatch`] with this number.
    Relayed(u64, Relayed),
    Unreachable(MemberId),
    SnapshotSent(MemberId, SnapshotStatus),
    Log(LogReport),
}

pub(crate) struct Resumed {
    pub(crate) log: StartLog,
    pub(crate) progress: Arc<Progress>,
    pub(crate) logger: slog::Logger,
}

/// What may leave after a turn, each with its shard.
pub(crate) struct Outputs<S: Sharded> {
    /// A replica and its member, or `None` if it is gone. The transport must learn these first.
    pub(crate) homes: Vec<(u16, u64, Option<u64>)>,
    pub(crate) messages: Vec<(u16, Message)>,
    pub(crate) forwards: Vec<Forward>,
    pub(crate) relays: Vec<RelayBatch>,
    pub(crate) work: Vec<(u16, Vec<Work<S>>)>,
    pub(crate) chores: Vec<(u16, Chore)>,
    /// For the journal, with its number. It has no records if it is a probe.
    pub(crate) batch: Option<(u64, Vec<ShardRecord>)>,
    /// The replicas whose state machines must be dropped, and whose directories deleted, after all else.
    pub(crate) closed: Vec<u16>,
}

/// A request to the member with a shard's leader. A [`ShardEvent::Responded`] with its number must follow.
pub(crate) struct Forward {
    pub(crate) shard: u16,
    pub(crate) replica: u64,
    pub(crate) member: u64,
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

/// Calls for the member with a shard's leader, which may be this one. A [`ShardEvent::Relayed`] must follow.
pub(crate) struct RelayBatch {
    pub(crate) member: u64,
    pub(crate) request: RelayRequest,
}

/// What the slots of a worker share.
pub(super) struct Surroundings<S: Sharded> {
    pub(super) config: Config,
    /// The id of this member.
    pub(super) own: u64,
    pub(super) board: Arc<Board>,
    pub(super) common: Rc<RefCell<Common>>,
    pub(super) table: Arc<Table>,
    pub(super) census: Arc<Census>,
    /// The shards with records in each batch that is not durable, in the order of the batches.
    pub(super) waiting: VecDeque<(u64, u16)>,
    pub(super) journal_hangs: bool,
    pub(super) is_stopping: bool,
    /// What tells this start from others in a relayed request, and the number of the last one.
    pub(super) start: u64,
    pub(super) last_relayed: u64,
    pub(super) outputs: Outputs<S>,
}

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
}

impl<S: Sharded> Worker<S> {
    pub(crate) fn new(
        config: &Config,
        own: u64,
        board: Arc<Board>,
        shards: impl Iterator<Item = u16>,
        now: Now,
    ) -> Self {
        let common = Common {
            board: Arc::clone(&board),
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
            chores: Vec::new(),
            batch: None,
            closed: Vec::new(),
        };
        let around = Surroundings {
            config: config.clone(),
            own,
            board,
            common: Rc::new(RefCell::new(common)),
            table: Arc::default(),
            census: Arc::default(),
            waiting: VecDeque::new(),
            journal_hangs: false,
            is_stopping: false,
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
        }
    }

    /// When `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// True once all nodes have stopped, all that they did has left, and all relayed calls are answered.
    pub(crate) fn has_stopped(&self) -> bool {
        self.around.is_stopping
            && self.slots.values().all(Slot::has_stopped)
            && self.around.board.relayed.is_empty()
    }

    /// The caller must empty them after each turn.
    pub(crate) const fn outputs(&mut self) -> &mut Outputs<S> {
        &mut self.around.outputs
    }

    /// After an error the worker must be dropped.
    pub(crate) fn turn(
        &mut self,
        arrivals: impl IntoIterator<Item = Arrival<S>>,
        now: Now,
        is_connected: impl Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        arrivals.into_iter().try_for_each(|arrival| self.take(arrival, now))?;
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            let members = self.around.table.members.iter().chain(&self.around.table.leaving).copied();
            self.around.common.borrow_mut().connected =
                members.filter(|member| is_connected(*member)).collect();
            self.journal_ticks += 1;
            self.for_all(|slot| !slot.is_idle());
        }
        self.around.journal_hangs =
            self.has_batch() && self.journal_ticks > ELECTION_TICKS && Rule::HungJournalYields.holds();
        if self.around.journal_hangs {
            self.around.board.journal_hangs.store(true, Relaxed);
        }
        for shard in self.due.drain(..) {
            let slot = self.slots.get_mut(&shard).expect("only a slot is due");
            slot.is_due = false;
            slot.run(&mut self.around, now, has_ticked)?;
        }
        self.end_batch();
        Ok(())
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
        self.around.board.budget.note_unfiled(common.records.iter().map(ShardRecord::bytes).sum());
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

    fn take(&mut self, arrival: Arrival<S>, now: Now) -> Result<(), Failure> {
        match arrival {
            Arrival::Shard(shard, event) => {
                let Some(slot) = self.slots.get_mut(&shard) else { return Ok(()) };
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
            Arrival::Durable(batch) => {
                self.around.common.borrow_mut().durable = batch;
                self.journal_ticks = 0;
                while let Some(&(_, shard)) =
                    self.around.waiting.front().filter(|(awaited, _)| *awaited <= batch)
                {
                    self.around.waiting.pop_front();
                    self.wake(shard);
                }
            }
            Arrival::Refused(member) => self.for_all(|slot| slot.note_refused(member)),
            Arrival::Table(table) => {
                let former = mem::replace(&mut self.around.table, Arc::clone(&table));
                self.for_all(|slot| slot.has_other_row(&former, &table) && slot.place(&table));
            }
            Arrival::Census(census) => {
                self.around.census = census;
                self.for_all(|slot| slot.is_relaying());
            }
            Arrival::AnnounceStop => {
                self.is_stop_announced = true;
                self.for_all(|slot| slot.mail().map(|mail| mail.tasks.push(Input::AnnounceStop)).is_some());
            }
            Arrival::Stop => {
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
