//! The local raft, as client requests use it.

use futures_util::future::BoxFuture;
use openraft::error::Fatal;
use openraft::impls::OneshotResponder;
use openraft::{Raft, RaftTypeConfig};
use raftring::MemberId;
use raftring_openraft_shared::{Addresses, ForwardError, Outcome, Replica};

/// Waits until this raft has stopped, and returns why: a storage error, a panic, or `Raft::shutdown`.
///
/// A stopped raft never resumes, and its metrics and state machine keep their last values. A server should
/// exit with the error, so that its supervisor restarts it.
pub async fn stopped<C: RaftTypeConfig>(raft: &Raft<C>) -> Fatal<C::NodeId> {
    // These metrics do not change with each write.
    let mut metrics = raft.server_metrics();
    while metrics.changed().await.is_ok() {}
    // A raft that panics reports nothing.
    raft.metrics().borrow().running_state.clone().err().unwrap_or(Fatal::Panicked)
}

/// The index of a write and its response, or why there are none.
type Proposed<C> = Result<(u64, <C as RaftTypeConfig>::R), Outcome>;

/// The raft of this member.
pub(crate) struct Local<C: RaftTypeConfig> {
    pub(crate) raft: Raft<C>,
    pub(crate) addresses: Addresses<C::NodeId, C::Node>,
    /// Calls `Raft::client_write`, which exists only for some responders.
    write: fn(&Raft<C>, C::D) -> BoxFuture<'_, Proposed<C>>,
}

impl<C: RaftTypeConfig> Clone for Local<C> {
    fn clone(&self) -> Self {
        Self { raft: self.raft.clone(), addresses: self.addresses.clone(), write: self.write }
    }
}

impl<C: RaftTypeConfig> Local<C> {
    pub(crate) fn new(raft: Raft<C>) -> Self
    where
        C: RaftTypeConfig<Responder = OneshotResponder<C>>,
    {
        Self { raft, addresses: Addresses::default(), write: client_write }
    }

    pub(crate) fn with_addresses(self, addresses: Addresses<C::NodeId, C::Node>) -> Self {
        Self { addresses, ..self }
    }

    pub(crate) fn without_writes(raft: Raft<C>) -> Self {
        const REASON: &str = "the leader is served without writes";
        Self {
            raft,
            addresses: Addresses::default(),
            write: |_, _| Box::pin(async { Err(Outcome::Unsupported(REASON.to_owned())) }),
        }
    }
}

fn client_write<C>(raft: &Raft<C>, write: C::D) -> BoxFuture<'_, Proposed<C>>
where
    C: RaftTypeConfig<Responder = OneshotResponder<C>>,
{
    Box::pin(async move {
        // `ForwardToLeader` is also the error for an entry that was replaced here, and that others may still commit.
        let written = raft.client_write(write).await.map_err(|_| Outcome::Unknown)?;
        Ok((written.log_id.index, written.data))
    })
}

impl<C: RaftTypeConfig<NodeId: Into<MemberId>>> Replica for Local<C> {
    type Write = C::D;
    type Response = C::R;

    fn leader(&self) -> Result<Option<MemberId>, ForwardError> {
        let metrics = self.raft.metrics();
        metrics.has_changed().map_err(|_| ForwardError::Stopped)?;
        Ok(metrics.borrow().current_leader.clone().map(Into::into))
    }

    async fn write(&self, write: C::D) -> Proposed<C> {
        if !self.raft.metrics().borrow().state.is_leader() {
            return Err(Outcome::NotLeader);
        }
        (self.write)(&self.raft, write).await
    }

    async fn read_index(&self) -> Outcome {
        match self.raft.get_read_log_id().await {
            Ok((Some(read), _)) => Outcome::Done(read.index, Vec::new()),
            _ => Outcome::NotLeader,
        }
    }

    async fn applied(&self, index: u64) -> bool {
        self.raft.wait(None).applied_index_at_least(Some(index), "a read").await.is_ok()
    }
}
