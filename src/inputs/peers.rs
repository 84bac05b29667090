//! The sending end of an engine that reads its links itself, and the list of streams that it has not flushed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, ptr};

use bytes::Bytes;

use crate::data_path::send::SendCall;
use crate::data_path::shared::peer::PeerShared;
use crate::engine::SendError;
use crate::error::PeerError;
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::peer_url::PeerUrl;
use crate::proto::stream::round_robin::Slices;
use crate::raftpb::Priority;
use crate::requests::{RequestError, Response};
use crate::runtime::clock;
use crate::runtime::stop::Closing;
use crate::snapshot::SnapshotSource;
use crate::sync::cooperation::spend_budget;
use crate::sync::{Mutex, Presence};
use crate::transfer::SnapshotHandle;
use crate::transport::{Transport, UntilUp, send_result};

/// Sends an engine's messages, and manages its peers. Clones refer to the same transport, and any thread or task may use them.
///
/// Messages are encoded at once, and **written when the engine has no more input**, so that all answers to a burst share one write.
/// They leave earlier if 56 KiB wait for one peer, or if the engine has had input for 500 µs. With many peers the engine
/// reads between its writes. If the engine blocks and has not called
/// [`Peers::flush`], they leave within 100 ms. While it sleeps in `Inputs::recv`, the message of another thread is written at once.
///
/// ```no_run
/// # async fn run(peers: raftring::Peers) -> Result<(), Box<dyn std::error::Error>> {
/// use raftring::Priority;
///
/// peers.add_peer(2, ["https://10.0.0.2:2380"])?;
/// peers.try_send(2, Priority::Urgent, "vote for me")?;
/// peers.remove_peer(3);
/// let is_delivered = peers.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Peers {
    transport: Transport,
    shared: Arc<Shared>,
}

struct Shared {
    unflushed: Mutex<Unflushed>,
    presence: Arc<Presence>,
    /// The [thread](this_thread) that has woken the flusher, or 0 if the flusher has run since.
    woken_by: AtomicUsize,
}

/// A number that no other running thread has.
fn this_thread() -> usize {
    thread_local!(static PLACE: u8 = const { 0 });
    PLACE.with(|place| ptr::from_ref(place).addr())
}

#[derive(Default)]
struct Unflushed {
    /// Each stream is here at most once.
    streams: Slices<(Arc<PeerShared>, StreamKind)>,
    /// The number of the last task that was started to flush, and its waker. It runs when the sender's task has yielded.
    flusher: Option<(u64, Waker)>,
}

impl Peers {
    pub(super) fn new(transport: Transport, presence: Arc<Presence>) -> Self {
        Self {
            transport,
            shared: Arc::new(Shared { unflushed: Mutex::default(), presence, woken_by: 0.into() }),
        }
    }

