//! Calls over tonic, for both versions of openraft. They are tuned beyond openraft's example: one connection per member is
//! kept, `TCP_NODELAY` is set, and values are encoded as raftring-openraft encodes them, without a conversion to other types.

use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;
use std::net::TcpListener;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use http::uri::PathAndQuery;
use serde::{Serialize, de::DeserializeOwned};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, NamedService};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

pub(crate) const APPEND: &str = "/raft/append";
pub(crate) const VOTE: &str = "/raft/vote";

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

pub(crate) fn status(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

impl<E: Serialize, D> Encoder for Postcard<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let bytes = postcard::to_vec(&item).map_err(status)?;
        bytes::BufMut::put_slice(into, &bytes);
        Ok(())
    }
}

impl<E, D: DeserializeOwned> Decoder for Postcard<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let bytes = bytes::Buf::copy_to_bytes(from, bytes::Buf::remaining(from));
        postcard::from_bytes(&bytes).map(Some).map_err(status)
    }
}

/// A function as a service of tonic.
#[derive(Clone)]
pub(crate) struct Handler<F>(pub(crate) F);

impl<F> NamedService for Handler<F> {
    const NAME: &'static str = "raft";
}

impl<F: FnMut(Q) -> T, Q, T: Future<Output = Result<R, E>>, R, E> tower_service::Service<Q> for Handler<F> {
    type Response = R;
    type Error = E;
    type Future = T;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), E>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Q) -> T {
        self.0(request)
    }
}

pub(crate) type Responding = BoxFuture<'static, http::Response<Body>>;

/// Responds to a call with one value in each direction.
pub(crate) fn respond<Q, R, T>(
    request: http::Request<Body>,
    handle: impl FnOnce(Q) -> T + Send + 'static,
) -> Responding
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + Send + 'static,
    T: Future<Output = Result<R, Status>> + Send + 'static,
{
    let mut handle = Some(handle);
    let handler = Handler(move |request: Request<Q>| {
        handle.take().expect("one request")(request.into_inner()).map_ok(Response::new)
    });
    Box::pin(async move { Grpc::new(Postcard::<R, Q>::default()).unary(handler, request).await })
}

/// Serves the connections of a listener, with `TCP_NODELAY`.
pub(crate) fn listen(
    listener: TcpListener,
    route: impl Fn(http::Request<Body>) -> Responding + Clone + Send + Sync + 'static,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener)
        .inspect(|stream| stream.iter().for_each(|stream| drop(stream.set_nodelay(true))));
    let service = Handler(move |request| route(request).map(Ok::<_, Infallible>));
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    Ok(())
}

pub(crate) fn connect(address: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a valid address");
    endpoint.tcp_nodelay(true).connect_lazy()
}

/// Makes a call with one value in each direction.
pub(crate) async fn call<Q, R>(channel: &Channel, path: &'static str, request: Q) -> Result<R, Status>
where
    Q: Serialize + Send + Sync + 'static,
    R: DeserializeOwned + Send + Sync + 'static,
{
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.map_err(status)?;
    let response = client.unary(Request::new(request), PathAndQuery::from_static(path), Postcard::default());
    response.await.map(Response::into_inner)
}
