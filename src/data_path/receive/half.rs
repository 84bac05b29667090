//! The receive half of one connection. It has one lock, and its [`Reader`] says which thread reads the socket.
//!
//! ```text
//!   Core --the application is present--> Invited --its next read--> Application
//!     ^                                                                  |
//!     '---- it is away or awaits a response, or it has met a fault, an error or another kind of frame
//! ```
//!
//! The core reads while faults are injected, when the engine has left data unread for two ticks, and when the engine sends a request.
//!
//! Only the core keeps a receive half alive, so a closed connection leaves no descriptor and no buffer with the application.

use std::io;
use std::mem;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;

use super::{Arrival, Receiver, Recipient, Signals};
use crate::data_path::requests::take_rpc;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::transport::TransportShared;
use crate::id::MemberId;
use crate::net::stream_socket::receive_now;
use crate::net::tls::Opener;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::frame::{Frame, Rpc};
use crate::proto::stream::{ReadError, Step};
use crate::requests::{ReadLink, Responder};
use crate::runtime::clock;
use crate::runtime::driver::Socket;
use crate::runtime::signal::Signal;
use crate::sync::Mutex;

pub(crate) struct ReceiveHalf {
    transport: Arc<TransportShared>,
    pub(crate) peer: Arc<PeerShared>,
    pub(crate) kind: StreamKind,
    /// `None` if only the core reads this connection.
    pub(crate) socket: Option<Arc<Socket>>,
    /// The application's code may run under this lock, so the core waits for it only as the reader.
    pub(crate) state: Mutex<ReceiveState>,
    /// The process at the other end was displaced.
    is_abandoned: AtomicBool,
    handoff: Mutex<Handoff>,
    /// Raised when the handoff has changed.
    pub(crate) signal: Signal,
}

/// The thread that reads the socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reader {
    Core,
    /// An engine must first take the input that the core has queued, so its next read does nothing.
    Invited,
    Application,
}

pub(crate) struct ReceiveState {
    pub(crate) receiver: Receiver,
    pub(crate) reader: Reader,
    /// The connection has it while the core reads.
    pub(crate) opener: Option<Box<Opener>>,
    /// The ticks since the application's last read at which the link has had unread data.
    pub(crate) unread_ticks: Option<u8>,
    /// Bytes have left the socket, and may not be decoded yet.
    pub(crate) has_more: bool,
    is_decoded: bool,
    batch: Batch,
}

/// What the application's thread leaves for the core.
#[derive(Default)]
pub(crate) struct Handoff {
    pub(crate) signals: Option<Signals>,
    /// The messages and frames that only the core delivers, with its queues and limits.
    pub(crate) for_core: Option<(Arrival, Batch)>,
    /// The core is the reader again. `Err(None)` stands for a panic of the application.
    pub(crate) end: Option<Result<(), Option<ReadError>>>,
}

/// Takes what a thread of the application has read.
pub(crate) trait TakesInput {
    fn take_request(&mut self, body: Bytes, responder: Responder);

    /// The core delivers the messages that stay in the list.
    fn take_bytes(&mut self, _messages: &mut Vec<Bytes>) {}
}

/// The result of one read by the application.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Progress {
    Nothing,
    /// The read has emptied the socket.
    Drained,
    More,
    /// The application is not the reader.
    Refused,
}

impl ReceiveHalf {
    pub(crate) fn new(receiver: Receiver, socket: Option<Socket>) -> Arc<Self> {
        Arc::new(Self {
            transport: Arc::clone(&receiver.transport),
            peer: Arc::clone(&receiver.peer),
            kind: receiver.kind,
            socket: socket.map(Arc::new),
            state: Mutex::new(ReceiveState {
                receiver,
                reader: Reader::Core,
                opener: None,
                unread_ticks: None,
                has_more: false,
                is_decoded: false,
                batch: Batch::default(),
            }),
            is_abandoned: AtomicBool::new(false),
            handoff: Mutex::default(),
            signal: Signal::new(),
        })
    }

    pub(crate) fn take_handoff(&self) -> Handoff {
        mem::take(&mut self.handoff.lock())
    }

