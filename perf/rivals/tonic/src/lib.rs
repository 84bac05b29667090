//! Connections between raft members as one gRPC method: a bidirectional stream of batches.
//!
//! ```text
//!   Outbox ─> Batches (a gRPC message: all that waits) ══ one HTTP/2 connection a pair ══> receive ─> Incoming
//! ```
//!
//! Everything else is that of `raftring-perf-tcp`: members, threads, the encoding of raft messages.
//!
//! HTTP/2 windows are 64 MiB, and frames have up to 1 MiB. There is no TLS or compression.

mod codec;

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use raftring_perf_tcp::{End, Incoming, Outbox, Share, on_tokio};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio_stream::{Stream, StreamExt};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};
use tower::{Service, service_fn};

use codec::BatchCodec;

const METHOD: &str = "/raft.Members/Exchange";

/// With HTTP/2's default of 64 KiB, a full window would wait for the receiver's update all the time.
const WINDOW_BYTES: u32 = 64 << 20;

/// Room for a large batch, so that it is not cut into frames of 16 KiB.
const FRAME_BYTES: u32 = 1 << 20;

/// Serves what is on this core until every connection is closed.
///
/// # Errors
/// If a connection cannot be set up, or receives what is no message.
pub fn serve(share: Share) -> Result<()> {
    Builder::new_current_thread().event_interval(on_tokio::EVENT_INTERVAL).enable_all().build()?.block_on(
        async {
            let mut connections = Vec::new();
            for end in share.ends {
                end.socket.set_nonblocking(true)?;
                connections.push(if end.is_leaders {
                    tokio::spawn(call(end))
                } else {
                    tokio::spawn(answer(end))
                });
            }
            if let Some((load, leader)) = share.load {
                on_tokio::run_load(load, &leader).await;
            }
            for connection in connections {
                connection.await??;
            }
            Ok(())
        },
    )
}

/// The client's end.
async fn call(end: End) -> Result<()> {
    let mut socket = Some(TokioIo::new(TcpStream::from_std(end.socket)?));
    // The connection exists, and is not replaced when it ends.
    let connect = service_fn(move |_: Uri| {
        let socket = socket.take().ok_or_else(|| io::Error::other("the connection has ended"));
        async { socket }
    });
    let channel = Endpoint::from_static("http://127.0.0.1")
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .connect_with_connector(connect)
        .await?;
    let mut client = tonic::client::Grpc::new(channel).max_decoding_message_size(usize::MAX);
    client.ready().await?;
    let batches = Request::new(Batches::new(end.outbox));
    let response = client.streaming(batches, PathAndQuery::from_static(METHOD), BatchCodec).await?;
    receive(response.into_inner(), end.incoming).await
}

/// The server's end.
async fn answer(end: End) -> Result<()> {
    let socket = TcpStream::from_std(end.socket)?;
    let (called, call) = oneshot::channel();
    let members = Members(Arc::new(Mutex::new(Some((end.outbox, called)))));
    Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .add_service(members)
        .serve_with_incoming(tokio_stream::once(Ok::<_, io::Error>(socket)))
        .await?;
    receive(call.await.context("no client has called")?, end.incoming).await
}

/// Gives the member each batch. The end of a connection may arrive as an error; a load counts what is missing.
async fn receive(mut batches: Streaming<Bytes>, mut incoming: Incoming) -> Result<()> {
    while let Ok(Some(batch)) = batches.message().await {
        incoming.take_whole(batch)?;
    }
    Ok(())
}

/// All that waits for a connection, again and again.
struct Batches {
    outbox: Arc<Outbox>,
    writer: Arc<AtomicWaker>,
}

impl Batches {
    fn new(outbox: Arc<Outbox>) -> Self {
        let writer = Arc::new(AtomicWaker::new());
        let wake = Arc::clone(&writer);
        outbox.wake_with(Box::new(move || wake.wake()));
        Self { outbox, writer }
    }

    fn next_batch(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.outbox.take(&mut bytes).then_some(bytes)
    }
}

impl Stream for Batches {
    type Item = Vec<u8>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        if let Some(bytes) = self.next_batch() {
            return Poll::Ready(Some(bytes));
        }
        self.writer.register(context.waker());
        // What was pushed before the waker was there has woken nobody.
        self.next_batch().map_or(Poll::Pending, |bytes| Poll::Ready(Some(bytes)))
    }
}

/// What the one call of a connection uses.
type Answering = (Arc<Outbox>, oneshot::Sender<Streaming<Bytes>>);

/// The gRPC service, as tonic's generated code would have it.
#[derive(Clone)]
struct Members(Arc<Mutex<Option<Answering>>>);

impl Members {
    fn exchange(&self, request: Request<Streaming<Bytes>>) -> Result<Response<Answers>, Status> {
        let answering = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (outbox, called) = answering.ok_or_else(|| Status::already_exists("one call a connection"))?;
        called.send(request.into_inner()).map_err(|_| Status::cancelled("the member has ended"))?;
        Ok(Response::new(Box::pin(Batches::new(outbox).map(Ok))))
    }
}

type Answers = Pin<Box<dyn Stream<Item = Result<Vec<u8>, Status>> + Send>>;

impl NamedService for Members {
    const NAME: &'static str = "raft.Members";
}

impl Service<http::Request<Body>> for Members {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let members = self.clone();
        Box::pin(async move {
            let exchange = service_fn(move |request| {
                let response = members.exchange(request);
                async { response }
            });
            let mut method = tonic::server::Grpc::new(BatchCodec).max_decoding_message_size(usize::MAX);
            Ok(method.streaming(exchange, request).await)
        })
    }
}
