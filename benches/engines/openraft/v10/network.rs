//! What the baselines for openraft 0.10 share: each implements only [`Calls`].

use std::fmt::Display;

use futures_util::{Stream, StreamExt, stream};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};

use super::memory::Types;

pub(crate) type Append = AppendEntriesRequest<Types>;
pub(crate) type Called<T> = Result<T, RPCError<Types>>;
pub(crate) type Appended = Called<AppendResult<Types>>;

/// An [`AppendResult`] in the form that can be serialized.
pub(crate) type WireResult = StreamAppendResult<Types>;

pub(crate) fn to_wire(result: AppendResult<Types>) -> WireResult {
    result.map_err(Into::into)
}

pub(crate) fn from_wire(result: WireResult) -> AppendResult<Types> {
    result.map_err(Into::into)
}

pub(crate) fn unreachable(error: impl Display) -> RPCError<Types> {
    Unreachable::from_string(error.to_string()).into()
}

/// The calls of one member to another.
pub(crate) trait Calls: Send + Sync + 'static {
    fn append(
        &self,
        input: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> impl Future<Output = Called<BoxStream<'_, Appended>>> + Send;

    fn vote(&self, request: VoteRequest<Types>) -> impl Future<Output = Called<VoteResponse<Types>>> + Send;
}

pub(crate) struct Client<C>(pub(crate) C);

impl<C: Calls> RaftNetworkV2<Types> for Client<C> {
    type SnapshotData = std::io::Cursor<Vec<u8>>;

    async fn append_entries(&mut self, rpc: Append, _: RPCOption) -> Appended {
        let mut results = self.0.append(stream::iter([rpc])).await?;
        results.next().await.ok_or_else(|| unreachable("no response"))?
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Called<BoxStream<'s, Appended>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        Box::pin(self.0.append(input))
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, _: RPCOption) -> Called<VoteResponse<Types>> {
        self.0.vote(rpc).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, Self::SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(unreachable("no member needs a snapshot here").into())
    }
}
