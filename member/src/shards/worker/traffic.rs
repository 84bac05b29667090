//! What arrives at a worker, and what leaves it.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use raftring::SnapshotStatus;
use raftring::raftpb::Message;

use super::barrier::LogJob;
use crate::apply::progress::Progress;
use crate::apply::work::Work;
use crate::group::calls::writes::Forwarded;
use crate::group::ports::Input;
use crate::group::raft_state::StartLog;
use crate::shards::calls::relay::{RequestOutcome, ShardCall};
use crate::shards::calls::relay_server::Incoming;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::storage::journal::ShardRecord;
use crate::shards::storage::logs::LogReport;
use crate::shards::table::Table;
use crate::wire::health::LeaderFitness;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::relay::RelayRequest;
use crate::{Failure, Refusal, Sharded};

pub(crate) enum WorkerInput<S: Sharded> {
    Shard(u16, ShardEvent<S>),
    /// The journal has made this worker's batches durable, up to the batch with this number.
    Durable(u64),
    /// The host of the member with this id has refused a connection.
    Refused(MemberId),
    /// The reference is weak, so the queue keeps no table alive that a later one has replaced.
    Table(Weak<Table>),
    /// The reports of all members, and what follows from them for this member.
    Reports(Arc<MemberReports>, LeaderFitness),
    AnnounceStop,
    Stop,
}

impl<S: Sharded> WorkerInput<S> {
    /// Drops an input that no worker will take. If it is a call, its caller learns why.
    pub(crate) fn refuse(self, refusal: Refusal) {
        match self {
            Self::Shard(_, ShardEvent::Input(input)) => input.refuse(refusal),
            Self::Shard(_, ShardEvent::Call(call)) => call.refuse(refusal),
            _ => {}
        }
    }
}

pub(crate) enum ShardEvent<S: Sharded> {
    /// The state machine is open, so the node can start.
    Start(Box<Resumed>),
    /// The state machine has failed, or the replica could not be opened.
    Failed(Failure),
    /// A write or a query of this member. The replica here takes it, or the relay.
    Call(ShardCall),
    /// An input that only the replica here can take.
    Input(Input<S>),
    /// Raft messages from the member with this id.
    Messages(MemberId, Vec<Message>),
    /// An [`Input::Batch`] that the replica `from` at `member` has forwarded.
    ForwardRequest {
        member: MemberId,
        from: ReplicaId,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
    /// The outcome of a [`Forward`].
    ForwardOutcome {
        replica: ReplicaId,
        number: u64,
        outcome: Forwarded,
    },
    /// Calls that a member has relayed to this one, because it takes this member for the leader.
    RelayRequest(Box<Incoming>),
    /// The outcome of the [`RelayRequest`] with this number.
    RelayOutcome(u64, RequestOutcome),
    Unreachable(ReplicaId),
    SnapshotSent(ReplicaId, SnapshotStatus),
    Log(LogReport),
}

/// What a node needs to start, once its state machine has replayed the committed entries.
pub(crate) struct Resumed {
    pub(crate) log: StartLog,
    pub(crate) progress: Arc<Progress>,
    pub(crate) logger: slog::Logger,
}

/// What the write barriers of a worker have released in one turn. Each `u16` is a shard.
pub(crate) struct Outputs<S: Sharded> {
    /// Routes for the transport: a replica and its member, or `None` if the replica is gone.
    pub(crate) routes: Vec<(u16, ReplicaId, Option<MemberId>)>,
    pub(crate) messages: Vec<(u16, Message)>,
    pub(crate) forwards: Vec<Forward>,
    /// Calls for the member with a shard's leader, which may be this one. A [`ShardEvent::RelayOutcome`] must follow each request.
    pub(crate) relays: Vec<(MemberId, RelayRequest)>,
    pub(crate) work: Vec<(u16, Vec<Work<S>>)>,
    pub(crate) log_jobs: Vec<(u16, LogJob)>,
    /// The next batch for the journal, with its number. A batch without records probes the disk.
    pub(crate) batch: Option<(u64, Vec<ShardRecord>)>,
    /// The shards whose replica the table has dropped. Their state machines must be dropped, and then their directories deleted.
    pub(crate) closed: Vec<u16>,
}

/// A request to the member with a shard's leader. A [`ShardEvent::ForwardOutcome`] with its number must follow.
pub(crate) struct Forward {
    pub(crate) shard: u16,
    pub(crate) replica: ReplicaId,
    pub(crate) member: MemberId,
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}
