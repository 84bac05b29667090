//! The send half of one stream, shared by all threads: a queue that feeds an encoder with a socket.
//!
//! The stream's counters live under the encoder's lock and are published every 100 ms, so a message touches no shared
//! counter.

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Instant;

pub(crate) use self::state::SendState;
use crate::data_path::measure::stats::LinkStats;
use crate::data_path::send::account::Account;
use crate::event::DropReason;
use crate::net::stream_socket::StreamSocket;
use crate::proto::frame::{Frame, FrameRef};
use crate::proto::stream::policy::{Sender, WritePolicy};
use crate::proto::stream::{RUN_MESSAGES_MAX, SharedFrames, StreamFormat, StreamWriter};
use crate::raftpb::Message;
use crate::rules::Rule;
use crate::runtime::clock;
use crate::sync::{OwnerLock, OwnerLockGuard, Pushed, SendQueue, Weighed};

pub(crate) mod meter;
mod state;

/// The send half of one stream.
#[derive(Debug)]
pub(crate) struct StreamSender {
    pub(crate) queue: SendQueue<Frame>,
    carries: AtomicU8,
    pub(crate) state: OwnerLock<SendState>,
    /// A peer that moves to another core keeps this.
    pub(crate) account: Arc<Account>,
    /// The stream has not had a connection yet, and queues the messages of an engine for its first link.
    awaits_link: AtomicBool,
    /// An engine that reads its links has this stream in its list for the next flush.
    is_unflushed: AtomicBool,
    /// While an engine waits for room: one more than the depth at which the queue has refused a message. Otherwise 0.
    refused_at: AtomicUsize,
}

/// How far a full queue must have drained before those who wait for room are woken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Drained {
    /// They then have room for many messages.
    Half,
    /// This is enough at a tick, because other senders may keep the queue above its half.
    Any,
}

/// What the connection of a stream can carry. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub(crate) enum Carries {
    /// There is no connection.
    Nothing,
    Messages,
    /// The connection is a link, and carries requests in both directions.
    Requests,
    /// The link also carries the messages of raft groups.
    Groups,
    /// The link also carries the bytes of an engine. That peer takes no Raft messages outside of groups.
    Bytes,
}

/// One message on its way out. It is encoded in place, unless it must be queued.
pub(crate) trait Outgoing {
    fn view(&self) -> FrameRef<'_>;

    /// Moves the message out if it can, and otherwise clones it.
    fn into_frame(self) -> Frame;
}

impl StreamSender {
    pub(crate) fn new(queue: SendQueue<Frame>, state: SendState, awaits_link: bool) -> Self {
        Self {
            queue,
            carries: AtomicU8::new(Carries::Nothing as u8),
            account: Arc::clone(&state.account),
            state: OwnerLock::new(state),
            awaits_link: AtomicBool::new(awaits_link),
            is_unflushed: AtomicBool::new(false),
            refused_at: AtomicUsize::new(0),
        }
    }

    /// Call this after an engine's run. Returns true if the engine must add the stream to its list.
    #[inline]
    pub(crate) fn mark_unflushed(&self) -> bool {
        // The encoder's lock orders this with `mark_flushed`.
        !self.is_unflushed.load(Ordering::Relaxed) && !self.is_unflushed.swap(true, Ordering::Relaxed)
    }

    /// Call this before the run that flushes.
    pub(crate) fn mark_flushed(&self) {
        self.is_unflushed.store(false, Ordering::Relaxed);
    }

    /// The queue has refused a message. Returns true if no sender has waited for room before.
    pub(crate) fn want_room(&self) -> bool {
        self.refused_at.swap(self.queue.depth().0 + 1, Ordering::SeqCst) == 0
    }

    pub(crate) fn is_room_wanted(&self) -> bool {
        self.refused_at.load(Ordering::SeqCst) > 0
    }

    /// Returns true once, when a queue whose room is wanted has drained so far.
    #[inline]
    pub(crate) fn take_room(&self, drained: Drained) -> bool {
        let Some(refused_at) = self.refused_at.load(Ordering::SeqCst).checked_sub(1) else { return false };
        let depth = self.queue.depth().0;
        let has_room = depth <= refused_at / 2 || drained == Drained::Any && depth < refused_at;
        has_room && self.refused_at.swap(0, Ordering::SeqCst) > 0
    }

    pub(crate) fn carries(&self, what: Carries) -> bool {
        self.carries.load(Ordering::Acquire) >= what as u8
    }

    /// True while the writer has a connection.
    pub(crate) fn is_up(&self) -> bool {
        self.carries(Carries::Messages)
    }

    /// True if that connection carries both directions.
    pub(crate) fn is_link(&self) -> bool {
        self.carries(Carries::Requests)
    }