    /// The id of this member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.transport.id()
    }

    /// The addresses at which this member listens, without unix sockets.
    #[must_use]
    pub fn local_addrs(&self) -> &[SocketAddr] {
        self.transport.local_addrs()
    }

    /// Adds a peer and dials it, also one that was removed. For an existing peer it sets the URLs of the next dials, and links that are up stay.
    ///
    /// As for [`ask`](crate::ask), a URL may end with a slash, and `host:port` gets `https://` if this member has TLS.
    ///
    /// # Errors
    /// If the id is 0 or this member's own, a URL is not like `https://host:port` or [needs TLS](crate::Plaintext::check_url), or the
    /// transport was stopped.
    pub fn add_peer<S: AsRef<str>>(
        &self,
        id: impl Into<MemberId>,
        urls: impl IntoIterator<Item = S>,
    ) -> Result<(), PeerError> {
        let has_tls = self.transport.shared.config.tls.is_some();
        let urls = urls.into_iter().map(|url| PeerUrl::parse_typed(url.as_ref(), has_tls));
        let urls = urls.collect::<Result<Vec<_>, _>>().map_err(|error| PeerError::Url(error.to_string()))?;
        self.transport.admit(id.into(), &Vec::from_iter(urls.iter().map(PeerUrl::as_str)))
    }

    /// Delivers what was sent to a peer, closes its links, and keeps it out until [`Peers::add_peer`]. It gets
    /// [`Input::Removed`](crate::Input::Removed).
    ///
    /// The id need not be a peer. Nothing is stored, so call this again after a restart.
    pub fn remove_peer(&self, id: impl Into<MemberId>) -> Closing {
        Closing::new(self.transport.shut_out(id.into()))
    }

    /// Sends a request at once, which the peer gets as [`Input::Request`](crate::Input::Request).
    ///
    /// Wait for the response outside of the engine: two engines that wait for each other would both time out.
    ///
    /// ```no_run
    /// # async fn run(peers: raftring::Peers) -> Result<(), raftring::RequestError> {
    /// let timeout = std::time::Duration::from_secs(1);
    /// let response = peers.request(2, raftring::Priority::Urgent, "read index", timeout)?.await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the request is not sent. [`Response`] returns later errors.
    pub fn request(
        &self,
        to: impl Into<MemberId>,
        priority: Priority,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Response, RequestError> {
        self.transport.request(to, priority.into(), body, timeout)
    }

    /// Sends a file of any size with a small message, such as a snapshot with its metadata, and never blocks. The peer gets both as
    /// [`Input::File`](crate::Input::File), or neither. [The manual](crate::manual::files) has the rules.
    ///
    /// The handle has the outcome, which is `Ok` once the peer's engine has confirmed the file. Await it in another task, or call
    /// `outcome` at each tick. After a failure, a call with the same message and the same source can resume the transfer.
    ///
    /// ```no_run
    /// # async fn run(peers: raftring::Peers) -> Result<(), Box<dyn std::error::Error>> {
    /// use raftring::snapshots::FileSource;
    ///
    /// peers.send_file(2, "snapshot at index 500", FileSource::open("snapshot-500")?).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn send_file(
        &self,
        to: impl Into<MemberId>,
        message: impl Into<Bytes>,
        source: impl SnapshotSource,
    ) -> SnapshotHandle {
        self.transport.send_file(to, message, source)
    }

    /// Delivers what was sent to connected peers, and stops the transport. The engine's `recv` then returns `None`.
    pub fn stop(&self) -> Closing {
        Closing::new(self.transport.stop())
    }

    /// All metrics, in the text format of Prometheus.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        self.transport.metrics_text()
    }

    /// The transport, for fault injection and detailed statistics.
    #[must_use]
    pub const fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Sends one message, and never waits. Messages of one priority to one peer keep their order. The
    /// [delivery contract](crate::manual::guide#delivery-contract) says which can be lost.
    ///
    /// # Errors
    /// If the message is not sent. [`Input::Room`](crate::Input::Room) follows [`SendError::Full`], and
    /// [`Input::Connected`](crate::Input::Connected) follows [`SendError::NotConnected`]. After a connection has closed, that error
    /// lasts until the engine has taken the [`Input::Loss`](crate::Input::Loss).
    pub fn try_send(
        &self,
        to: impl Into<MemberId>,
        priority: Priority,
        bytes: impl Into<Bytes>,
    ) -> Result<(), SendError> {
        let table = &self.transport.shared.peers;
        let published = table.published();
        let peer = table.find(&published, to.into()).ok_or(SendError::UnknownPeer)?;
        self.send_to(&peer, priority.into(), &[bytes.into()], false).1
    }

    /// Like [`Peers::try_send`] for each message in turn, but cheaper in a flood of small ones: the peer is looked up and locked once.
    /// The messages that are sent leave the list, and each arrives as an [`Input::Message`](crate::Input::Message).
    ///
    /// # Errors
    /// Why the first message that stays in the list is not sent. No later one is sent either.
    pub fn try_send_many(
        &self,
        to: impl Into<MemberId>,
        priority: Priority,
        messages: &mut Vec<Bytes>,
    ) -> Result<(), SendError> {
        if messages.is_empty() {
            return Ok(());
        }
        let table = &self.transport.shared.peers;
        let published = table.published();
        let peer = table.find(&published, to.into()).ok_or(SendError::UnknownPeer)?;
        let (sent, result) = self.send_to(&peer, priority.into(), messages, false);
        messages.drain(..sent);
        result
    }

    /// Like [`Peers::try_send`], but waits while the queue is full. It works on any runtime. If the future is dropped, the message
    /// is not sent. On tokio a loop of these calls yields to other tasks, even if the queue never fills.
    ///
    /// Do not await this in the engine's own task: two engines that wait for each other to read would wait forever.
    ///
    /// # Errors
    /// If the message is not sent. The error is never [`SendError::Full`].
    pub async fn send(
        &self,
        to: impl Into<MemberId>,
        priority: Priority,
        bytes: impl Into<Bytes>,
    ) -> Result<(), SendError> {
        let to = to.into();
        let messages = [bytes.into()];
        spend_budget().await;
        loop {
            let room = {
                let table = &self.transport.shared.peers;
                let published = table.published();
                let peer = table.find(&published, to).ok_or(SendError::UnknownPeer)?;
                match self.send_to(&peer, priority.into(), &messages, true).1 {
                    Err(SendError::Full) => UntilUp::room(&peer, priority.into()),
                    result => return result,
                }
            };
            // If the wait fails, the next attempt returns the reason.
            let _ = room.await;
        }
    }

    /// Returns how many messages were sent. With `retries` the caller sends the next one again if the queue is full.
    fn send_to(
        &self,
        peer: &Arc<PeerShared>,
        kind: StreamKind,
        messages: &[Bytes],
        retries: bool,
    ) -> (usize, Result<(), SendError>) {
        let call = SendCall::of_engine(&self.transport.shared).that_retries(retries);
        let (sent, result) = call.send_bytes(peer, kind, messages);
        let result = send_result(result, peer, kind);
        if sent > 0 && peer.sender(kind).mark_unflushed() {
            self.list(peer, kind);
        }
        if result == Err(SendError::Full) {
            self.transport.shared.ask_for_room(peer, kind);
        }
        (sent, result)
    }

    fn list(&self, peer: &Arc<PeerShared>, kind: StreamKind) {
        let mut unflushed = self.shared.unflushed.lock();
        unflushed.streams.waiting.push_back((Arc::clone(peer), kind));
        match &unflushed.flusher {
            Some((_, waker)) if unflushed.streams.waiting.len() == 1 => {
                if self.shared.woken_by.load(Relaxed) == 0 {
                    self.shared.woken_by.store(this_thread(), Relaxed);
                }
                waker.wake_by_ref();
            }
            // A thread flushes after it has begun to wait, so this is another thread.
            None if self.shared.presence.is_waiting() => {
                drop(unflushed);
                self.flush();
            }
            _ => {}
        }
    }

    /// An earlier task may start late, and must not take the place of a later one.
    #[cfg(feature = "tokio")]
    pub(super) fn set_flusher(&self, number: u64, waker: &Waker) {
        let flusher = &mut self.shared.unflushed.lock().flusher;
        if flusher.as_ref().is_none_or(|(last, _)| *last <= number) {
            *flusher = Some((number, waker.clone()));
        }
    }

    #[cfg(feature = "tokio")]
    pub(super) fn note_flusher_runs(&self) {
        self.shared.woken_by.store(0, Relaxed);
    }

    /// A woken task waits in the LIFO slot of the worker that has woken it, from which no other worker steals. So the flusher runs
    /// only when that worker's task yields, which may take long.
    #[cfg(feature = "tokio")]
    #[inline]
    pub(super) fn flush_if_flusher_is_elsewhere(&self) {
        if ![0, this_thread()].contains(&self.shared.woken_by.load(Relaxed)) {
            self.flush();
        }
    }

    /// Writes what was sent, without blocking. Call this before the engine blocks elsewhere, as in `fsync`, so that the peers work
    /// meanwhile.
    pub fn flush(&self) {
        let listed = self.shared.unflushed.lock().streams.waiting.len();
        for _ in 0..listed {
            let Some(stream) = self.shared.unflushed.lock().streams.take() else { return };
            self.write(stream);
        }
    }

    /// Writes streams round robin for one time slice. Returns true if more are left.
    pub(super) fn write_slice(&self) -> bool {
        loop {
            let mut unflushed = self.shared.unflushed.lock();
            let streams = &mut unflushed.streams;
            let is_last = streams.is_trivial();
            let next = if is_last { streams.take() } else { streams.next(clock::now()) };
            let Some(stream) = next else { return streams.is_active() };
            drop(unflushed);
            self.write(stream);
            if is_last {
                return false;
            }
        }
    }

    #[inline]
    fn write(&self, (peer, kind): (Arc<PeerShared>, StreamKind)) {
        SendCall::of_engine(&self.transport.shared).flush(&peer, kind);
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Peers").field(&self.transport).finish()
    }
}
