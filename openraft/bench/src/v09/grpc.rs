//! openraft 0.9 on tonic: one call for each request, because 0.9 sends one append at a time. Connections and
//! encoding are the same as for 0.10.

use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use openraft_09::error::{InstallSnapshotError, RPCError, RaftError, Unreachable};
use openraft_09::network::RPCOption;
use openraft_09::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft_09::{BasicNode, Raft, RaftNetwork, RaftNetworkFactory};
use serde::{Serialize, de::DeserializeOwned};
use tonic::body::Body;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

use super::memory::Types;
use crate::grpc::{APPEND, Postcard, VOTE, incoming, status};

type Failure<E = RaftError<u64>> = RPCError<u64, BasicNode, E>;

/// Serves the requests of the other members.
#[derive(Clone)]
struct Service(Raft<Types>);

struct Append(Raft<Types>);
struct Vote(Raft<Types>);

impl UnaryService<AppendEntriesRequest<Types>> for Append {
    type Response = AppendEntriesResponse<u64>;
    type Future = BoxFuture<'static, Result<Response<AppendEntriesResponse<u64>>, Status>>;

    fn call(&mut self, request: Request<AppendEntriesRequest<Types>>) -> Self::Future {
        let raft = self.0.clone();
        Box::pin(async move {
            raft.append_entries(request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
        })
    }
}

impl UnaryService<VoteRequest<u64>> for Vote {
    type Response = VoteResponse<u64>;
    type Future = BoxFuture<'static, Result<Response<VoteResponse<u64>>, Status>>;

    fn call(&mut self, request: Request<VoteRequest<u64>>) -> Self::Future {
        let raft = self.0.clone();
        Box::pin(async move {
            raft.vote(request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
        })
    }
}

impl NamedService for Service {
    const NAME: &'static str = "raft";
}

impl tower_service::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let raft = self.0.clone();
        Box::pin(async move {
            Ok(if request.uri().path() == APPEND {
                Grpc::new(Postcard::default()).unary(Append(raft), request).await
            } else {
                Grpc::new(Postcard::default()).unary(Vote(raft), request).await
            })
        })
    }
}

pub(crate) fn serve(listener: TcpListener, raft: Raft<Types>) -> io::Result<()> {
    tokio::spawn(Server::builder().add_service(Service(raft)).serve_with_incoming(incoming(listener)?));
    Ok(())
}

pub(crate) struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Connection {
        let endpoint = Endpoint::from_shared(format!("http://{}", node.addr)).expect("a valid address");
        Connection(endpoint.tcp_nodelay(true).connect_lazy())
    }
}

pub(crate) struct Connection(Channel);

impl Connection {
    async fn call<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Failure>
    where
        Q: Serialize + Send + Sync + 'static,
        R: DeserializeOwned + Send + Sync + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.0.clone());
        client.ready().await.map_err(|error| Unreachable::new(&error))?;
        let (path, codec) = (http::uri::PathAndQuery::from_static(path), Postcard::default());
        let response = client.unary(Request::new(request), path, codec).await;
        Ok(response.map_err(|error| Unreachable::new(&error))?.into_inner())
    }
}

impl RaftNetwork<Types> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure> {
        self.call(APPEND, rpc).await
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _: RPCOption) -> Result<VoteResponse<u64>, Failure> {
        self.call(VOTE, rpc).await
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<RaftError<u64, InstallSnapshotError>>> {
        Err(Unreachable::new(&io::Error::other("no member needs a snapshot here")).into())
    }
}