    /// Refuses a message that the connection cannot carry now. The caller has locked the encoder or the queue. A close marks the
    /// stream as down before it takes these locks, so it finds each message that has passed.
    #[inline]
    fn check_takes(&self, frame: FrameRef<'_>) -> Result<(), DropReason> {
        let (needed, otherwise) = match frame {
            FrameRef::Bytes(..) => return self.check_takes_bytes(),
            FrameRef::Raft(_) => (Carries::Messages, DropReason::StreamLost),
            FrameRef::Rpc(_) => (Carries::Requests, DropReason::StreamLost),
            FrameRef::Group(..) => (Carries::Groups, DropReason::NoGroups),
        };
        if self.carries(needed) { Ok(()) } else { Err(otherwise) }
    }

    /// Reads the connection's state once, so that one which has just closed does not seem to be of the wrong kind.
    #[inline]
    fn check_takes_bytes(&self) -> Result<(), DropReason> {
        let awaits_link = self.awaits_link();
        match self.carries.load(Ordering::Acquire) {
            // The engine learns of a gap before a message follows it.
            _ if self.account.has_untaken_report() => Err(DropReason::NoStream),
            carries if carries == Carries::Bytes as u8 => Ok(()),
            carries if carries == Carries::Nothing as u8 && awaits_link => Ok(()),
            carries if carries == Carries::Nothing as u8 => Err(DropReason::NoStream),
            carries if carries == Carries::Messages as u8 => Err(DropReason::NoLink),
            _ => Err(DropReason::Unsupported),
        }
    }

    pub(crate) fn awaits_link(&self) -> bool {
        self.awaits_link.load(Ordering::Acquire)
    }

    /// Returns true if the stream has awaited its first link until now.
    pub(crate) fn stop_awaiting_link(&self) -> bool {
        self.awaits_link() && self.awaits_link.swap(false, Ordering::AcqRel)
    }

    /// Attaches a connection whose response head is written.
    pub(crate) fn attach(
        &self,
        format: StreamFormat,
        carries: Carries,
        has_credits: bool,
        socket: StreamSocket,
    ) {
        let mut state = self.state.claim();
        state.attach(format, socket);
        if carries == Carries::Bytes {
            state.writer.wait_for_reader();
        }
        if has_credits {
            state.writer.use_credits();
        }
        self.carries.store(carries as u8, Ordering::Release);
        self.stop_awaiting_link();
    }

    /// Marks the stream as down, so that new messages take another route.
    pub(crate) fn set_down(&self) {
        self.carries.store(Carries::Nothing as u8, Ordering::Release);
    }

    /// Waits for a thread that holds the encoder's lock.
    pub(crate) fn stats(&self) -> LinkStats {
        let (queued_messages, queued_bytes) = self.queue.depth();
        let state = self.state.claim();
        LinkStats {
            is_link: self.is_link(),
            queued_messages,
            queued_bytes,
            unflushed_bytes: state.writer.unflushed_bytes(),
            direct_writes: state.direct_writes,
            ring_writes: state.ring_writes,
            writer: state.writer.counters(),
        }
    }

    #[inline(never)]
    fn announce_queued(&self) -> Remaining {
        let mut queue = self.queue.lock();
        if queue.announce() {
            Remaining::NewWork
        } else if queue.is_announced() {
            Remaining::NotifiedWork
        } else {
            Remaining::Nothing
        }
    }

    /// Begins a run of messages from one thread.
    #[inline]
    pub(crate) fn begin_run(&self) -> SendGuard<'_> {
        let state = self.state.try_lock().map(|mut state| {
            if Rule::QueuedGoFirst.holds() {
                state.encode_queued(&self.queue);
            }
            state
        });
        let is_first = state.is_some() && (self.queue.is_empty() || !Rule::QueuedGoFirst.holds());
        SendGuard { sender: self, state, is_first, parts: 0, queued: 0, queued_at: None }
    }
}

/// Returns the share of the queue budget that the remaining messages hold.
impl Drop for StreamSender {
    fn drop(&mut self) {
        self.state.claim().drain(&self.queue);
    }
}

/// The work that a run of messages leaves to the core, the most urgent last.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Remaining {
    Nothing,
    /// Messages are held back to fill a larger write: the core has to flush them within
    /// [`GATHER_WAIT_MAX`](crate::proto::stream::policy::GATHER_WAIT_MAX) if they are still there.
    Gathered,
    /// A notification is already on its way, but the core may still have to be woken.
    NotifiedWork,
    /// The core has to be notified and woken.
    NewWork,
}

