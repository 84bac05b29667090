//! The two sides of a node: the [`Input`]s that it gets, and the [`Executor`] that takes its outputs.

use std::io;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::Message;
use raftring::metrics::MemberMetrics;

use super::delay::SharedMeter;
use crate::apply::progress::Progress;
use crate::apply::work::{Caller, Read, Report, Work};
use crate::group::calls::reads::Reader;
use crate::group::calls::shared_reads::SharedReads;
use crate::group::calls::waits::Wait;
use crate::group::calls::writes::Forwarded;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::membership::placement::Target;
use crate::group::status::view::View;
use crate::group::storage::log::Log;
use crate::metrics::Metrics;
use crate::pending::Reply;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Done, Job, Usage};
use crate::wire::command::Command;
use crate::wire::health::LeaderFitness;
use crate::wire::hello::Joiner;
use crate::{Failure, Refusal, StateMachine};

/// A node's only way to the network, the log and the state machine.
///
/// Raft requires that some writes are durable before the node acts on them: a vote before its response, for example. The node
/// marks such a write with a **write barrier**: *no output after the barrier takes effect before all records so far are durable.*
/// The node goes on at once as if the records were durable, and a crash in between looks like a crash before the write.
///
/// A `Member` meets this contract by blocking in the call: see [`BlockingExecutor`](super::blocking_executor::BlockingExecutor). A
/// shard shares its thread, so its executor returns at once and holds the later outputs back: see `shards/worker/barrier.rs`.
pub(crate) trait Executor<S: StateMachine> {
    // Writes to the log.

    /// Appends a record, and sets a write barrier.
    fn append_with_barrier(&mut self, record: &Record) -> io::Result<()>;
    /// Appends a record in the background. Later outputs do not wait for the record.
    fn append_async(&mut self, record: Record) -> io::Result<()>;
    /// Returns how many records of `append_async` are durable, or precede a write barrier.
    fn count_persisted(&mut self) -> io::Result<u64>;
    /// Sets a write barrier after the records of `append_async`, and returns the number of all these records.
    fn barrier_after_appends(&mut self) -> io::Result<u64>;
    /// Replaces the log by an empty log with this manifest, and sets a write barrier. Earlier records and jobs take effect first.
    fn install_with_barrier(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure>;

    // Outputs. Each one takes effect only after the last write barrier.

    /// Sends messages, each MsgSnap with its snapshot file. An [`Input::SnapshotIsLost`] follows if that file cannot be read.
    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>);
    /// Sends a batch of commands to the leader. An [`Input::Responded`] follows, whatever happens.
    fn forward(&mut self, leader: u64, number: u64, batch: Bytes);
    /// Publishes the node's state to other threads. The node calls this when the members or the leader change, and at each tick.
    fn publish(&mut self, view: View);
    /// Appends work to the applier's queue.
    fn queue_work(&mut self, work: Vec<Work<S>>);
    /// Reads or truncates the log in the background. An [`Input::Store`] follows. Probes go to [`OwnDisk::begin_probe`].
    fn submit(&mut self, job: Job<MemberBase>);
    /// Opens the snapshot file at this index for a backup, before any later job can remove the file.
    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>>;

    // Queries.

    /// Describes the file of a received snapshot.
    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure>;
    /// Returns the free bytes of the volume with the data directory.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Returns true if the transport has a connection with this peer.
    fn is_connected(&self, id: u64) -> bool;
    /// Returns [`Sharded::frees_space`](crate::Sharded::frees_space). Only a shard can be full and still take entries.
    fn frees_space(&self, _write: &[u8]) -> bool {
        false
    }

    // Capabilities that only a `Member` has. They bypass the write barrier, so only an executor that blocks may offer them.

    fn own_disk(&mut self) -> Option<&mut dyn OwnDisk> {
        None
    }

    /// Returns the applier's queue, if other threads may add confirmed reads to it. Otherwise all reads pass `queue_work`.
    fn direct_queue(&self) -> Option<Sender<Vec<Work<S>>>> {
        None
    }

    fn raft_metrics(&self) -> Option<&MemberMetrics> {
        None
    }

