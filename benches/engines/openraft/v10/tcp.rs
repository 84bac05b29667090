//! openraft on tuned TCP: one connection for each pair of members, whose task reads and responds. This
//! is the minimum for a network with requests and responses: it has no timeouts, and never reconnects.
//!
//! ```text
//!   | size: u32 | number: u64 | kind: u8 | body in postcard |
//! ```

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::TcpListener;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{BasicNode, Raft, RaftNetworkFactory};
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::oneshot;

use super::memory::{Counter, Types};
use super::network::{Append, Appended, Called, Calls, Client, from_wire, to_wire, unreachable};

const HEAD: usize = 13;
const APPEND: u8 = 1;
const VOTE: u8 = 2;
const RESPONSE: u8 = 3;

/// Appends in flight, as many as on raftring.
const PIPELINE_MAX: usize = 4;

/// The connections of three members, each with the id of the member at its other end.
pub(crate) fn connect_all() -> io::Result<[Vec<(u64, std::net::TcpStream)>; 3]> {
    let mut all = [Vec::new(), Vec::new(), Vec::new()];
    for (one, two) in [(0, 1), (0, 2), (1, 2)] {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let dialled = std::net::TcpStream::connect(listener.local_addr()?)?;
        all[one].push((two as u64 + 1, dialled));
        all[two].push((one as u64 + 1, listener.accept()?.0));
    }
    Ok(all)
}

#[derive(Clone)]
pub(crate) struct Network(BTreeMap<u64, Arc<Sender>>);

pub(crate) struct Sender {
    stream: OwnedWriteHalf,
    unsent: Mutex<Unsent>,
    waiting: Mutex<Waiting>,
}

/// The number of the last request, and where to send the response to each pending request.
type Waiting = (u64, HashMap<u64, oneshot::Sender<Vec<u8>>>);

/// The bytes that the socket did not accept.
#[derive(Default)]
struct Unsent {
    bytes: Vec<u8>,
    /// A task is writing these bytes.
    has_task: bool,
}

pub(crate) struct Connection {
    sender: Arc<Sender>,
    readable: OwnedReadHalf,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Network {
    pub(crate) fn new(streams: Vec<(u64, std::net::TcpStream)>) -> io::Result<(Self, Vec<Connection>)> {
        let (mut senders, mut connections) = (BTreeMap::new(), Vec::new());
        for (id, stream) in streams {
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            let (readable, stream) = TcpStream::from_std(stream)?.into_split();
            let sender = Arc::new(Sender { stream, unsent: Mutex::default(), waiting: Mutex::default() });
            senders.insert(id, Arc::clone(&sender));
            connections.push(Connection { sender, readable });
        }
        Ok((Self(senders), connections))
    }
}

fn push_frame(out: &mut Vec<u8>, number: u64, kind: u8, value: &impl Serialize) {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD]);
    postcard::to_extend(value, out).expect("it can be encoded");
    let size = (out.len() - start - HEAD) as u32;
    out[start..start + 4].copy_from_slice(&size.to_le_bytes());
    out[start + 4..start + 12].copy_from_slice(&number.to_le_bytes());
    out[start + 12] = kind;
}

impl Sender {
    fn send(self: &Arc<Self>, bytes: &[u8]) {
        let mut unsent = lock(&self.unsent);
        let written = if unsent.bytes.is_empty() { self.stream.try_write(bytes).unwrap_or(0) } else { 0 };
        unsent.bytes.extend_from_slice(&bytes[written..]);
        if !unsent.bytes.is_empty() && !std::mem::replace(&mut unsent.has_task, true) {
            tokio::spawn(Arc::clone(self).send_rest());
        }
    }

    async fn send_rest(self: Arc<Self>) {
        while self.stream.writable().await.is_ok() {
            let mut unsent = lock(&self.unsent);
            let written = self.stream.try_write(&unsent.bytes).unwrap_or(0);
            unsent.bytes.drain(..written);
            if unsent.bytes.is_empty() {
                unsent.has_task = false;
                return;
            }
        }
    }

    fn request(self: &Arc<Self>, kind: u8, value: &impl Serialize) -> oneshot::Receiver<Vec<u8>> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = lock(&self.waiting);
        waiting.0 += 1;
        let number = waiting.0;
        waiting.1.insert(number, sender);
        drop(waiting);
        let mut bytes = Vec::with_capacity(256);
        push_frame(&mut bytes, number, kind, value);
        self.send(&bytes);
        receiver
    }
}

async fn answer(raft: &Raft<Types, Counter>, number: u64, kind: u8, body: Vec<u8>) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    if kind == APPEND {
        let request = postcard::from_bytes(&body).expect("valid");
        drop(body);
        if let Ok(response) = raft.append_entries(request).await {
            push_frame(&mut out, number, RESPONSE, &to_wire(response));
        }
    } else if let Ok(response) = raft.vote(postcard::from_bytes(&body).expect("valid")).await {
        push_frame(&mut out, number, RESPONSE, &response);
    }
    out
}

