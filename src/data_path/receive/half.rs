//! The receiving half of one connection. It has one home and one lock, and its [`Driver`] says which thread reads the socket.
//!
//! ```text
//!   Core --the application is present--> Invited --its next read--> Application
//!     ^                                                                  |
//!     '---- it is away or awaits a response, or it has met a fault, an error or another kind of frame
//! ```
//!
//! Only the core keeps an inlet alive, so a closed connection leaves no descriptor and no buffer with the application.

use std::io;
use std::mem;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;

use super::{Arrival, Receiver, Recipient, Signals};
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
use crate::shared::peer::PeerShared;
use crate::shared::requests::take_rpc;
use crate::shared::transport::TransportShared;
use crate::sync::Mutex;

pub(crate) struct Inlet {
    transport: Arc<TransportShared>,
    pub(crate) peer: Arc<PeerShared>,
    pub(crate) kind: StreamKind,
    /// `None` if only the core reads this connection.
    pub(crate) socket: Option<Arc<Socket>>,
    /// The application's code may run under this lock, so the core waits for it only as the driver.
    pub(crate) state: Mutex<ReceiveState>,
    /// The process at the other end was displaced.
    is_abandoned: AtomicBool,
    news: Mutex<News>,
    /// Raised when there are news.
    pub(crate) signal: Signal,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Driver {
    Core,
    /// An engine must first take the input that the core has queued, so its next read does nothing.
    Invited,
    Application,
}

pub(crate) struct ReceiveState {
    pub(crate) receiver: Receiver,
    pub(crate) driver: Driver,
    /// The connection has it while the core drives.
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
pub(crate) struct News {
    pub(crate) signals: Option<Signals>,
    /// The messages and frames that only the core delivers, with its queues and limits.
    pub(crate) for_core: Option<(Arrival, Batch)>,
    /// The core is the driver again. `Err(None)` stands for a panic of the application.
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
    /// The application is not the driver.
    Refused,
}

impl Inlet {
    pub(crate) fn new(receiver: Receiver, socket: Option<Socket>) -> Arc<Self> {
        Arc::new(Self {
            transport: Arc::clone(&receiver.transport),
            peer: Arc::clone(&receiver.peer),
            kind: receiver.kind,
            socket: socket.map(Arc::new),
            state: Mutex::new(ReceiveState {
                receiver,
                driver: Driver::Core,
                opener: None,
                unread_ticks: None,
                has_more: false,
                is_decoded: false,
                batch: Batch::default(),
            }),
            is_abandoned: AtomicBool::new(false),
            news: Mutex::default(),
            signal: Signal::new(),
        })
    }

    pub(crate) fn take_news(&self) -> News {
        mem::take(&mut self.news.lock())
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
        debug_assert_eq!(state.driver, Driver::Core, "only the driver invites");
        state.driver = Driver::Invited;
        state.opener = opener;
        state.unread_ticks = None;
        state.has_more = true;
        state.is_decoded = false;
    }

    #[cold]
    pub(crate) fn leave_to_core(&self, state: &mut ReceiveState, result: Result<(), Option<ReadError>>) {
        if mem::replace(&mut state.driver, Driver::Core) != Driver::Core {
            self.news.lock().end = Some(result);
            self.signal.raise();
        }
    }

    /// Reads once on a thread of the application, without waiting for the socket.
    #[inline]
    pub(crate) fn read(&self, now: Instant, application: &mut impl TakesInput) -> Progress {
        let state = &mut *self.state.lock();
        match state.driver {
            Driver::Application => {}
            Driver::Core => return Progress::Refused,
            Driver::Invited => {
                state.driver = Driver::Application;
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

    #[inline(always)]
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
        let mut taker = Taker { inlet: self, application, needs_core: false };
        state.is_decoded = state.receiver.decode(now, &mut state.batch, &mut taker)? == Step::Done;
        Ok(match taker.needs_core {
            true => Progress::Refused,
            false if is_drained && state.is_decoded => Progress::Drained,
            false => Progress::More,
        })
    }
}

/// The recipient on a thread of the application.
struct Taker<'a, A> {
    inlet: &'a Inlet,
    application: &'a mut A,
    needs_core: bool,
}

impl<A: TakesInput> Taker<'_, A> {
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
                take_rpc(&self.inlet.transport, &self.inlet.peer, rpc, |body, responder| {
                    self.application.take_request(body, responder);
                });
            }
            Frame::Raft(_) | Frame::Group(..) => return false,
        }
        true
    }
}

impl<A: TakesInput> Recipient for Taker<'_, A> {
    #[cold]
    fn take_signals(&mut self, signals: Signals) {
        let mut news = self.inlet.news.lock();
        let echo = signals.echo.or_else(|| news.signals?.echo);
        news.signals = Some(Signals { echo, ..signals });
        drop(news);
        self.inlet.signal.raise();
    }

    #[inline(always)]
    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        if !self.inlet.needs_core() {
            self.application.take_bytes(&mut batch.bytes);
            if !batch.frames.is_empty() {
                batch.frames.retain_mut(|frame| !self.take(frame, &mut batch.bytes));
            }
        }
        self.needs_core = batch.count() > 0;
        if self.needs_core {
            self.inlet.news.lock().for_core = Some((arrival, mem::take(batch)));
        }
        !self.needs_core
    }
}

/// What a [`LinkReader`](crate::LinkReader) has of its link.
pub(crate) struct RuntimeLink {
    /// It is cleared at the first error, so that a later reader is the only one.
    pub(crate) inlet: Weak<Inlet>,
    pub(crate) socket: Arc<Socket>,
    pub(crate) peer: MemberId,
}

impl TakesInput for &mut dyn FnMut(Bytes, Responder) {
    fn take_request(&mut self, body: Bytes, responder: Responder) {
        self(body, responder);
    }
}

/// Closes a link whose read unwinds.
struct EndOnPanic<'a>(&'a Inlet);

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
        let inlet = self.inlet.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let guard = EndOnPanic(&inlet);
        let progress = inlet.read(clock::now(), &mut serve);
        mem::forget(guard);
        if progress == Progress::Refused {
            self.inlet = Weak::new();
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
        if let Some(inlet) = self.inlet.upgrade() {
            inlet.leave_to_core(&mut inlet.state.lock(), Ok(()));
        }
    }
}
