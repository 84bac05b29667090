//! The network that the application has had so far: one HTTP request for each RPC.

use std::io::{self, Cursor};

use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, StreamAppendError, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, RaftNetworkFactory};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::to_value;
use tokio::task::JoinHandle;

use crate::both::{Data, Raft};
use crate::http;
use crate::map::Types;

#[derive(Deserialize, Serialize)]
enum Rpc {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Vec<u8>),
}

pub(crate) async fn serve(address: &str, raft: Raft) -> io::Result<JoinHandle<()>> {
    http::serve(address, move |rpc| answer(raft.clone(), rpc)).await
}

async fn answer(raft: Raft, rpc: Rpc) -> io::Result<serde_json::Value> {
    let response = match rpc {
        Rpc::Append(rpc) => {
            let appended = raft.append_entries(rpc).await.map_err(io::Error::other)?;
            to_value(appended.map_err(|error| match error {
                AppendError::Conflict { log_id, .. } => StreamAppendError::<Types>::Conflict(log_id),
                AppendError::HigherVote(vote) => StreamAppendError::HigherVote(vote),
            }))
        }
        Rpc::Vote(rpc) => to_value(raft.vote(rpc).await.map_err(io::Error::other)?),
        Rpc::Snapshot(vote, meta, data) => {
            let snapshot = SnapshotOf::<Types, Data> { meta, snapshot: Cursor::new(data) };
            to_value(raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?)
        }
    };
    Ok(response?)
}

pub(crate) struct Former;

pub(crate) struct FormerClient(String);

impl FormerClient {
    async fn call<T: DeserializeOwned>(&self, rpc: Rpc) -> Result<T, RPCError<Types>> {
        http::post(&self.0, rpc).await.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkFactory<Types> for Former {
    type Network = FormerClient;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> FormerClient {
        FormerClient(node.addr.clone())
    }
}

impl RaftNetworkV2<Types> for FormerClient {
    type SnapshotData = Data;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let appended: Result<_, StreamAppendError<Types>> = self.call(Rpc::Append(rpc)).await?;
        Ok(appended.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Rpc::Vote(rpc)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Data>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.call(Rpc::Snapshot(vote, snapshot.meta, snapshot.snapshot.into_inner())).await?)
    }
}