/// A run of messages from one thread, which holds the encoder's lock if that was free.
pub(crate) struct SendGuard<'a> {
    sender: &'a StreamSender,
    state: Option<OwnerLockGuard<'a, SendState>>,
    /// True while no queued message precedes the next one.
    is_first: bool,
    /// The parts that were written before the end of the run.
    parts: usize,
    /// Messages of the run that were not encoded at once.
    queued: usize,
    /// When the first message of the run was queued.
    queued_at: Option<Instant>,
}

impl SendGuard<'_> {
    /// The encoder, if the next message can be encoded at once.
    #[inline]
    fn free_writer(&mut self) -> Option<&mut StreamWriter> {
        let state = self.state.as_deref_mut().filter(|_| self.is_first)?;
        Some(&mut state.writer).filter(|writer| writer.has_room())
    }

    /// Encodes single-entry appends at the front of `run`, if that is possible at once, and returns their
    /// number. The next message goes through [`SendGuard::push`].
    #[inline]
    pub(crate) fn push_appends(&mut self, run: &[impl Borrow<Message>]) -> usize {
        let begins = self.sender.is_up()
            && run.first().is_some_and(|first| StreamWriter::may_begin_run(first.borrow()));
        match self.free_writer().filter(|_| begins) {
            Some(writer) => writer.push_run(&run[..run.len().min(RUN_MESSAGES_MAX)]),
            None => 0,
        }
    }

    /// Encodes a message, or queues it.
    #[inline]
    pub(crate) fn push(&mut self, message: impl Outgoing) -> Result<(), DropReason> {
        let sender = self.sender;
        if let Some(writer) = self.free_writer() {
            sender.check_takes(message.view())?;
            writer.push_frame(message.view());
            self.write_full_part();
            return Ok(());
        }
        self.enqueue(message.into_frame())
    }

    /// True if [`SendGuard::push`] would encode each of these appends at once, on a link.
    #[inline]
    pub(crate) fn takes_shared(&mut self, frames: &SharedFrames) -> bool {
        self.sender.is_up() && self.free_writer().is_some_and(|writer| writer.takes_shared(frames))
    }

    /// Call this only after [`SendGuard::takes_shared`].
    #[inline]
    pub(crate) fn push_shared(&mut self, frames: &SharedFrames) {
        self.state.as_deref_mut().expect("takes_shared was checked").writer.push_shared(frames);
        self.write_full_part();
    }

    #[inline]
    fn write_full_part(&mut self) {
        if let Some(state) = self.state.as_deref_mut()
            && WritePolicy::is_part_full(state.writer.unflushed_bytes(), self.parts)
        {
            self.parts += 1;
            if state.is_free() {
                state.send_directly(&self.sender.queue);
            }
        }
    }

    #[inline(never)]
    fn enqueue(&mut self, frame: Frame) -> Result<(), DropReason> {
        let sender = self.sender;
        self.is_first = false;
        self.queued += 1;
        let queued_at = *self.queued_at.get_or_insert_with(clock::now);
        enqueue(&sender.queue, frame, queued_at, |frame| sender.check_takes(frame.view()))
    }

    /// Flushes what can be sent now, and returns the work that is left to the core.
    #[inline]
    pub(crate) fn finish(&mut self, by: Sender) -> Remaining {
        let Self { sender, is_first, queued, .. } = *self;
        let mut remaining = Remaining::Nothing;
        if let Some(mut state) = self.state.take() {
            if let Sender::OwnCore { .. } = by {
                state.queued_by_core += queued;
            }
            remaining = state.flush(&sender.queue, by);
            debug_assert!(
                remaining == Remaining::Nothing || state.has_work(&sender.queue),
                "a core is notified only of work, or that the lock it waits for is free"
            );
            if state.leave() {
                remaining = Remaining::NewWork;
            }
        } else if by == (Sender::Engine { is_drained: true }) {
            // The holder of the lock may have no reason to write.
            remaining = Remaining::NewWork;
        }
        if is_first { remaining } else { remaining.max(sender.announce_queued()) }
    }
}

/// Queues a message, if it passes `check` under the queue's lock. A rejected message is dropped after the queue is unlocked, because
/// dropping the application's payload may run code that sends.
pub(crate) fn enqueue<T: Weighed>(
    queue: &SendQueue<T>,
    message: T,
    now: Instant,
    check: impl FnOnce(&T) -> Result<(), DropReason>,
) -> Result<(), DropReason> {
    let mut locked = queue.lock();
    check(&message)?;
    let pushed = locked.push(message, now);
    drop(locked);
    match pushed {
        Ok(Pushed::Queued) => Ok(()),
        Ok(Pushed::Absorbed(_)) => Err(DropReason::Superseded),
        Err((_, refused)) => Err(DropReason::LaneFull(refused)),
    }
}
