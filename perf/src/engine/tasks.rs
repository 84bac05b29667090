//! The two baselines for an engine that is a task on tokio.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::yield_now;

use super::flushing::ROUND_MAX;
use super::framing::{Received, place_of, put, put_message};
use super::member::{Engine, Input, Network, Peer, Post, encode, has_ended};

/// A task takes at most this many items from its channel at once.
pub(super) const BATCH_MAX: usize = 1024;

/// Runs the loop of an engine as a task on the runtime's workers.
pub(super) fn as_task<F>(
    runtime: &Handle,
    post: Post,
    run: impl FnOnce(Engine) -> F + Send + 'static,
) -> Network
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let runtime = runtime.clone();
    let run = move |engine| runtime.block_on(runtime.spawn(run(engine)))?;
    Network { post, run: Box::new(run), driver: None }
}

fn post_to(inbox: UnboundedSender<Input>) -> Post {
    Arc::new(move |input| inbox.send(input).map_err(|_| has_ended()))
}

fn register(runtime: &Handle, socket: std::net::TcpStream) -> Result<TcpStream> {
    let _context = runtime.enter();
    socket.set_nonblocking(true)?;
    Ok(TcpStream::from_std(socket)?)
}

/// What people write by hand: a task for each peer and direction. A writer flushes only when its channel is empty.
pub(super) fn start_per_peer(runtime: &Handle, sockets: Vec<Peer<std::net::TcpStream>>) -> Result<Network> {
    let (inbox, mut inputs) = mpsc::unbounded_channel();
    let mut writers = Vec::new();
    for Peer { id, at } in sockets {
        let (reading, writing) = register(runtime, at)?.into_split();
        let (writer, messages) = mpsc::unbounded_channel();
        runtime.spawn(read(id, reading, inbox.clone()));
        runtime.spawn(write(writing, messages));
        writers.push(writer);
    }
    Ok(as_task(runtime, post_to(inbox), |mut engine| async move {
        let send =
            |to, index| writers[place_of(to)].send(encode(to, index)).context("a connection has closed");
        let mut batch = Vec::new();
        while inputs.recv_many(&mut batch, BATCH_MAX).await > 0 {
            for input in batch.drain(..) {
                if !engine.step(input, send)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }))
}

async fn read(from: u64, mut socket: OwnedReadHalf, inbox: UnboundedSender<Input>) -> Result<()> {
    let mut received = Received::new(from);
    loop {
        let count = socket.read(received.room()).await?;
        received.decode(count, |input| inbox.send(input).map_err(|_| has_ended()))?;
    }
}

async fn write(mut socket: OwnedWriteHalf, mut messages: UnboundedReceiver<Vec<u8>>) -> Result<()> {
    let mut batch = Vec::new();
    let mut bytes = Vec::new();
    while messages.recv_many(&mut batch, BATCH_MAX).await > 0 {
        for message in batch.drain(..) {
            put(&message, &mut bytes);
        }
        socket.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}

struct Connection {
    socket: TcpStream,
    received: Received,
    unwritten: Vec<u8>,
}

struct Server {
    requests: UnboundedReceiver<Input>,
    connections: Vec<Connection>,
    ready: VecDeque<Input>,
}

/// Tuned TCP: the engine's task reads its sockets, and writes when it has no more input. After several inputs
/// it yields first, so that other clients join the write. Its writes wait while a peer does not read.
/// Polling makes it slower.
pub(super) fn start_flushing(runtime: &Handle, sockets: Vec<Peer<std::net::TcpStream>>) -> Result<Network> {
    let mut connections = Vec::new();
    for Peer { id, at } in sockets {
        let socket = register(runtime, at)?;
        connections.push(Connection { socket, received: Received::new(id), unwritten: Vec::new() });
    }
    let (inbox, requests) = mpsc::unbounded_channel();
    let server = Server { requests, connections, ready: VecDeque::new() };
    Ok(as_task(runtime, post_to(inbox), |engine| server.run(engine)))
}

impl Server {
    async fn run(mut self, mut engine: Engine) -> Result<()> {
        loop {
            poll_fn(|cx| self.poll_input(cx)).await?;
            let began = Instant::now();
            let mut inputs = 0;
            while !self.ready.is_empty() {
                inputs += self.ready.len();
                for input in self.ready.drain(..) {
                    let send = |to, index| {
                        put_message(to, index, &mut self.connections[place_of(to)].unwritten);
                        Ok(())
                    };
                    if !engine.step(input, send)? {
                        return Ok(());
                    }
                }
                let has_unwritten = self.connections.iter().any(|it| !it.unwritten.is_empty());
                if inputs > 1 && has_unwritten && began.elapsed() < ROUND_MAX {
                    yield_now().await;
                    let _is_ready = poll_fn(|cx| Poll::Ready(self.poll_input(cx))).await?;
                }
            }
            for connection in self.connections.iter_mut().filter(|it| !it.unwritten.is_empty()) {
                connection.socket.write_all(&connection.unwritten).await?;
                connection.unwritten.clear();
            }
        }
    }

    /// Takes the requests, and reads each readable socket once.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let mut is_ready = false;
        while let Poll::Ready(Some(request)) = self.requests.poll_recv(cx) {
            self.ready.push_back(request);
            is_ready = true;
        }
        for Connection { socket, received, .. } in &mut self.connections {
            let mut room = ReadBuf::new(received.room());
            if Pin::new(socket).poll_read(cx, &mut room)?.is_ready() {
                let count = room.filled().len();
                received.decode(count, |input| {
                    self.ready.push_back(input);
                    Ok(())
                })?;
                is_ready = true;
            }
        }
        if is_ready { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
