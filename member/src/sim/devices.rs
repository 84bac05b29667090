//! The network and the store of a simulated node.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::{Message, MessageType};
use raftring::internals::take_shared;

use super::SimDir;
use crate::Failure;
use crate::disk::Dir as _;
use crate::group::blocking_executor::{Network, Store};
use crate::group::ports::OwnDisk;
use crate::group::status::view::View;
use crate::group::storage::log::Log;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Done, Job, Usage};
use crate::wal::writer::Writer;

pub(super) enum Output {
    /// A Raft message. A MsgSnap comes with its snapshot file, unless that file is gone.
    Message(Box<Message>, Option<Vec<u8>>),
    Batch {
        leader: u64,
        number: u64,
        body: Bytes,
    },
}

/// The handle through which a node and the simulator share the node's [`Devices`].
#[derive(Clone)]
pub(super) struct Io(pub(super) Rc<RefCell<Devices>>);

pub(super) struct Devices {
    dir: SimDir,
    writer: Writer<SimDir, MemberBase>,
    pub(super) jobs: VecDeque<Job<MemberBase>>,
    pub(super) done: Vec<Result<Done, Failure>>,
    /// The records that a save thread would write next, merged into one.
    pub(super) waiting: Option<Record>,
    /// How many asynchronous writes were begun, and how many of them are durable.
    begun: u64,
    persisted: u64,
    /// The error of an asynchronous write. No further write follows it.
    error: Option<io::ErrorKind>,
    /// True if the raft thread has waited for the disk.
    pub(super) has_waited: bool,
    pub(super) outputs: Vec<Output>,
    /// The member with which the transport has no connection.
    pub(super) unreachable: Option<u64>,
    pub(super) view: View,
}

impl Io {
    pub(super) fn new(dir: &SimDir, writer: Writer<SimDir, MemberBase>) -> Self {
        Self(Rc::new(RefCell::new(Devices {
            dir: dir.clone(),
            writer,
            jobs: VecDeque::new(),
            done: Vec::new(),
            waiting: None,
            begun: 0,
            persisted: 0,
            error: None,
            has_waited: false,
            outputs: Vec::new(),
            unreachable: None,
            view: View::default(),
        })))
    }
}

impl Devices {
    /// Does the work of the save thread.
    pub(super) fn write_waiting(&mut self) {
        if let Some(record) = self.waiting.take()
            && self.error.is_none()
        {
            match self.writer.write(&record) {
                Ok(()) => self.persisted = self.begun,
                Err(error) => self.error = Some(error.kind()),
            }
        }
    }

    /// Does one job of the thread for segments. That thread exits after a failure.
    pub(super) fn run_job(&mut self) {
        if let Some(job) = self.jobs.pop_front() {
            let done = self.writer.segments.run(job);
            if done.is_err() {
                self.jobs.clear();
            }
            self.done.push(done);
        }
    }

    /// Sends an output. The simulated code runs on after the power has failed, but nothing leaves the machine then.
    pub(super) fn output(&mut self, output: Output) {
        if !self.dir.disk.has_failed() {
            self.outputs.push(output);
        }
    }
}

/// Returns what the receivers get from `raft_rs::send`.
fn with_shared_appends(raft: &mut RawNode<Log>, mut messages: Vec<Message>) -> Vec<Message> {
    for shared in take_shared(raft, &mut messages) {
        for &to in &shared.to {
            messages.extend(shared.appends.iter().map(|append| Message { to, ..append.clone() }));
        }
    }
    messages
}

impl Network for Io {
    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>) {
        let way = |message: &Message| (message.to, message.get_msg_type());
        let ways = Vec::from_iter(messages.iter().map(way));
        let mut messages = VecDeque::from(with_shared_appends(raft, messages));
        let mut devices = self.0.borrow_mut();
        // The messages leave in the order of raft-rs, so that sharing an append does not change the run of a seed.
        for wanted in ways {
            let at = messages.iter().position(|message| way(message) == wanted);
            let Some(message) = at.and_then(|at| messages.remove(at)) else { continue };
            let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            let name = is_snapshot.then(|| snapshot_file::name(message.get_snapshot().get_metadata().index));
            let file = name.and_then(|name| devices.dir.read(&name));
            devices.output(Output::Message(Box::new(message), file));
        }
    }

    fn forward(&mut self, leader: u64, number: u64, body: Bytes) {
        self.0.borrow_mut().output(Output::Batch { leader, number, body });
    }

    fn is_connected(&self, id: u64) -> bool {
        self.0.borrow().unreachable != Some(id)
    }

    fn publish(&mut self, view: View) {
        self.0.borrow_mut().view = view;
    }
}

impl Store for Io {
    fn persist(&mut self, record: &Record) -> io::Result<()> {
        self.persisted(true)?;
        self.0.borrow_mut().writer.write(record)
    }

    fn begin_persist(&mut self, record: Record) -> io::Result<()> {
        self.persisted(false)?;
        let mut devices = self.0.borrow_mut();
        devices.waiting.get_or_insert_default().extend(record);
        devices.begun += 1;
        Ok(())
    }

    fn persisted(&mut self, all: bool) -> io::Result<u64> {
        let mut devices = self.0.borrow_mut();
        if all {
            devices.has_waited = true;
            devices.write_waiting();
        }
        devices.error.map_or(Ok(devices.persisted), |error| Err(error.into()))
    }

    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
        snapshot_file::checkpoint(&self.0.borrow().dir, snapshot)
    }

    fn install(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure> {
        self.persisted(true)?;
        let mut devices = self.0.borrow_mut();
        while !devices.jobs.is_empty() {
            devices.run_job();
        }
        devices.writer.install(manifest)
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        self.0.borrow_mut().jobs.push_back(job);
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.0.borrow().dir.free_bytes()
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>> {
        let bytes = self.0.borrow().dir.read(&snapshot_file::name(index));
        Ok(Box::new(io::Cursor::new(bytes.ok_or(io::ErrorKind::NotFound)?)))
    }
}

impl OwnDisk for Io {
    fn usage(&self) -> Usage {
        self.0.borrow().writer.segments.usage()
    }

    fn begin_probe(&mut self) {
        self.submit(Job::Probe);
    }

    fn has_snapshot(&self, index: u64) -> io::Result<bool> {
        self.0.borrow().dir.has(&snapshot_file::name(index))
    }

    fn remove_snapshot(&mut self, index: u64) -> io::Result<()> {
        self.0.borrow().dir.remove(&snapshot_file::name(index))
    }

    /// A simulated backup is a copy in memory, so none occupies space on the disk.
    fn cancel_backups(&mut self, _: u64) -> bool {
        false
    }
}