/// Takes the complete frames out of `buffer`, each with its number and kind.
fn take_frames(buffer: &mut Vec<u8>, filled: &mut usize, mut handle: impl FnMut(u64, u8, Vec<u8>)) {
    let mut at = 0;
    while let Some(head) = buffer[at..*filled].first_chunk::<HEAD>() {
        let size = u32::from_le_bytes(head[..4].try_into().expect("4 bytes")) as usize;
        let (number, kind) = (u64::from_le_bytes(head[4..12].try_into().expect("8 bytes")), head[12]);
        let end = at + HEAD + size;
        if end > *filled {
            buffer.resize(buffer.len().max(2 * (HEAD + size)), 0);
            break;
        }
        handle(number, kind, buffer[at + HEAD..end].to_vec());
        at = end;
    }
    buffer.copy_within(at..*filled, 0);
    *filled -= at;
}

impl Connection {
    /// Serves requests, and completes this member's requests, until the connection closes.
    pub(crate) async fn read(self, raft: Raft<Types, Counter>) {
        let Self { sender, mut readable } = self;
        let (mut buffer, mut filled) = (vec![0; 64 << 10], 0);
        let (mut running, mut out) = (FuturesUnordered::new(), Vec::new());
        poll_fn(|cx| {
            loop {
                while let Poll::Ready(Some(response)) = running.poll_next_unpin(cx) {
                    let response: Vec<u8> = response;
                    out.extend_from_slice(&response);
                }
                if !out.is_empty() {
                    sender.send(&out);
                    out.clear();
                }
                let mut free = ReadBuf::new(&mut buffer[filled..]);
                match ready!(Pin::new(&mut readable).poll_read(cx, &mut free)) {
                    Ok(()) if !free.filled().is_empty() => filled += free.filled().len(),
                    _ => return Poll::Ready(()),
                }
                take_frames(&mut buffer, &mut filled, |number, kind, body| {
                    if kind == RESPONSE {
                        let waiting = lock(&sender.waiting).1.remove(&number);
                        waiting.map(|waiting| waiting.send(body));
                        return;
                    }
                    running.push(answer(&raft, number, kind, body));
                    // Polls the new request now, so that raft gets the requests in order.
                    while let Poll::Ready(Some(response)) = running.poll_next_unpin(cx) {
                        out.extend_from_slice(&response);
                    }
                });
            }
        })
        .await;
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client<Arc<Sender>>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Self::Network {
        Client(Arc::clone(&self.0[&target]))
    }
}

fn decode<T: DeserializeOwned>(response: Result<Vec<u8>, oneshot::error::RecvError>) -> Called<T> {
    postcard::from_bytes(&response.map_err(unreachable)?).map_err(unreachable)
}

struct Pipeline<'s, S> {
    sender: &'s Arc<Sender>,
    input: Option<S>,
    has_yielded: bool,
    /// The responses to the appends in flight.
    sent: VecDeque<oneshot::Receiver<Vec<u8>>>,
}

impl<S: Stream<Item = Append> + Unpin> Pipeline<'_, S> {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Appended>> {
        while self.sent.len() < PIPELINE_MAX
            && let Some(input) = &mut self.input
        {
            // As on raftring, other tasks run before each append, and their writes join it.
            if !std::mem::replace(&mut self.has_yielded, true) {
                let _ = pin!(tokio::task::yield_now()).poll(cx);
                break;
            }
            self.has_yielded = false;
            match input.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) => self.sent.push_back(self.sender.request(APPEND, &request)),
                Poll::Ready(None) => self.input = None,
                Poll::Pending => break,
            }
        }
        let Some(first) = self.sent.front_mut() else {
            return if self.input.is_none() { Poll::Ready(None) } else { Poll::Pending };
        };
        let response = ready!(first.poll_unpin(cx));
        self.sent.pop_front();
        let result = decode(response).map(from_wire);
        if !matches!(result, Ok(Ok(_))) {
            self.input = None;
            self.sent.clear();
        }
        Poll::Ready(Some(result))
    }
}

impl Calls for Arc<Sender> {
    async fn append(
        &self,
        input: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> Called<BoxStream<'_, Appended>> {
        let mut pipeline =
            Pipeline { sender: self, input: Some(input), has_yielded: false, sent: VecDeque::new() };
        Ok(stream::poll_fn(move |cx| pipeline.poll_next(cx)).boxed())
    }

    async fn vote(&self, request: VoteRequest<Types>) -> Called<VoteResponse<Types>> {
        decode(self.request(VOTE, &request).await)
    }
}
