//! What a node needs of the world around it. `system` and the simulator both provide it.

use std::io;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::Message;
use raftring::metrics::MemberMetrics;

use super::conf_change_requests::ConfChangeRequest;
use super::log::Log;
use super::placement::Target;
use super::reads::Reader;
use super::shared_reads::SharedReads;
use super::view::View;
use super::waits::Wait;
use super::writes::Forwarded;
use crate::apply::progress::Progress;
use crate::apply::work::{Caller, Read, Report, Work};
use crate::pending::Reply;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Done, Job, Usage};
use crate::wire::command::Command;
use crate::wire::hello::Joiner;
use crate::{Failure, Refusal, StateMachine};

pub(crate) trait Network {
    /// Sends each MsgSnap with its snapshot file. An [`Input::SnapshotIsLost`] follows if that cannot be read.
    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>);
    /// Sends a batch of commands to the leader. An [`Input::Responded`] follows, whatever happens.
    fn forward(&mut self, leader: u64, number: u64, batch: Bytes);
    /// Called when the members or the leader have changed, and at each tick.
    fn publish(&mut self, view: View);
    /// True if the transport has a connection with this member.
    fn is_connected(&self, id: u64) -> bool;
    fn metrics(&self) -> Option<&MemberMetrics> {
        None
    }
}

pub(crate) trait Store {
    /// Returns when this record and all earlier records survive a crash.
    fn persist(&mut self, record: &Record) -> io::Result<()>;
    /// Persists a record in the background.
    fn begin_persist(&mut self, record: Record) -> io::Result<()>;
    /// How many records of `begin_persist` survive a crash. With `all`, waits until all do.
    fn persisted(&mut self, all: bool) -> io::Result<u64>;
    /// Describes the file of a received snapshot.
    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure>;
    /// Replaces the log by an empty one with this manifest, when all earlier records and jobs are done.
    fn install(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure>;
    /// Runs a job in the background. An [`Input::Store`] follows.
    fn submit(&mut self, job: Job<MemberBase>);
    fn usage(&self) -> Usage;
    fn free_bytes(&self) -> io::Result<u64>;
    fn has_snapshot(&self, index: u64) -> io::Result<bool>;
    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>>;
    /// If less than the reserve is free, fails the readers of `open_snapshot` that keep more. Returns true if there was one.
    fn cancel_backups(&mut self, reserve: u64) -> bool;
    fn remove_snapshot(&mut self, index: u64) -> io::Result<()>;
}

/// Everything around a node.
pub(crate) struct Ports<S: StateMachine> {
    pub(crate) network: Box<dyn Network>,
    pub(crate) store: Box<dyn Store>,
    pub(crate) applier: Sender<Vec<Work<S>>>,
    /// The node opens it. Its owner closes it after the node is dropped, because it keeps the applier's queue open.
    pub(crate) shared_reads: Arc<Mutex<SharedReads<S>>>,
    pub(crate) progress: Arc<Progress>,
    /// The size of the volume with the data directory.
    pub(crate) volume_bytes: u64,
}

/// What arrives at a node besides raft's messages.
pub(crate) enum Input<S: StateMachine> {
    /// With a term, it is applied in that term or never.
    Command(Command, Option<u64>, Caller<S::Answer>),
    Read(Reader<S>),
    StaleRead(Read<S>),
    Wait(Wait),
    /// About the member at a URL.
    ConfChange(ConfChangeRequest, String, Reply<()>),
    AnnounceStop,
    /// Makes the member at a URL the leader.
    Transfer(String, Reply<()>),
    /// Commands of another member. The response is empty if they are in the log. Otherwise it is the cause, or there is
    /// none.
    Batch {
        from: u64,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
    Responded {
        number: u64,
        outcome: Forwarded,
    },
    /// The file of the snapshot at this index is missing or damaged.
    SnapshotIsLost(u64),
    Join(Joiner),
    Applier(Result<Report, Failure>),
    Store(Result<Done, Failure>),
    /// Another member has connected to the URL to which this one is moving.
    Reached,
    /// Another member has applied the removal of this one.
    Removed,
    /// The member at this URL leads a cluster that was recovered from this one.
    Superseded(String),
    /// Where the replicas of this shard belong.
    Place(Target),
    /// The journal will soon copy this shard's entries to its own log.
    FlushIsNear,
}

impl<S: StateMachine> Input<S> {
    /// No node gets it. A caller learns why.
    pub(crate) fn refuse(self, refusal: Refusal) {
        match self {
            Self::Command(_, _, caller) => caller.fail(refusal.into()),
            Self::Read(read) => read.fail(refusal),
            Self::StaleRead(read) => read(Err(refusal.into())),
            Self::Wait(Wait::Leading(reply)) => reply.send(Err(refusal.into())),
            Self::Wait(Wait::Deposed(_, reply))
            | Self::ConfChange(_, _, reply)
            | Self::Transfer(_, reply) => reply.send(Err(refusal.into())),
            _ => {}
        }
    }
}
