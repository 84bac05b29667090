//! The network and the log of one shard's node. Neither ever waits.
//!
//! When the node asks for a blocking write, the record only joins the next batch for the journal. The node then believes that it
//! is durable, so the gate holds back all that the node does from there on until it is: **the barrier**. That includes heartbeats,
//! whose commit index may count the record, and the work for the state machine. To the other members the node has merely waited.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::{Message, MessageType};

use super::journal::ShardRecord;
use super::logs::LogRequest;
use super::registry::ReplicaRegistry;
use crate::apply::work::Work;
use crate::group::log::Log;
use crate::group::ports::{Network, Store};
use crate::group::view::View;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Job, Usage};
use crate::{Failure, StateMachine};

/// While so many outputs wait for the journal, further views and then further messages are dropped. Both are repeated.
const HELD_VIEWS_MAX: usize = 32;
const HELD_MESSAGES_MAX: usize = 128;

/// What the gates of one raft thread share.
pub(super) struct Common {
    pub(super) registry: Arc<ReplicaRegistry>,
    /// The records of the next batch, and its number. The first batch has number 1.
    pub(super) records: Vec<ShardRecord>,
    pub(super) next_batch: u64,
    /// The last batch that is durable.
    pub(super) durable: u64,
    /// The members with which the transport had a connection at the last tick.
    pub(super) connected: Vec<u64>,
}

/// For the thread of the own logs, which does them in order. So a snapshot file is open before a later checkpoint removes it.
pub(crate) enum LogJob {
    Request(LogRequest),
    /// Sends this MsgSnap with its file.
    SendSnapshot(Box<Message>),
    /// Opens the snapshot file at this index for a backup.
    OpenSnapshot(u64, Sender<io::Result<Box<dyn Read + Send>>>),
}

pub(super) enum Held<S: StateMachine> {
    Messages(Vec<Message>),
    Forward { leader: u64, number: u64, batch: Bytes },
    Work(Vec<Work<S>>),
    LogJob(LogJob),
    View(Box<View>),
}

pub(super) struct Gate<S: StateMachine> {
    shard: u16,
    pub(super) replica: u64,
    common: Rc<RefCell<Common>>,
    /// The last batch that the node believes to be durable, and the last one with a record of it.
    barrier: u64,
    pub(super) last_batch: u64,
    /// Each output with the barrier at its time.
    held: VecDeque<(u64, Held<S>)>,
    /// The batch of each asynchronous write that the node does not count yet, and how many it counts.
    in_flight: VecDeque<u64>,
    persisted: u64,
    /// The member of each other replica, and the changes that the transport does not know yet.
    homes: BTreeMap<u64, u64>,
    pub(super) new_homes: Vec<(u64, Option<u64>)>,
    /// The files of the snapshots that the node gets in this turn.
    pub(super) examined: Vec<Checkpoint>,
    /// The node has asked for a probe of the disk, which the worker makes for all its shards.
    pub(super) is_probing: bool,
}

impl<S: StateMachine> Gate<S> {
    pub(super) const fn new(shard: u16, replica: u64, common: Rc<RefCell<Common>>) -> Self {
        Self {
            shard,
            replica,
            common,
            barrier: 0,
            last_batch: 0,
            held: VecDeque::new(),
            in_flight: VecDeque::new(),
            persisted: 0,
            homes: BTreeMap::new(),
            new_homes: Vec::new(),
            examined: Vec::new(),
            is_probing: false,
        }
    }

    pub(super) fn home_of(&self, replica: u64) -> Option<u64> {
        self.homes.get(&replica).copied()
    }

    pub(super) fn replica_at(&self, member: u64) -> Option<u64> {
        self.homes.iter().find(|(_, home)| **home == member).map(|(replica, _)| *replica)
    }

    pub(super) fn add_home(&mut self, replica: u64, home: u64) {
        if replica != self.replica && self.homes.insert(replica, home).is_none() {
            self.new_homes.push((replica, Some(home)));
        }
    }

    pub(super) fn hold(&mut self, output: Held<S>) {
        let limit = match output {
            Held::View(_) => HELD_VIEWS_MAX,
            Held::Messages(_) => HELD_MESSAGES_MAX,
            _ => usize::MAX,
        };
        if self.held.len() < limit || self.barrier <= self.common.borrow().durable {
            self.held.push_back((self.barrier, output));
        }
    }

