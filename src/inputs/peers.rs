//! The sending end of an engine that reads its links itself, and the list of streams that it has not flushed.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Waker;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::engine::SendError;
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::frame::Frame;
use crate::raftpb::Priority;
use crate::shared::peer::PeerShared;
use crate::shared::send::SendCall;
use crate::shared::stream::Outgoing;
use crate::sync::Mutex;
use crate::transport::{Transport, UntilUp, send_result};

/// Sends an engine's messages. Clones refer to the same transport, and any thread or task may use them.
///
/// Messages are encoded at once, and **written when the engine has no more input**, so that all answers to a burst share one write.
/// They leave earlier if 56 KiB wait for one peer, or if the engine has had input for 500 µs. If the engine blocks and has not called
/// [`Peers::flush`], they leave within 100 ms. While it sleeps in `Inputs::receive`, the message of another thread is written at once.
#[derive(Clone)]
pub struct Peers {
    transport: Transport,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    unflushed: Mutex<Unflushed>,
    /// A message has joined the unflushed ones of its stream.
    has_gathered: AtomicBool,
}

#[derive(Default)]
struct Unflushed {
    /// Each stream is here at most once.
    streams: SmallVec<[(Arc<PeerShared>, StreamKind); 8]>,
    flusher: Flusher,
}

/// Who flushes the next message.
#[derive(Default)]
pub(crate) enum Flusher {
    /// The engine is running, and flushes when its input has drained.
    #[default]
    Engine,
    /// The engine's thread sleeps, so the sender is another thread.
    Sender,
    /// A task that sleeps. It runs when the sender's task has yielded.
    #[cfg_attr(not(feature = "tokio"), allow(dead_code, reason = "only `TokioInputs` has such a task"))]
    Task(Waker),
}

impl Peers {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, shared: Arc::default() }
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
        let call = SendCall::of_engine(&self.transport.shared);
        self.send_with(call, &peer, priority.into(), &mut Frame::Bytes(priority.into(), bytes.into()))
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
        let frame = Frame::Bytes(priority.into(), bytes.into());
        while let Some(room) = self.send_or_wait(to, priority.into(), &frame)? {
            // If the wait fails, the next attempt returns the reason.
            let _ = room.await;
        }
        Ok(())
    }

    /// Returns the wait for room if the queue is full.
    fn send_or_wait(
        &self,
        to: MemberId,
        kind: StreamKind,
        frame: &Frame,
    ) -> Result<Option<UntilUp>, SendError> {
        let peer = self.transport.shared.peer(to).ok_or(SendError::UnknownPeer)?;
        let call = SendCall::of_engine(&self.transport.shared).that_retries();
        match self.send_with(call, &peer, kind, frame) {
            Err(SendError::Full) => Ok(Some(UntilUp::room(&peer, kind))),
            result => result.map(|()| None),
        }
    }

    #[inline]
    fn send_with(
        &self,
        call: SendCall<'_>,
        peer: &Arc<PeerShared>,
        kind: StreamKind,
        message: impl Outgoing,
    ) -> Result<(), SendError> {
        let result = send_result(call.send_frame(peer, message), peer, kind);
        match result {
            Ok(()) if peer.sender(kind).mark_unflushed() => self.list(peer, kind),
            Ok(()) => self.shared.has_gathered.store(true, Relaxed),
            Err(SendError::Full) => self.transport.shared.ask_for_room(peer, kind),
            Err(_) => {}
        }
        result
    }

    fn list(&self, peer: &Arc<PeerShared>, kind: StreamKind) {
        let mut unflushed = self.shared.unflushed.lock();
        unflushed.streams.push((Arc::clone(peer), kind));
        let flusher = match unflushed.flusher {
            Flusher::Sender => Flusher::Sender,
            Flusher::Engine | Flusher::Task(_) => mem::take(&mut unflushed.flusher),
        };
        drop(unflushed);
        match flusher {
            Flusher::Engine => {}
            Flusher::Sender => self.flush(),
            Flusher::Task(waker) => waker.wake(),
        }
    }

    /// Lets the task that flushes run, even if nothing was sent.
    #[cfg(feature = "tokio")]
    pub(super) fn wake_flusher(&self) {
        let flusher = mem::take(&mut self.shared.unflushed.lock().flusher);
        if let Flusher::Task(waker) = flusher {
            waker.wake();
        }
    }

    /// True if the task that flushes has run since it was woken.
    #[cfg(feature = "tokio")]
    pub(super) fn has_flusher_run(&self) -> bool {
        matches!(self.shared.unflushed.lock().flusher, Flusher::Task(_))
    }

    /// Writes what was sent, without blocking. Call this before the engine blocks elsewhere, as in `fsync`, so that the peers work
    /// meanwhile.
    pub fn flush(&self) {
        let streams = mem::take(&mut self.shared.unflushed.lock().streams);
        self.write(&streams);
    }

    /// Like [`Peers::flush`]. `next` flushes the later messages.
    pub(crate) fn flush_and_leave_to(&self, next: Flusher) {
        let mut unflushed = self.shared.unflushed.lock();
        let streams = mem::take(&mut unflushed.streams);
        unflushed.flusher = next;
        drop(unflushed);
        self.write(&streams);
    }

    /// The engine's thread has woken up.
    pub(crate) fn leave_to_engine(&self) {
        self.shared.unflushed.lock().flusher = Flusher::Engine;
    }

    /// True if a message has joined the unflushed ones since the last call.
    #[cfg(feature = "tokio")]
    pub(super) fn take_has_gathered(&self) -> bool {
        self.shared.has_gathered.swap(false, Relaxed)
    }

    pub(crate) fn has_unflushed(&self) -> bool {
        !self.shared.unflushed.lock().streams.is_empty()
    }

    fn write(&self, streams: &[(Arc<PeerShared>, StreamKind)]) {
        if !streams.is_empty() {
            SendCall::of_engine(&self.transport.shared).flush(streams);
        }
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Peers").field(&self.transport).finish()
    }
}
