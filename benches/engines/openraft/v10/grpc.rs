//! openraft 0.10 on tonic, built like openraft's own example: appends go through one bidirectional stream.

use std::future::ready;
use std::io;
use std::net::TcpListener;

use futures_util::{Stream, StreamExt};
use http::uri::PathAndQuery;
use openraft::base::BoxStream;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{BasicNode, Raft, RaftNetworkFactory};
use tonic::server::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Response, Streaming};

use super::memory::{Counter, Types};
use super::network::{Append, Appended, Called, Calls, Client, from_wire, to_wire, unreachable};
use crate::grpc::{APPEND, Handler, Postcard, VOTE, call, connect, listen, respond, status};

/// Serves the requests of the other members.
pub(crate) fn serve(listener: TcpListener, raft: Raft<Types, Counter>) -> io::Result<()> {
    listen(listener, move |request| {
        let raft = raft.clone();
        if request.uri().path() != APPEND {
            return respond(request, async move |vote| raft.vote(vote).await.map_err(status));
        }
        let appends = Handler(move |request: Request<Streaming<Append>>| {
            let input = request.into_inner().filter_map(|request| ready(request.ok()));
            ready(Ok(Response::new(
                raft.stream_append(input).map(|result| result.map(to_wire).map_err(status)).boxed(),
            )))
        });
        Box::pin(async move { Grpc::new(Postcard::default()).streaming(appends, request).await })
    })
}

pub(crate) struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Client<Channel>;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Self::Network {
        Client(connect(&node.addr))
    }
}

impl Calls for Channel {
    async fn append(
        &self,
        input: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> Called<BoxStream<'_, Appended>> {
        let mut client = tonic::client::Grpc::new(self.clone());
        client.ready().await.map_err(unreachable)?;
        let response =
            client.streaming(Request::new(input), PathAndQuery::from_static(APPEND), Postcard::default());
        let results = response.await.map_err(unreachable)?.into_inner();
        Ok(results.map(|result| result.map(from_wire).map_err(unreachable)).boxed())
    }

    async fn vote(&self, request: VoteRequest<Types>) -> Called<VoteResponse<Types>> {
        call(self, VOTE, request).await.map_err(unreachable)
    }
}
