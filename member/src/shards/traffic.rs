//! What arrives at a worker, and what leaves it.

use std::sync::Arc;

use bytes::Bytes;
use raftring::raftpb::Message;
use raftring::{MemberId, SnapshotStatus};

use super::barrier::LogJob;
use super::journal::ShardRecord;
use super::logs::LogReport;
use super::member_reports::MemberReports;
use super::relay::{Relayed, ShardCall};
use super::relay_server::Incoming;
use super::table::Table;
use crate::apply::progress::Progress;
use crate::apply::work::Work;
use crate::group::ports::Input;
use crate::group::raft_state::StartLog;
use crate::group::writes::Forwarded;
use crate::wire::relay::RelayRequest;
use crate::{Failure, Sharded};

pub(crate) enum WorkerInput<S: Sharded> {
    Shard(u16, ShardEvent<S>),
    /// The batches of this worker up to this one are durable.
    Durable(u64),
    /// This member has refused a connection.
    Refused(u64),
    Table(Arc<Table>),
    Reports(Arc<MemberReports>),
    AnnounceStop,
    Stop,
}

pub(crate) enum ShardEvent<S: Sharded> {
    /// Its state machine has been opened.
    Start(Box<Resumed>),
    /// Its state machine has failed, or could not be opened.
    Failed(Failure),
    Call(ShardCall),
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
    pub(crate) log_jobs: Vec<(u16, LogJob)>,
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