    /// The next output that need not wait any longer.
    pub(super) fn release(&mut self) -> Option<Held<S>> {
        let (barrier, _) = self.held.front()?;
        let is_free = *barrier <= self.common.borrow().durable || !Rule::OutputsWaitForJournal.holds();
        is_free.then(|| self.held.pop_front())?.map(|(_, output)| output)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn holds_forward(&self) -> bool {
        self.held.iter().any(|(_, output)| matches!(output, Held::Forward { .. }))
    }

    fn write(&mut self, record: Record, installed: Option<Box<MemberBase>>) -> u64 {
        let mut common = self.common.borrow_mut();
        common.records.push(ShardRecord {
            shard: self.shard.into(),
            replica: self.replica,
            record,
            installed,
        });
        self.last_batch = common.next_batch;
        self.last_batch
    }
}

/// The node's end of a gate.
pub(super) struct Port<S: StateMachine>(pub(super) Rc<RefCell<Gate<S>>>);

impl<S: StateMachine> Port<S> {
    fn hold(&self, output: Held<S>) {
        self.0.borrow_mut().hold(output);
    }
}

impl<S: StateMachine> Network for Port<S> {
    fn send(&mut self, _: &mut RawNode<Log>, mut messages: Vec<Message>) {
        for message in messages.extract_if(.., |message| message.get_msg_type() == MessageType::MsgSnapshot) {
            self.hold(Held::LogJob(LogJob::SendSnapshot(Box::new(message))));
        }
        self.hold(Held::Messages(messages));
    }

    fn forward(&mut self, leader: u64, number: u64, batch: Bytes) {
        self.hold(Held::Forward { leader, number, batch });
    }

    fn publish(&mut self, view: View) {
        let gate = &mut *self.0.borrow_mut();
        view.membership.members.iter().for_each(|(id, member)| gate.add_home(*id, member.home));
        // What is held may still be for a replica that was removed.
        if gate.homes.len() >= view.membership.members.len() && gate.held.is_empty() {
            let removed = view.membership.removed.iter().filter(|id| gate.homes.remove(id).is_some());
            gate.new_homes.extend(removed.map(|id| (*id, None)));
        }
        gate.hold(Held::View(Box::new(view)));
    }

    fn is_connected(&self, id: u64) -> bool {
        let gate = self.0.borrow();
        gate.home_of(id).is_some_and(|home| gate.common.borrow().connected.contains(&home))
    }
}

impl<S: StateMachine> Store for Port<S> {
    fn persist(&mut self, record: &Record) -> io::Result<()> {
        let mut gate = self.0.borrow_mut();
        gate.barrier = gate.write(record.clone(), None);
        Ok(())
    }

    fn begin_persist(&mut self, record: Record) -> io::Result<()> {
        let mut gate = self.0.borrow_mut();
        let batch = gate.write(record, None);
        gate.in_flight.push_back(batch);
        Ok(())
    }

    fn persisted(&mut self, all: bool) -> io::Result<u64> {
        let gate = &mut *self.0.borrow_mut();
        let durable = if all { u64::MAX } else { gate.common.borrow().durable };
        let count = gate.in_flight.partition_point(|batch| *batch <= durable);
        gate.barrier = gate.in_flight.drain(..count).fold(gate.barrier, u64::max);
        gate.persisted += count as u64;
        Ok(gate.persisted)
    }

    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
        let gate = self.0.borrow();
        let file = gate.examined.iter().find(|file| file.snapshot.index == snapshot.index);
        Ok(Checkpoint {
            snapshot,
            ..file.expect("a snapshot is installed in the turn that brings it").clone()
        })
    }

    fn install(&mut self, Manifest { base, hard_state, .. }: Manifest<MemberBase>) -> Result<(), Failure> {
        let mut gate = self.0.borrow_mut();
        gate.barrier = gate.write(Record { hard_state, entries: Vec::new() }, Some(Box::new(base)));
        Ok(())
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        match job {
            Job::Probe => self.0.borrow_mut().is_probing = true,
            job => self.hold(Held::LogJob(LogJob::Request(LogRequest::Job(job)))),
        }
    }

    /// The registry has the sum of all logs.
    fn usage(&self) -> Usage {
        Usage::default()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.borrow().common.borrow().registry.budget().free_bytes.load(Relaxed))
    }

    /// A received file was examined, and the thread of the own logs reports the loss of the checkpoint's file.
    fn has_snapshot(&self, _: u64) -> io::Result<bool> {
        Ok(true)
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn Read + Send>> {
        let (sender, opened) = channel();
        self.hold(Held::LogJob(LogJob::OpenSnapshot(index, sender)));
        Ok(Box::new(AwaitedFile { opened, file: None }))
    }

    /// The thread of the own logs does that.
    fn cancel_backups(&mut self, _: u64) -> bool {
        false
    }

    /// A later removal could hit the same snapshot, received again. So the file stays until the next checkpoint or start.
    fn remove_snapshot(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Its first read waits until another thread has opened the file.
struct AwaitedFile {
    opened: Receiver<io::Result<Box<dyn Read + Send>>>,
    file: Option<Box<dyn Read + Send>>,
}

impl Read for AwaitedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(file) => file.read(buffer),
            None => {
                let ended = |_| io::Error::other("the member has not opened the snapshot");
                self.file.insert(self.opened.recv().map_err(ended)??).read(buffer)
            }
        }
    }
}
