//! The network that the application has had so far: one HTTP request for each RPC.

use std::io;

use openraft::error::{InstallSnapshotError, RaftError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetwork, RaftNetworkFactory};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::to_value;
use tokio::task::JoinHandle;

use crate::both::{Error, Raft};
use crate::http;
use crate::map::Types;

#[derive(Deserialize, Serialize)]
enum Rpc {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<u64>),
    Snapshot(InstallSnapshotRequest<Types>),
}

pub(crate) async fn serve(address: &str, raft: Raft) -> io::Result<JoinHandle<()>> {
    http::serve(address, move |rpc| answer(raft.clone(), rpc)).await
}

async fn answer(raft: Raft, rpc: Rpc) -> io::Result<serde_json::Value> {
    let response = match rpc {
        Rpc::Append(rpc) => to_value(raft.append_entries(rpc).await.map_err(io::Error::other)?),
        Rpc::Vote(rpc) => to_value(raft.vote(rpc).await.map_err(io::Error::other)?),
        Rpc::Snapshot(rpc) => to_value(raft.install_snapshot(rpc).await.map_err(io::Error::other)?),
    };
    Ok(response?)
}

pub(crate) struct Former;

pub(crate) struct FormerClient(String);

impl FormerClient {
    #[expect(clippy::result_large_err, reason = "the error is openraft's")]
    async fn call<T: DeserializeOwned, E: std::error::Error>(&self, rpc: Rpc) -> Result<T, Error<E>> {
        http::post(&self.0, rpc).await.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkFactory<Types> for Former {
    type Network = FormerClient;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> FormerClient {
        FormerClient(node.addr.clone())
    }
}

impl RaftNetwork<Types> for FormerClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Error> {
        self.call(Rpc::Append(rpc)).await
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _: RPCOption) -> Result<VoteResponse<u64>, Error> {
        self.call(Rpc::Vote(rpc)).await
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Error<RaftError<u64, InstallSnapshotError>>> {
        self.call(Rpc::Snapshot(rpc)).await
    }
}