    fn metrics(&self) -> Option<&Metrics> {
        None
    }
}

/// The upkeep of a data directory, which a node does only if it has that directory to itself.
///
/// Shards share their disk, so their member does this work once for all of them: the worker probes the journal, the registry
/// adds up the logs, and the thread of the own logs checks snapshot files and cancels backups.
pub(crate) trait OwnDisk {
    fn usage(&self) -> Usage;
    /// Checks in the background whether the disk works. An [`Input::Store`] follows.
    fn begin_probe(&mut self);
    fn has_snapshot(&self, index: u64) -> io::Result<bool>;
    fn remove_snapshot(&mut self, index: u64) -> io::Result<()>;
    /// If less than `reserve` bytes are free, fails the backups whose open files occupy space. Returns true if there was one.
    fn cancel_backups(&mut self, reserve: u64) -> bool;
}

/// Everything that a node is connected to.
pub(crate) struct Ports<S: StateMachine> {
    pub(crate) executor: Box<dyn Executor<S>>,
    /// The node opens the shared reads. Their owner closes them after dropping the node, because they keep the
    /// applier's queue open.
    pub(crate) shared_reads: Arc<Mutex<SharedReads<S>>>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) meter: SharedMeter,
    /// The size of the volume with the data directory.
    pub(crate) volume_bytes: u64,
}

/// What arrives at a node besides Raft messages.
pub(crate) enum Input<S: StateMachine> {
    /// A command to propose. A command with a term is fenced: it is applied in that term or never.
    Command(Command, Option<u64>, Caller<S::Answer>),
    Read(Reader<S>),
    StaleRead(Read<S>),
    Wait(Wait),
    /// A request about the member at this URL.
    ConfChange(ConfChangeRequest, String, Reply<()>),
    /// Holds the version of the application, or releases it.
    HoldAppVersion(bool, Reply<()>),
    /// Without shards, a check has found that the state differs at this write index, or that it is equal. The reply waits until
    /// that is durable.
    SetDifference(Option<u64>, Reply<()>),
    AnnounceStop,
    /// Makes the member at this URL the leader.
    TransferLeadership(String, Reply<()>),
    /// Commands that another member has forwarded. The response is empty if the commands are in the log. Otherwise the response
    /// is the cause, or `respond` is dropped.
    Batch {
        from: u64,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
    /// The outcome of [`Executor::forward`] for the batch with this number.
    Responded {
        number: u64,
        outcome: Forwarded,
    },
    /// The file of the snapshot at this index is missing or damaged.
    SnapshotIsLost(u64),
    Join(Joiner),
    Applier(Result<Report, Failure>),
    /// The result of a background job on the log.
    Store(Result<Done, Failure>),
    /// Another member has connected to the new URL of this member.
    Reached,
    /// Another member has applied the removal of this member.
    Removed,
    /// The peers refuse this process, because another one runs as this member.
    TwinIsMember,
    /// The member at this URL leads a cluster that was recovered from this cluster.
    Superseded(String),
    /// Where the replicas of this shard belong.
    Place(Target),
    /// What the supervisor of a member with shards has found out. It arrives about once a tick.
    LeaderFitness(LeaderFitness),
    /// This shard's write buffer will soon be flushed to its own log.
    FlushIsNear,
}

impl<S: StateMachine> Input<S> {
    /// Drops an input that no node will get. If the input has a caller, that caller gets the refusal.
    pub(crate) fn refuse(self, refusal: Refusal) {
        match self {
            Self::Command(_, _, caller) => caller.fail(refusal.into()),
            Self::Read(read) => read.fail(refusal),
            Self::StaleRead(read) => read(Err(refusal.into())),
            Self::Wait(Wait::Leading(reply)) => reply.send(Err(refusal.into())),
            Self::Wait(Wait::Deposed(_, reply))
            | Self::ConfChange(_, _, reply)
            | Self::HoldAppVersion(_, reply)
            | Self::SetDifference(_, reply)
            | Self::TransferLeadership(_, reply) => reply.send(Err(refusal.into())),
            _ => {}
        }
    }
}
