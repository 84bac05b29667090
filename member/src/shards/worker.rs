//! The part of one raft thread: it gives each of its shards a turn when that has input, and collects what may leave.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftring::raft_rs::{Mail, Ticker, drop_superseded_acks, from_raft_rs};
use raftring::raftpb::{Message, MessageType};
use raftring::{MemberId, SnapshotStatus};

use super::board::Board;
use super::budget::Share;
use super::gate::{Chore, Common, Gate, Held, Port};
use super::journal::ShardRecord;
use super::logs::{LogReport, LogRequest, directory_name, inside};
use super::table::Table;
use crate::apply::progress::Progress;
use crate::apply::work::Work;
use crate::error::lock;
use crate::group::allowance::{Allowance, DiskTrouble, Footprint};
use crate::group::node::Node;
use crate::group::ports::{Input, Ports};
use crate::group::read_rounds::round_of;
use crate::group::replica::StartLog;
use crate::group::shared_reads::SharedReads;
use crate::group::time::Now;
use crate::group::writes::Forwarded;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wal::segments::Done;
use crate::wire::batch::to_shard;
use crate::{Config, Failure, Refusal, StateMachine};

/// What arrives at a worker.
pub(crate) enum Arrival<S: StateMachine> {
    Shard(u16, ShardEvent<S>),
    /// The batches of this worker up to this one are durable.
    Durable(u64),
    /// This member has refused a connection.
    Refused(u64),
    Table(Arc<Table>),
    AnnounceStop,
    Stop,
}

