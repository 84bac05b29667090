//! openraft 0.9 on tonic: one call for each request, because 0.9 sends one append at a time. Connections and
//! encoding are the same as for 0.10.

use std::io;
use std::net::TcpListener;

use openraft_09::error::{InstallSnapshotError, RPCError, RaftError, Unreachable};
use openraft_09::network::RPCOption;
use openraft_09::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft_09::{BasicNode, Raft, RaftNetwork, RaftNetworkFactory};
use tonic::transport::Channel;

use super::memory::Types;
use crate::grpc::{APPEND, VOTE, call, connect, listen, respond, status};

type Failure<E = RaftError<u64>> = RPCError<u64, BasicNode, E>;

/// Serves the requests of the other members.
pub(crate) fn serve(listener: TcpListener, raft: Raft<Types>) -> io::Result<()> {
    listen(listener, move |request| {
        let raft = raft.clone();
        match request.uri().path() {
            APPEND => respond(request, async move |append| raft.append_entries(append).await.map_err(status)),
            _ => respond(request, async move |vote| raft.vote(vote).await.map_err(status)),
        }
    })
}

pub(crate) struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Connection {
        Connection(connect(&node.addr))
    }
}

pub(crate) struct Connection(Channel);

impl RaftNetwork<Types> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure> {
        Ok(call(&self.0, APPEND, rpc).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _: RPCOption) -> Result<VoteResponse<u64>, Failure> {
        Ok(call(&self.0, VOTE, rpc).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<RaftError<u64, InstallSnapshotError>>> {
        Err(Unreachable::new(&io::Error::other("no member needs a snapshot here")).into())
    }
}