    /// No read that begins after this call delivers a message.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Release);
        self.signal.raise();
    }

    #[inline]
    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Acquire)
    }

    /// The core applies faults, and closes the link of a stopped peer.
    #[inline]
    pub(crate) fn needs_core(&self) -> bool {
        self.peer.faults.any() || self.peer.is_retired()
    }

    pub(crate) fn invite(&self, opener: Option<Box<Opener>>) {
        let mut state = self.state.lock();
        debug_assert_eq!(state.reader, Reader::Core, "only the reader invites");
        state.reader = Reader::Invited;
        state.opener = opener;
        state.unread_ticks = None;
        state.has_more = true;
        state.is_decoded = false;
    }

    #[cold]
    pub(crate) fn leave_to_core(&self, state: &mut ReceiveState, result: Result<(), Option<ReadError>>) {
        if mem::replace(&mut state.reader, Reader::Core) != Reader::Core {
            self.handoff.lock().end = Some(result);
            self.signal.raise();
        }
    }

    /// Reads once on a thread of the application, without waiting for the socket.
    #[inline]
    pub(crate) fn read(&self, now: Instant, application: &mut impl TakesInput) -> Progress {
        let state = &mut *self.state.lock();
        match state.reader {
            Reader::Application => {}
            Reader::Core => return Progress::Refused,
            Reader::Invited => {
                state.reader = Reader::Application;
                return Progress::More;
            }
        }
        let result = match self.receive(state, now, application) {
            // The core waits for the memory.
            Ok(Progress::Refused) | Err(ReadError::NoRoom) => Ok(()),
            Ok(progress) => {
                state.unread_ticks = None;
                state.has_more = progress == Progress::More;
                return progress;
            }
            Err(error) => Err(Some(error)),
        };
        self.leave_to_core(state, result);
        Progress::Refused
    }

    #[inline]
    fn receive(
        &self,
        state: &mut ReceiveState,
        now: Instant,
        application: &mut impl TakesInput,
    ) -> Result<Progress, ReadError> {
        let Some(socket) = self.socket.as_ref().filter(|_| !self.needs_core() && !self.is_abandoned()) else {
            return Ok(Progress::Refused);
        };
        let mut is_drained = false;
        if state.is_decoded {
            let decoder = &mut state.receiver.decoder;
            let room = decoder.spare();
            let count = match receive_now(socket.view(), state.opener.as_deref_mut(), room, false) {
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Progress::Nothing),
                Err(error) => return Err(ReadError::Connection(error.kind())),
            };
            // The opener may still hold decrypted bytes, or an error after them.
            is_drained = count < room.len() && state.opener.is_none();
            decoder.commit(now, count)?;
        }
        let mut delivery = DirectDelivery { half: self, application, needs_core: false };
        state.is_decoded = state.receiver.decode(now, &mut state.batch, &mut delivery)? == Step::Done;
        Ok(match delivery.needs_core {
            true => Progress::Refused,
            false if is_drained && state.is_decoded => Progress::Drained,
            false => Progress::More,
        })
    }
}

/// Delivers on a thread of the application, and hands off to the core what that thread does not take.
struct DirectDelivery<'a, A> {
    half: &'a ReceiveHalf,
    application: &'a mut A,
    needs_core: bool,
}

impl<A: TakesInput> DirectDelivery<'_, A> {
    /// Takes the body of a frame that is meant for the thread. Returns false for any other.
    #[inline(never)]
    fn take(&mut self, frame: &mut Frame, messages: &mut Vec<Bytes>) -> bool {
        match frame {
            Frame::Bytes(_, bytes) => {
                messages.push(mem::take(bytes));
                self.application.take_bytes(messages);
            }
            Frame::Rpc(rpc) => {
                let rpc = Rpc { body: mem::take(&mut rpc.body), ..*rpc };
                take_rpc(&self.half.transport, &self.half.peer, rpc, |body, responder| {
                    self.application.take_request(body, responder);
                });
            }
            Frame::Raft(_) | Frame::Group(..) => return false,
        }
        true
    }
}

impl<A: TakesInput> Recipient for DirectDelivery<'_, A> {
    #[cold]
    fn take_signals(&mut self, signals: Signals) {
        let mut handoff = self.half.handoff.lock();
        let echo = signals.echo.or_else(|| handoff.signals?.echo);
        handoff.signals = Some(Signals { echo, ..signals });
        drop(handoff);
        self.half.signal.raise();
    }

    #[inline]
    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        if !self.half.needs_core() {
            self.application.take_bytes(&mut batch.bytes);
            if !batch.frames.is_empty() {
                batch.frames.retain_mut(|frame| !self.take(frame, &mut batch.bytes));
            }
        }
        self.needs_core = batch.count() > 0;
        if self.needs_core {
            self.half.handoff.lock().for_core = Some((arrival, mem::take(batch)));
        }
        !self.needs_core
    }
}

/// What a [`LinkReader`](crate::LinkReader) has of its link.
pub(crate) struct RuntimeLink {
    /// It is cleared at the first error, so that a later reader is the only one.
    pub(crate) half: Weak<ReceiveHalf>,
    pub(crate) socket: Arc<Socket>,
    pub(crate) peer: MemberId,
}

impl TakesInput for &mut dyn FnMut(Bytes, Responder) {
    fn take_request(&mut self, body: Bytes, responder: Responder) {
        self(body, responder);
    }
}

/// Closes a link whose read unwinds.
struct EndOnPanic<'a>(&'a ReceiveHalf);

impl Drop for EndOnPanic<'_> {
    fn drop(&mut self) {
        self.0.leave_to_core(&mut self.0.state.lock(), Err(None));
    }
}

impl ReadLink for RuntimeLink {
    fn peer(&self) -> MemberId {
        self.peer
    }

    fn read(&mut self, mut serve: &mut dyn FnMut(Bytes, Responder)) -> io::Result<bool> {
        let half = self.half.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let guard = EndOnPanic(&half);
        let progress = half.read(clock::now(), &mut serve);
        mem::forget(guard);
        if progress == Progress::Refused {
            self.half = Weak::new();
            return Err(io::Error::other("the link has closed, or a core reads it"));
        }
        Ok(progress == Progress::More)
    }
}

impl AsFd for RuntimeLink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.view().descriptor
    }
}

impl Drop for RuntimeLink {
    fn drop(&mut self) {
        if let Some(half) = self.half.upgrade() {
            half.leave_to_core(&mut half.state.lock(), Ok(()));
        }
    }
}