pub(crate) enum ShardEvent<S: StateMachine> {
    /// Its state machine has been opened.
    Start(Box<Resumed>),
    /// Its state machine has failed, or could not be opened.
    Failed(Failure),
    Input(Input<S>),
    Messages(Vec<Message>),
    /// An [`Input::Batch`] from this member.
    Batch {
        member: u64,
        from: u64,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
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
pub(crate) struct Outputs<S: StateMachine> {
    /// A replica and its member, or `None` if it is gone. The transport must learn these first.
    pub(crate) homes: Vec<(u16, u64, Option<u64>)>,
    pub(crate) messages: Vec<(u16, Message)>,
    pub(crate) forwards: Vec<Forward>,
    pub(crate) work: Vec<(u16, Vec<Work<S>>)>,
    pub(crate) chores: Vec<(u16, Chore)>,
    /// For the journal, with its number. It has no records if it is a probe.
    pub(crate) batch: Option<(u64, Vec<ShardRecord>)>,
}

/// A request to the member with a shard's leader. An [`Input::Responded`] with its number must follow.
pub(crate) struct Forward {
    pub(crate) shard: u16,
    pub(crate) member: u64,
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

pub(crate) struct Worker<S: StateMachine> {
    config: Config,
    /// The id of this member.
    own: u64,
    board: Arc<Board>,
    common: Rc<RefCell<Common>>,
    table: Arc<Table>,
    shards: BTreeMap<u16, Hosted<S>>,
    /// The shards with input, each once.
    due: Vec<u16>,
    /// The shards with records in each batch that is not durable, in the order of the batches.
    waiting: VecDeque<(u64, u16)>,
    ticker: Ticker<Duration>,
    /// Since the journal last finished a batch of this worker, or got one while it had none.
    journal_ticks: usize,
    /// What a replica that starts late has missed.
    is_stop_announced: bool,
    is_stopping: bool,
    pub(crate) outputs: Outputs<S>,
}

struct Hosted<S: StateMachine> {
    mail: Mail<Input<S>>,
    is_due: bool,
    phase: Phase<S>,
}

enum Phase<S: StateMachine> {
    Starting,
    Running(Box<Live<S>>),
    /// Has the cause.
    Failed(String),
}

struct Live<S: StateMachine> {
    node: Node<S>,
    gate: Rc<RefCell<Gate<S>>>,
    work: Receiver<Vec<Work<S>>>,
    reads: Arc<Mutex<SharedReads<S>>>,
    share: Share,
    /// The last batch for which it is in `Worker::waiting`.
    awaited: u64,
    logger: slog::Logger,
}

impl<S: StateMachine> Worker<S> {
    pub(crate) fn new(
        config: &Config,
        own: u64,
        board: Arc<Board>,
        shards: impl Iterator<Item = u16>,
        now: Duration,
    ) -> Self {
        let common = Common {
            board: Arc::clone(&board),
            records: Vec::new(),
            next_batch: 1,
            durable: 0,
            connected: Vec::new(),
        };
        let hosted = |shard| (shard, Hosted { mail: Mail::default(), is_due: false, phase: Phase::Starting });
        Self {
            config: config.clone(),
            own,
            board,
            common: Rc::new(RefCell::new(common)),
            table: Arc::default(),
            shards: shards.map(hosted).collect(),
            due: Vec::new(),
            waiting: VecDeque::new(),
            ticker: Ticker::new(now, config.tick()),
            journal_ticks: 0,
            is_stop_announced: false,
            is_stopping: false,
            outputs: Outputs {
                homes: Vec::new(),
                messages: Vec::new(),
                forwards: Vec::new(),
                work: Vec::new(),
                chores: Vec::new(),
                batch: None,
            },
        }
    }

    /// When `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// True once all nodes have stopped, and all that they did has left.
    pub(crate) fn has_stopped(&self) -> bool {
        let has_stopped = |hosted: &Hosted<S>| match &hosted.phase {
            Phase::Running(live) => live.node.has_stopped() && live.gate.borrow().is_empty(),
            _ => true,
        };
        self.is_stopping && self.shards.values().all(has_stopped)
    }

    /// Fills `outputs`, which the caller must empty. After an error the worker must be dropped.
    pub(crate) fn turn(
        &mut self,
        arrivals: impl IntoIterator<Item = Arrival<S>>,
        now: Now,
        is_connected: impl Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        arrivals.into_iter().try_for_each(|arrival| self.take(arrival, now))?;
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            let members = self.table.members.iter().chain(&self.table.leaving).copied();
            self.common.borrow_mut().connected = members.filter(|member| is_connected(*member)).collect();
            self.journal_ticks += 1;
            self.for_all(|_, _| true);
        }
        let hangs =
            self.has_batch() && self.journal_ticks > ELECTION_TICKS && Rule::HungJournalYields.holds();
        let mut due = mem::take(&mut self.due);
        due.drain(..).try_for_each(|shard| self.run(shard, now, has_ticked, hangs))?;
        due.append(&mut self.due);
        self.due = due;
        self.end_batch();
        Ok(())
    }

    /// True while the journal has a batch of this worker.
    fn has_batch(&self) -> bool {
        let common = self.common.borrow();
        common.durable + 1 < common.next_batch
    }

    /// An idle worker probes the journal, so that its leaders yield before a write finds out that it hangs.
    fn end_batch(&mut self) {
        let (is_idle, mut common) = (!self.has_batch(), self.common.borrow_mut());
        if common.records.is_empty() && !(is_idle && self.journal_ticks >= ELECTION_TICKS) {
            return;
        }
        if is_idle {
            self.journal_ticks = 0;
        }
        self.board.budget.note_unfiled(common.records.iter().map(ShardRecord::bytes).sum());
        self.outputs.batch = Some((common.next_batch, mem::take(&mut common.records)));
        common.next_batch += 1;
    }

    /// Gives a turn to each running shard for which `change` returns true.
    fn for_all(&mut self, mut change: impl FnMut(&mut Mail<Input<S>>, (u16, &RefCell<Gate<S>>)) -> bool) {
        for (shard, Hosted { mail, is_due, phase }) in &mut self.shards {
            if let Phase::Running(live) = phase
                && change(mail, (*shard, &live.gate))
                && !mem::replace(is_due, true)
            {
                self.due.push(*shard);
            }
        }
    }

    fn wake(&mut self, shard: u16) {
        if self.shards.get_mut(&shard).is_some_and(|hosted| !mem::replace(&mut hosted.is_due, true)) {
            self.due.push(shard);
        }
    }

    fn take(&mut self, arrival: Arrival<S>, now: Now) -> Result<(), Failure> {
        match arrival {
            Arrival::Shard(shard, ShardEvent::Start(resumed)) => self.start(shard, *resumed, now)?,
            Arrival::Shard(shard, ShardEvent::Failed(failure)) => self.fail(shard, failure)?,
            Arrival::Shard(shard, event) => self.deliver(shard, event, now),
            Arrival::Durable(batch) => {
                self.common.borrow_mut().durable = batch;
                self.journal_ticks = 0;
                while let Some(&(_, shard)) = self.waiting.front().filter(|(awaited, _)| *awaited <= batch) {
                    self.waiting.pop_front();
                    self.wake(shard);
                }
            }
            Arrival::Refused(member) => {
                self.for_all(|mail, (_, gate)| {
                    gate.borrow().replica_at(member).is_some_and(|id| mail.refused.insert(MemberId(id)))
                });
            }
            Arrival::Table(table) => {
                self.for_all(|mail, (shard, gate)| place(&table, shard, mail, gate));
                self.table = table;
            }
            Arrival::AnnounceStop => {
                self.is_stop_announced = true;
                self.for_all(|mail, _| {
                    mail.tasks.push(Input::AnnounceStop);
                    true
                });
            }
            Arrival::Stop => {
                self.is_stopping = true;
                self.for_all(|mail, _| !mem::replace(&mut mail.closed, true));
            }
        }
        Ok(())
    }

    fn start(
        &mut self,
        shard: u16,
        Resumed { log, progress, logger }: Resumed,
        now: Now,
    ) -> Result<(), Failure> {
        let Some(hosted) = self.shards.get_mut(&shard).filter(|_| !self.is_stopping) else { return Ok(()) };
        let replica = log.manifest.base.identity.id;
        let gate = Rc::new(RefCell::new(Gate::new(shard, replica, Rc::clone(&self.common))));
        let ((applier, work), reads) = (channel(), Arc::default());
        let ports = Ports {
            network: Box::new(Port(Rc::clone(&gate))),
            store: Box::new(Port(Rc::clone(&gate))),
            applier,
            shared_reads: Arc::clone(&reads),
            progress,
            volume_bytes: self.board.volume_bytes,
        };
        let config = Config { logger: logger.clone(), ..self.config.clone() };
        let node = Node::start(&config, log, ports, now)
            .map_err(|it| inside(&directory_name(shard, replica), it))?;
        place(&self.table, shard, &mut hosted.mail, &gate);
        hosted.mail.tasks.extend(self.is_stop_announced.then_some(Input::AnnounceStop));
        hosted.phase = Phase::Running(Box::new(Live {
            node,
            gate,
            work,
            reads,
            share: Share::default(),
            awaited: 0,
            logger,
        }));
        self.wake(shard);
        Ok(())
    }

    /// A bug in a state machine stops its shard. What concerns the disk stops the member.
    fn fail(&mut self, shard: u16, failure: Failure) -> Result<(), Failure> {
        let cause = match failure {
            Failure::Panicked(text) => format!("its state machine has panicked: {text}"),
            Failure::Restore(_) => failure.to_string(),
            failure => return Err(failure),
        };
        let Some(hosted) = self.shards.get_mut(&shard) else { return Ok(()) };
        let logger = match mem::replace(&mut hosted.phase, Phase::Failed(cause.clone())) {
            Phase::Running(mut live) => {
                self.board.budget.renew(&mut live.share, Footprint::default(), false);
                live.logger
            }
            _ => self.config.logger.clone(),
        };
        slog::error!(logger, "shard {} has stopped at this member, until that restarts: {}", shard, cause);
        self.board.of(shard).has_failed = true;
        mem::take(&mut hosted.mail)
            .tasks
            .into_iter()
            .for_each(|input| input.refuse(Refusal::ShardFailed(cause.clone())));
        Ok(())
    }

    fn deliver(&mut self, shard: u16, event: ShardEvent<S>, now: Now) {
        let Some(Hosted { mail, is_due, phase }) = self.shards.get_mut(&shard) else { return };
        let live = match (phase, event) {
            (Phase::Running(live), event) => (live, event),
            (Phase::Starting, ShardEvent::Input(wait @ Input::Wait(_))) => return mail.tasks.push(wait),
            (Phase::Starting, ShardEvent::Input(input)) => return input.refuse(Refusal::CatchingUp),
            (Phase::Failed(cause), ShardEvent::Input(input)) => {
                return input.refuse(Refusal::ShardFailed(cause.clone()));
            }
            _ => return,
        };
        match live {
            (_, ShardEvent::Input(call @ (Input::Command(..) | Input::Read(_))))
                if self.table.leaving.contains(&self.own) =>
            {
                call.refuse(Refusal::Leaving);
            }
            (_, ShardEvent::Input(input)) => mail.tasks.push(input),
            (live, ShardEvent::Messages(messages)) => {
                for message in messages {
                    if message.is(MessageType::MsgSnap) {
                        self.outputs
                            .chores
                            .push((shard, Chore::Request(LogRequest::Examine(Box::new(message)))));
                    } else if !live.take_for_round(&message, now) {
                        mail.messages.push(message);
                    }
                }
            }
            (live, ShardEvent::Batch { member, from, body, respond }) => {
                let is_its_own = live.gate.borrow().home_of(from) == Some(member);
                mail.tasks.extend(is_its_own.then(|| Input::Batch { from, body, respond }));
            }
            (_, ShardEvent::Unreachable(id)) => _ = mail.unreachable.insert(id),
            (_, ShardEvent::SnapshotSent(id, status)) => mail.snapshots.push((id, status)),
            (_, ShardEvent::Log(LogReport::Done(done))) => mail.tasks.push(Input::Store(Ok(done))),
            (_, ShardEvent::Log(LogReport::FlushIsNear)) => mail.tasks.push(Input::FlushIsNear),
            (_, ShardEvent::Log(LogReport::SnapshotIsLost(index))) => {
                mail.tasks.push(Input::SnapshotIsLost(index))
            }
            (live, ShardEvent::Log(LogReport::Examined(examined))) => {
                mail.messages.push(examined.0);
                live.gate.borrow_mut().examined.push(examined.1);
            }
            (_, ShardEvent::Start(_) | ShardEvent::Failed(_)) => unreachable!("`take` has them"),
        }
        if !mem::replace(is_due, true) {
            self.due.push(shard);
        }
    }

    /// The turn of one shard.
    fn run(&mut self, shard: u16, now: Now, has_ticked: bool, journal_hangs: bool) -> Result<(), Failure> {
        let Some(Hosted { mail, is_due, phase }) = self.shards.get_mut(&shard) else { return Ok(()) };
        *is_due = false;
        let Phase::Running(live) = phase else { return Ok(()) };
        let needs_permit = (has_ticked || live.share.has_permit) && live.node.has_snapshot_to_send();
        let allowance = self.board.budget.renew(&mut live.share, live.node.footprint(), needs_permit);
        live.node.allow(Allowance {
            disk: if journal_hangs { Some(DiskTrouble::Slow) } else { allowance.disk },
            ..allowance
        });
        let turned = live.node.turn(mem::take(mail), now);
        let gate = &mut *live.gate.borrow_mut();
        turned.map_err(|failure| inside(&directory_name(shard, gate.replica), failure))?;

        gate.examined.clear();
        live.work.try_iter().for_each(|work| gate.hold(Held::Work(work)));
        if mem::take(&mut gate.is_probing) {
            mail.tasks.push(Input::Store(Ok(Done::Probed(true))));
        }
        if mem::replace(&mut live.awaited, gate.last_batch) < gate.last_batch {
            self.waiting.push_back((gate.last_batch, shard));
        }
        let outputs = &mut self.outputs;
        outputs.homes.extend(gate.new_homes.drain(..).map(|(replica, home)| (shard, replica, home)));
        while let Some(output) = gate.release() {
            match output {
                Held::Messages(mut messages) => {
                    messages.retain(|message| gate.home_of(message.to).is_some());
                    drop_superseded_acks(&mut messages);
                    outputs
                        .messages
                        .extend(messages.into_iter().filter_map(|it| Some((shard, from_raft_rs(it).ok()?))));
                }
                Held::Forward { leader, number, batch } => match gate.home_of(leader) {
                    Some(member) => outputs.forwards.push(Forward {
                        shard,
                        member,
                        number,
                        body: to_shard(shard, gate.replica, &batch),
                    }),
                    None => mail.tasks.push(Input::Responded { number, outcome: Forwarded::NoLink }),
                },
                Held::Work(work) => outputs.work.push((shard, work)),
                Held::Chore(chore) => outputs.chores.push((shard, chore)),
                Held::View(view) => self.board.of(shard).view = Some(*view),
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn nodes(&mut self) -> impl Iterator<Item = (u16, &mut Node<S>)> {
        self.shards.iter_mut().filter_map(|(shard, hosted)| match &mut hosted.phase {
            Phase::Running(live) => Some((*shard, &mut live.node)),
            _ => None,
        })
    }
}

impl<S: StateMachine> Live<S> {
    /// Does what the I/O thread of a member does for a read round. Returns false if the node must get the message.
    fn take_for_round(&self, message: &Message, now: Now) -> bool {
        let responses =
            round_of(message).and_then(|number| lock(&self.reads).receive(message, number, now.elapsed));
        responses.map(|messages| self.gate.borrow_mut().hold(Held::Messages(messages))).is_some()
    }
}

/// Passes a shard its row of the table. Returns false if there is none yet.
fn place<S: StateMachine>(
    table: &Table,
    shard: u16,
    mail: &mut Mail<Input<S>>,
    gate: &RefCell<Gate<S>>,
) -> bool {
    let Some(target) = table.target(shard) else { return false };
    target.replicas.iter().for_each(|replica| gate.borrow_mut().add_home(replica.id, replica.home));
    mail.tasks.push(Input::Place(target));
    true
}
