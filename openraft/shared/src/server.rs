//! Serves the requests of other members.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::io::{self, SeekFrom};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raftring::{GroupId, LinkReader, LinkRuntime, MemberId, PeerRequests, Responder};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncSeek, AsyncSeekExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::sync::{Mutex, Notify, mpsc};

use crate::forward::Admission;
use crate::wire::{self, Request, SnapshotPart};
use crate::{Member, Version};

/// Limit on the requests that raft is handling. A link at this limit is not read meanwhile. The same number
/// may be queued from the cores, which cannot stop reading: further requests are refused.
const REQUESTS_MAX: usize = 1024;

/// Limit on the bytes of these requests. One request of any size is accepted while there is no other.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Limit on the requests that are started before other tasks run.
const REQUESTS_PER_TURN: usize = 64;

/// Passes links, and the requests of links that a core reads, to the async runtime.
pub(crate) struct Dispatcher {
    /// The channels to the serving tasks, by group.
    groups: RwLock<HashMap<GroupId, mpsc::Sender<Arrived>>>,
    /// The bytes of requests from the cores, and of requests for other groups.
    bytes: Arc<AtomicUsize>,
    /// Gets the requests that are not openraft's.
    application: Option<Arc<dyn PeerRequests>>,
    /// A member has announced itself.
    pub(crate) announced: Notify,
}

/// Identifies the raft for which a dispatcher was opened.
pub(crate) struct Opened {
    group: GroupId,
    sender: mpsc::WeakSender<Arrived>,
}

/// Input from a core. A link is queued after the requests that its core has read, so that raft gets all
/// requests in order.
enum Arrived {
    Request(Incoming),
    Link(LinkReader),
}

struct Incoming {
    from: MemberId,
    body: Bytes,
    responder: Responder,
    _bytes: Counted,
}

/// Bytes that count until this is dropped.
struct Counted(Arc<AtomicUsize>, usize);

