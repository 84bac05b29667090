//! openraft on tonic, built like openraft's own example: appends go through one bidirectional stream. Tuned
//! beyond that example: one connection per member is kept, `TCP_NODELAY` is set, and values are encoded as
//! raftring-openraft encodes them, without a conversion to other types.

use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;
use std::net::TcpListener;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, Raft, RaftNetworkFactory};
use serde::{Serialize, de::DeserializeOwned};
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

use crate::memory::{Counter, Types};

pub(crate) const APPEND: &str = "/raft/append";
pub(crate) const VOTE: &str = "/raft/vote";

type Appended = StreamAppendResult<Types>;

/// Values of the types `E` and `D` in postcard.
pub(crate) struct Postcard<E, D>(PhantomData<fn(E) -> D>);

impl<E, D> Default for Postcard<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E, D> Codec for Postcard<E, D>
where
    E: Serialize + Send + 'static,
    D: DeserializeOwned + Send + 'static,
{
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

pub(crate) fn status(error: &impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

impl<E: Serialize, D> Encoder for Postcard<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let bytes = postcard::to_stdvec(&item).map_err(|error| status(&error))?;
        bytes::BufMut::put_slice(into, &bytes);
        Ok(())
    }
}

impl<E, D: DeserializeOwned> Decoder for Postcard<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let bytes = bytes::Buf::copy_to_bytes(from, bytes::Buf::remaining(from));
        postcard::from_bytes(&bytes).map(Some).map_err(|error| status(&error))
    }
}

/// Serves the requests of the other members.
#[derive(Clone)]
struct Service(Raft<Types, Counter>);

struct Append(Raft<Types, Counter>);
struct Vote(Raft<Types, Counter>);

impl tonic::server::StreamingService<AppendEntriesRequest<Types>> for Append {
    type Response = Appended;
    type ResponseStream = Pin<Box<dyn Stream<Item = Result<Appended, Status>> + Send>>;
    type Future = BoxFuture<'static, Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<AppendEntriesRequest<Types>>>) -> Self::Future {
        let input = request.into_inner().filter_map(async |request| request.ok());
        let results = self.0.stream_append(input).map(|result| result.map_err(|fatal| status(&fatal)));
        let results: Self::ResponseStream = Box::pin(results);
        Box::pin(async { Ok(Response::new(results)) })
    }
}

impl tonic::server::UnaryService<VoteRequest<Types>> for Vote {
    type Response = VoteResponse<Types>;
    type Future = BoxFuture<'static, Result<Response<VoteResponse<Types>>, Status>>;

    fn call(&mut self, request: Request<VoteRequest<Types>>) -> Self::Future {
        let raft = self.0.clone();
        Box::pin(async move {
            raft.vote(request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
        })
    }
}

impl tonic::server::NamedService for Service {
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
                tonic::server::Grpc::new(Postcard::default()).streaming(Append(raft), request).await
            } else {
                tonic::server::Grpc::new(Postcard::default()).unary(Vote(raft), request).await
            })
        })
    }
}

/// The connections of a listener, with `TCP_NODELAY`.
pub(crate) fn incoming(listener: TcpListener) -> io::Result<impl Stream<Item = io::Result<TcpStream>>> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    Ok(tokio_stream::wrappers::TcpListenerStream::new(listener)
        .inspect(|stream| stream.iter().for_each(|stream| drop(stream.set_nodelay(true)))))
}

pub(crate) fn serve(listener: TcpListener, raft: Raft<Types, Counter>) -> io::Result<()> {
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

fn unreachable(error: &dyn std::fmt::Display) -> RPCError<Types> {
    Unreachable::from_string(error.to_string()).into()
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = std::io::Cursor<Vec<u8>>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let mut results = self.stream_append(futures_util::stream::iter([rpc]), option).await?;
        results.next().await.ok_or_else(|| unreachable(&"no response"))?.map(Into::into)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<Appended, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.0.clone());
        Box::pin(async move {
            client.ready().await.map_err(|error| unreachable(&error))?;
            let codec: Postcard<AppendEntriesRequest<Types>, Appended> = Postcard::default();
            let path = http::uri::PathAndQuery::from_static(APPEND);
            let response = client.streaming(Request::new(input), path, codec).await;
            let results = response.map_err(|error| unreachable(&error))?.into_inner();
            let results: BoxStream<'s, _> =
                Box::pin(results.map(|result| result.map_err(|e| unreachable(&e))));
            Ok(results)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let mut client = tonic::client::Grpc::new(self.0.clone());
        client.ready().await.map_err(|error| unreachable(&error))?;
        let (path, codec) = (http::uri::PathAndQuery::from_static(VOTE), Postcard::default());
        let response = client.unary(Request::new(rpc), path, codec).await;
        response.map(Response::into_inner).map_err(|error| unreachable(&error))
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, Self::SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(unreachable(&"no member needs a snapshot here").into())
    }
}
