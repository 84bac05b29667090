//! The sending end of an engine that reads its links itself, and the list of streams that it has not flushed.

use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;

use crate::engine::SendError;
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::stream::round_robin::Slices;
use crate::raftpb::Priority;
use crate::runtime::clock;
use crate::shared::peer::PeerShared;
use crate::shared::send::SendCall;
use crate::sync::{Mutex, Presence};
use crate::transport::{Transport, UntilUp, send_result};

/// Sends an engine's messages. Clones refer to the same transport, and any thread or task may use them.
///
/// Messages are encoded at once, and **written when the engine has no more input**, so that all answers to a burst share one write.
/// They leave earlier if 56 KiB wait for one peer, or if the engine has had input for 500 µs. With many peers the engine
/// reads between its writes. If the engine blocks and has not called
/// [`Peers::flush`], they leave within 100 ms. While it sleeps in `Inputs::receive`, the message of another thread is written at once.
#[derive(Clone)]
pub struct Peers {
    transport: Transport,
    shared: Arc<Shared>,
}

struct Shared {
    unflushed: Mutex<Unflushed>,
    presence: Arc<Presence>,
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
        Self { transport, shared: Arc::new(Shared { unflushed: Mutex::default(), presence }) }
    }

    /// The transport: it adds and removes peers, sends requests, injects faults, has the metrics, and stops.
    #[must_use]
    pub const fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Sends one message, and never waits. Messages of one priority to one peer keep their order. The
    /// [delivery contract](crate#delivery-contract) says which can be lost.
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
        let peer = self.transport.shared.peer(to.into()).ok_or(SendError::UnknownPeer)?;
        self.send_to(&peer, priority.into(), &mut bytes.into(), false)
    }

    /// Like [`Peers::try_send`], but waits while the queue is full. It works on any runtime. If the future is dropped, the message
    /// is not sent.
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
        let bytes = bytes.into();
        loop {
            let peer = self.transport.shared.peer(to).ok_or(SendError::UnknownPeer)?;
            match self.send_to(&peer, priority.into(), &mut bytes.clone(), true) {
                // If the wait fails, the next attempt returns the reason.
                Err(SendError::Full) => _ = UntilUp::room(&peer, priority.into()).await,
                result => return result,
            }
        }
    }

    /// With `retries` the caller sends the message again if the queue is full.
    fn send_to(
        &self,
        peer: &Arc<PeerShared>,
        kind: StreamKind,
        bytes: &mut Bytes,
        retries: bool,
    ) -> Result<(), SendError> {
        let call = SendCall::of_engine(&self.transport.shared).that_retries(retries);
        let result = send_result(call.send_frame(peer, (kind, bytes)), peer, kind);
        match result {
            Ok(()) if peer.sender(kind).mark_unflushed() => self.list(peer, kind),
            Err(SendError::Full) => self.transport.shared.ask_for_room(peer, kind),
            _ => {}
        }
        result
    }

    fn list(&self, peer: &Arc<PeerShared>, kind: StreamKind) {
        let mut unflushed = self.shared.unflushed.lock();
        unflushed.streams.waiting.push_back((Arc::clone(peer), kind));
        match &unflushed.flusher {
            Some((_, waker)) if unflushed.streams.waiting.len() == 1 => waker.wake_by_ref(),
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