impl Counted {
    fn new(counter: &Arc<AtomicUsize>, bytes: usize) -> Self {
        counter.fetch_add(bytes, Ordering::Relaxed);
        Self(Arc::clone(counter), bytes)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Dispatcher {
    pub(crate) fn new(application: Option<Arc<dyn PeerRequests>>) -> Self {
        let (groups, bytes) = Default::default();
        Self { groups, bytes, application, announced: Notify::new() }
    }

    /// Replaces the raft that gets the requests of this group.
    fn open(&self, group: GroupId) -> (Opened, mpsc::Receiver<Arrived>) {
        let (sender, arrived) = mpsc::channel(REQUESTS_MAX);
        let opened = Opened { group, sender: sender.downgrade() };
        self.groups.write().unwrap_or_else(PoisonError::into_inner).insert(group, sender);
        (opened, arrived)
    }

    /// Does nothing if the dispatcher was opened for another raft since.
    pub(crate) fn close(&self, Opened { group, sender }: Opened) {
        let mut groups = self.groups.write().unwrap_or_else(PoisonError::into_inner);
        let is_current = |own| groups.get(&group).is_some_and(|current| current.same_channel(&own));
        if sender.upgrade().is_some_and(is_current) {
            groups.remove(&group);
        }
    }

    /// Sends a request to the task that serves it. Dropping the responder refuses the request.
    fn pass_on(&self, group: GroupId, from: MemberId, body: Bytes, responder: Responder) {
        let before = self.bytes.load(Ordering::Relaxed);
        if before == 0 || before.saturating_add(body.len()) <= REQUEST_BYTES_MAX {
            let bytes = Counted::new(&self.bytes, body.len());
            self.send(group, Arrived::Request(Incoming { from, body, responder, _bytes: bytes }));
        }
    }

    fn send(&self, group: GroupId, arrived: Arrived) {
        if let Some(to) = self.groups.read().unwrap_or_else(PoisonError::into_inner).get(&group) {
            let _ = to.try_send(arrived);
        }
    }

    /// Returns the request if it is an openraft request for group 0. All other requests go to the other
    /// groups or to the application.
    fn sort(&self, from: MemberId, body: Bytes, responder: Responder) -> Option<(Bytes, Responder)> {
        if wire::is_ours(&body) {
            let (group, body) = wire::group_of(&body);
            if group == GroupId(0) {
                return Some((body, responder));
            }
            self.pass_on(group, from, body, responder);
        } else if let Some(application) = &self.application {
            application.serve(from, body, responder);
        }
        None
    }
}

impl LinkRuntime for Dispatcher {
    /// A core reads the links that are dropped, and offers them again later.
    fn spawn(&self, link: LinkReader) {
        self.send(GroupId(0), Arrived::Link(link));
    }
}

impl PeerRequests for Dispatcher {
    fn serve(&self, from: MemberId, body: Bytes, responder: Responder) {
        if let Some((body, responder)) = self.sort(from, body, responder) {
            self.pass_on(GroupId(0), from, body, responder);
        }
    }
}

/// Serves the requests for a group with this raft until the dispatcher is closed for the group, or opened for
/// another raft.
pub(crate) fn serve<V: Version, M: Member<V>>(
    dispatcher: &Arc<Dispatcher>,
    group: GroupId,
    member: M,
    forwarded: Admission,
) -> Opened {
    let (opened, mut arrived) = dispatcher.open(group);
    let server = Arc::new(Server {
        member,
        forwarded,
        receiving: Mutex::new(None),
        is_closed: AtomicBool::new(false),
    });
    // Sockets are read only on tokio. On other runtimes links are dropped, and the cores read them.
    let (dispatcher, is_tokio) = (Arc::clone(dispatcher), tokio::runtime::Handle::try_current().is_ok());
    V::spawn(async move {
        let next = |cx: &mut Context<'_>| loop {
            match ready!(arrived.poll_recv(cx)) {
                Some(Arrived::Request(request)) => return Poll::Ready(Some(request)),
                Some(Arrived::Link(link)) if is_tokio => {
                    V::spawn(read_link::<V, M>(Arc::clone(&dispatcher), Arc::clone(&server), link));
                }
                Some(Arrived::Link(_)) => {}
                None => return Poll::Ready(None),
            }
        };
        server.answer_all::<V>(&AtomicUsize::new(0), next).await;
        server.is_closed.store(true, Ordering::Relaxed);
    });
    opened
}

/// Reads a link, and serves its requests in the same task. Reading on another thread would cost two wake-ups
/// for each request.
async fn read_link<V: Version, M: Member<V>>(
    dispatcher: Arc<Dispatcher>,
    server: Arc<Server<M, M::SnapshotData>>,
    link: LinkReader,
) {
    #[allow(deprecated, reason = "its successor needs a newer tokio")]
    // Panics if the runtime has no I/O driver. Then the cores keep reading.
    let Ok(link) = AsyncFd::with_interest(link, Interest::READABLE) else { return };
    let (from, bytes) = (link.get_ref().peer(), Arc::default());
    let (mut link, mut has_more, mut arrived) = (Some(link), true, VecDeque::new());
    let next = |cx: &mut Context<'_>| loop {
        if let Some(request) = arrived.pop_front() {
            return Poll::Ready(Some(request));
        }
        // A link that is dropped returns to its core.
        let Some(reader) = link.as_mut().filter(|_| !server.is_closed.load(Ordering::Relaxed)) else {
            link = None;
            return Poll::Ready(None);
        };
        if !has_more {
            match ready!(reader.poll_read_ready(cx)) {
                Ok(mut readable) => readable.clear_ready(),
                Err(_) => {
                    link = None;
                    continue;
                }
            }
        }
        let result = reader.get_mut().read(|body, responder| {
            if let Some((body, responder)) = dispatcher.sort(from, body, responder) {
                let bytes = Counted::new(&bytes, body.len());
                arrived.push_back(Incoming { from, body, responder, _bytes: bytes });
            }
        });
        match result {
            Ok(more) => has_more = more,
            Err(_) => link = None,
        }
        if has_more && arrived.is_empty() {
            // Lets other tasks run.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
    };
    server.answer_all::<V>(&bytes, next).await;
}

struct Server<M, D> {
    member: M,
    forwarded: Admission,
    /// The snapshot that is being received. A new snapshot replaces it.
    receiving: Mutex<Option<Receiving<D>>>,
    /// This raft is no longer served.
    is_closed: AtomicBool,
}

struct Receiving<D> {
    from: MemberId,
    transfer: u64,
    /// The bytes that have arrived.
    len: u64,
    data: D,
}

impl<M, D: AsyncWrite + AsyncSeek + Unpin> Server<M, D> {
    /// Serves requests as long as `next` returns any, and returns after the last response. `bytes` counts the
    /// requests that have no response yet.
    async fn answer_all<V: Version>(
        &self,
        bytes: &AtomicUsize,
        mut next: impl FnMut(&mut Context<'_>) -> Poll<Option<Incoming>>,
    ) where
        M: Member<V, SnapshotData = D>,
    {
        let (mut running, mut is_over) = (FuturesUnordered::new(), false);
        // Each request is polled before the next is taken, so that raft gets them in order. tokio's
        // cooperative budget must not interrupt a request: tokio would wake the last request first.
        let answered = tokio::task::unconstrained(poll_fn(|cx| {
            for _ in 0..REQUESTS_PER_TURN {
                while let Poll::Ready(Some(())) = running.poll_next_unpin(cx) {}
                let is_full =
                    running.len() >= REQUESTS_MAX || bytes.load(Ordering::Relaxed) >= REQUEST_BYTES_MAX;
                if !running.is_empty() && (is_full || is_over) {
                    return Poll::Pending;
                }
                match ready!(next(cx)) {
                    Some(request) => running.push(self.serve::<V>(request)),
                    None if running.is_empty() => return Poll::Ready(()),
                    None => is_over = true,
                }
            }
            // Lets other tasks run.
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        answered.await;
    }

    async fn serve<V: Version>(&self, Incoming { from, body, responder, _bytes }: Incoming)
    where
        M: Member<V, SnapshotData = D>,
    {
        let request = Request::<V>::decode(&body);
        drop(body);
        let answer = match request {
            Ok(Request::Append(request)) => self.member.append(request).await,
            Ok(Request::Vote(request)) => self.member.vote(request).await,
            Ok(Request::PreVote(request)) => self.member.pre_vote(request).await,
            Ok(Request::TransferLeader(vote, to, last)) => self.member.transfer_leader(vote, to, last).await,
            Ok(Request::Snapshot(part)) => {
                self.receive(from, part).await.unwrap_or_else(|error| wire::refuse(&error))
            }
            Ok(Request::Forwarded(request)) => {
                return self.forwarded.answer::<V>(self.member.replica(), request, responder);
            }
            Err(error) => wire::refuse(&error),
        };
        responder.respond(answer);
    }

    /// Writes a part of a snapshot, and installs the snapshot after the last part. The response then holds
    /// the vote.
    async fn receive<V: Version>(&self, from: MemberId, part: SnapshotPart<V>) -> io::Result<Vec<u8>>
    where
        M: Member<V, SnapshotData = D>,
    {
        let mut receiving = self.receiving.lock().await;
        if part.offset == 0 {
            let data = self.member.new_snapshot().await?;
            *receiving = Some(Receiving { from, transfer: part.transfer, len: 0, data });
        }
        write(&mut receiving, from, &part).await?;
        let received = || wire::response(Ok::<_, io::Error>(()));
        let Some((vote, meta)) = part.end else { return Ok(received()) };
        let Some(Receiving { mut data, .. }) = receiving.take() else { return Ok(received()) };
        data.flush().await?;
        data.seek(SeekFrom::Start(0)).await?;
        Ok(self.member.install(vote, meta, data).await)
    }
}

/// Appends a part to the parts that have arrived.
async fn write<V: Version, D: AsyncWrite + Unpin>(
    receiving: &mut Option<Receiving<D>>,
    from: MemberId,
    SnapshotPart { transfer, offset, data, .. }: &SnapshotPart<V>,
) -> io::Result<()> {
    let is_same = |other: &&mut Receiving<_>| other.from == from && other.transfer == *transfer;
    let Some(snapshot) = receiving.as_mut().filter(is_same) else {
        return Err(io::Error::other("another snapshot has replaced this one, or it could not be written"));
    };
    if *offset == snapshot.len {
        if let Err(error) = snapshot.data.write_all(data).await {
            // Some bytes may have been written. If the part arrived again, it would be appended after them.
            *receiving = None;
            return Err(error);
        }
        snapshot.len += data.len() as u64;
    } else if offset.checked_add(data.len() as u64) != Some(snapshot.len) {
        // Only the last part may arrive again, because its response was lost.
        return Err(io::Error::other("a part of the snapshot is missing"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;
    use crate::testing::Tested;

    #[test]
    fn a_raft_that_has_stopped_does_not_close_the_dispatcher_of_its_successor() {
        let dispatcher = Dispatcher::new(None);
        let (former, of_former) = dispatcher.open(GroupId(0));
        let (successor, of_successor) = dispatcher.open(GroupId(0));
        dispatcher.close(former);
        assert!(of_former.is_closed() && !of_successor.is_closed());
        dispatcher.close(successor);
        assert!(of_successor.is_closed());
    }

    #[tokio::test]
    async fn a_snapshot_ends_when_a_part_cannot_be_written() {
        let from = MemberId(1);
        let full_after_3 = Cursor::new(vec![0; 3].into_boxed_slice());
        let mut receiving = Some(Receiving { from, transfer: 7, len: 0, data: full_after_3 });
        let part =
            |offset, data| SnapshotPart::<Tested> { transfer: 7, offset, end: None, data: Bytes::from(data) };
        write(&mut receiving, from, &part(0, "ab")).await.expect("there is room");
        write(&mut receiving, from, &part(0, "ab")).await.expect("it has arrived before");
        write(&mut receiving, from, &part(2, "cd")).await.expect_err("there is room for one byte");
        assert!(receiving.is_none());
    }
}
