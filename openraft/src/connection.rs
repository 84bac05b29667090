//! The RPC client for one member.
//!
//! openraft takes a response as proof that the peer followed this leader when the request was sent. Linearizable reads,
//! lease reads and `last_quorum_acked` depend on that time. openraft matches responses to requests by log ID, and an
//! append that carries only a commit index ends at the same ID as its predecessor. So of several appends in flight that
//! end at one ID, the network reports only the last response.

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::{Either, select};
use futures_util::stream::{self, Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::{OptionalSend, RaftTypeConfig, StorageError};
use raftring::{MemberId, StreamKind};
use raftring_openraft_shared::wire::{self, Append};
use raftring_openraft_shared::{Client, Failure, Network, Rejected, SnapshotFailure};
use tokio::io::{AsyncRead, AsyncSeek};

use crate::network::V010;

/// openraft's RPC client for one member.
pub struct Connection<C: RaftTypeConfig, D> {
    client: Arc<Client<V010<C>>>,
    /// The id of this member, once its raft is served.
    own_id: Arc<OnceLock<C::NodeId>>,
    data: PhantomData<fn() -> D>,
}

impl<C: RaftTypeConfig, D> fmt::Debug for Connection<C, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("target", self.client.target()).finish_non_exhaustive()
    }
}

impl<C: RaftTypeConfig, D> Connection<C, D> {
    pub(crate) fn new(
        network: &Network,
        own_id: Arc<OnceLock<C::NodeId>>,
        target: C::NodeId,
        address: &str,
        appends: StreamKind,
    ) -> Self
    where
        C::NodeId: Into<MemberId>,
    {
        Self { client: Arc::new(Client::new(network, target, address, appends)), own_id, data: PhantomData }
    }

    /// True while raftring reaches this member. During a changeover, send over the former network otherwise.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.client.is_linked()
    }

    fn error(&self, failure: Failure, action: RPCTypes) -> RPCError<C> {
        match (failure, self.own_id.get()) {
            (Failure::Timeout(timeout), Some(id)) => {
                Timeout { action, id: id.clone(), target: self.client.target().clone(), timeout }.into()
            }
            (Failure::Timeout(timeout), None) => {
                NetworkError::from_string(format!("no response in {timeout:?}")).into()
            }
            (Failure::Network(reason), _) => NetworkError::from_string(reason).into(),
            (Failure::Unreachable(reason), _) => Unreachable::from_string(reason).into(),
        }
    }
}

impl<C, D> RaftNetworkV2<C> for Connection<C, D>
where
    C: RaftTypeConfig,
    D: AsyncRead + AsyncSeek + OptionalSend + Unpin + 'static,
{
    type SnapshotData = D;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let mut results = self.stream_append(stream::iter([rpc]), option).await?;
        let mut last = Ok(None);
        while let Some(result) = results.next().await {
            last = result?;
        }
        Ok(last)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let input =
                input.map(|AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit }| {
                    Append { vote, prev, entries, commit: leader_commit }
                });
            let this: &'s Self = self;
            let failed = move |failure| this.error(failure, RPCTypes::AppendEntries);
            let mut pipeline = this.client.append(input, option.soft_ttl()).await.map_err(failed)?;
            let results = stream::poll_fn(move |cx| pipeline.poll_next(cx));
            let results: BoxStream<'s, _> = Box::pin(results.map(move |result| {
                Ok(result.map_err(failed)?.map_err(|rejected| match rejected {
                    Rejected::Conflict(log_id) => AppendError::Conflict { log_id, hint: None },
                    Rejected::HigherVote(vote) => AppendError::HigherVote(vote),
                }))
            }));
            Ok(results)
        })
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let answer = self.client.ask(wire::encode_vote(&rpc), option.soft_ttl()).await;
        answer.map_err(|failure| self.error(failure, RPCTypes::Vote))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let answer = self.client.ask(wire::encode_pre_vote(&rpc), option.soft_ttl()).await;
        answer.map_err(|failure| self.error(failure, RPCTypes::Vote))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let answer = self.client.ask(wire::encode_transfer(&req), option.soft_ttl()).await;
        answer.map_err(|failure| self.error(failure, RPCTypes::TransferLeader))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, D>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let SnapshotOf::<C, D> { meta, snapshot } = snapshot;
        let (wanted, time) = (option.snapshot_chunk_size(), option.hard_ttl());
        let sent = self.client.send_snapshot(&vote, &meta, snapshot, wanted, time);
        let sent = match select(pin!(cancel), pin!(sent)).await {
            Either::Left((closed, _)) => return Err(closed.into()),
            Either::Right((sent, _)) => sent,
        };
        sent.map(SnapshotResponse::new).map_err(|failure| match failure {
            SnapshotFailure::Unreadable(error) => StreamingError::StorageError(StorageError::read_snapshot(
                Some(meta.signature()),
                C::err_from_error(&error),
            )),
            SnapshotFailure::Unanswered(failure) => self.error(failure, RPCTypes::InstallSnapshot).into(),
        })
    }
}
