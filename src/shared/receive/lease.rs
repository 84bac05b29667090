//! A link that a thread of the application reads, because its messages are consumed there.
//!
//! ```text
//!   core    connects --> Lease --> thread   reads, decodes, takes the frames that are meant for it
//!           echoes heartbeats, checks timeouts <-- news
//!           takes the link back <-- the thread has dropped the lease, or has met a fault or another kind of frame
//!           recalls the link    --> the thread is an engine, and has left it unread or waits for a response
//! ```
//!
//! The [`Receiver`] lies in a slot that both sides reach. The thread locks the slot for each read, and the core never waits for it.

use std::io;
use std::mem;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::{Arrival, Receiver, Recipient, Signals};
use crate::id::MemberId;
use crate::net::stream_socket::receive_now;
use crate::net::tls::Opener;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::frame::{Frame, Rpc};
use crate::proto::link::credit::GRANT_MIN;
use crate::proto::stream::{ReadError, Step, StreamReader};
use crate::raftpb::Priority;
use crate::requests::{LinkReader, ReadLink, TakesInput};
use crate::rules::Rule;
use crate::runtime::clock;
use crate::runtime::core::TICK;
use crate::runtime::driver::Socket;
use crate::runtime::signal::Signal;
use crate::shared::peer::PeerShared;
use crate::shared::requests::take_rpc;
use crate::shared::transport::TransportShared;
use crate::sync::Mutex;

/// True if a link that the core reads should be lent. An engine gets it whenever it is present, and any other runtime when the link
/// comes up and after each heartbeat. `has_waiting` tells whether messages of the link wait at the core, which the thread would overtake.
#[inline]
pub(crate) fn is_wanted(
    transport: &TransportShared,
    peer: &PeerShared,
    has_new_heartbeat: bool,
    has_waiting: impl FnOnce() -> bool,
) -> bool {
    let is_wanted = match &transport.reading_engine {
        Some(engine) => {
            engine.presence().is_present() && !(has_waiting() && Rule::LeaseFollowsWaiting.holds())
        }
        None => has_new_heartbeat && transport.config.link_runtime.is_some(),
    };
    is_wanted && !peer.faults.any() && !peer.is_retired()
}

/// What the core and the thread share.
pub(crate) struct Slot {
    transport: Arc<TransportShared>,
    /// `None` once the lease has ended.
    reading: Mutex<Option<Box<Reading>>>,
    news: Mutex<News>,
    /// Raised when there are news.
    pub(crate) signal: Signal,
    /// When the thread last received something, in milliseconds since the transport's epoch.
    received_at: AtomicU64,
    /// At the last tick the socket had data, and the thread had not read since the tick before.
    was_unread: AtomicBool,
    /// The core has closed the link. What its socket still holds would follow the messages of the next link.
    is_closed: AtomicBool,
}

pub(crate) struct Reading {
    pub(crate) receiver: Receiver,
    pub(crate) opener: Option<Box<Opener>>,
}

#[derive(Default)]
pub(crate) struct News {
    pub(crate) signals: Option<Signals>,
    /// The messages and frames that only the core delivers, with its queues and limits.
    pub(crate) for_core: Option<(Arrival, Batch)>,
    pub(crate) end: Option<End>,
}

/// Why a lease has ended.
pub(crate) enum End {
    /// The core takes over.
    Returned(Box<Reading>),
    Failed(ReadError),
    Panicked,
}

/// What a tick has found.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Watch {
    Alive,
    Silent,
}

impl Slot {
    /// Passes a link to `Config::link_runtime`.
    pub(crate) fn lend(
        transport: &Arc<TransportShared>,
        peer: &Arc<PeerShared>,
        socket: Socket,
        reading: Reading,
    ) -> Arc<Self> {
        let kind = reading.receiver.kind;
        let slot = Arc::new(Self {
            transport: Arc::clone(transport),
            reading: Mutex::new(Some(Box::new(reading))),
            news: Mutex::new(News::default()),
            signal: Signal::new(),
            received_at: AtomicU64::new(0),
            was_unread: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        slot.note_received(clock::now());
        let peer = Arc::clone(peer);
        let batch = Batch::default();
        let lease = Lease {
            socket,
            slot: Arc::clone(&slot),
            peer,
            kind,
            batch,
            told: Signals::default(),
            is_decoded: false,
        };
        if let Some(runtime) = &transport.config.link_runtime {
            runtime.spawn(LinkReader::new(lease));
        }
        slot
    }

    pub(crate) fn take_news(&self) -> News {
        mem::take(&mut self.news.lock())
    }

    /// True if the lease has ended, and the core has not taken that news.
    pub(crate) fn has_ended(&self) -> bool {
        self.news.lock().end.is_some()
    }

    /// The core has closed the link, so the thread reads no more of it.
    pub(crate) fn close(&self) {
        self.is_closed.store(Rule::ClosedLeaseIsNotRead.holds(), Ordering::Release);
    }

    /// Ends the lease, unless the thread is reading right now.
    pub(crate) fn recall(&self) {
        if let Some(reading) = self.reading.try_lock().and_then(|mut reading| reading.take()) {
            self.end(End::Returned(reading));
        }
    }

    /// The core has not run for `pause`, which does not count as silence.
    pub(crate) fn handle_pause(&self, pause: Duration, now: Instant) {
        self.note_received(now.min(self.received_at() + pause));
    }

    /// Every 100 ms: recalls a link that an engine has left unread for two ticks. `peek` returns how many bytes the socket has, 0 at
    /// its end, or `None`.
    pub(crate) fn tick(&self, now: Instant, peek: impl FnOnce() -> Option<usize>) -> Watch {
        if let Some(Some(reading)) = self.reading.try_lock().as_deref_mut() {
            reading.receiver.publish_counts();
        }
        let engine = self.transport.reading_engine.as_ref().filter(|_| Rule::UnreadLeaseIsRecalled.holds());
        let unread_for = now.saturating_duration_since(self.received_at());
        let is_silent = unread_for >= self.transport.config.read_timeout;
        let unread = if is_silent || engine.is_some() && unread_for >= TICK { peek() } else { None };
        let was_unread = self.was_unread.swap(unread.is_some(), Ordering::Relaxed);
        if let Some(engine) = engine
            && was_unread
            && unread.is_some()
        {
            engine.presence().note_absent();
            self.recall();
        }
        if is_silent && unread.unwrap_or(0) == 0 { Watch::Silent } else { Watch::Alive }
    }

    fn note_received(&self, now: Instant) {
        let since_epoch = now.saturating_duration_since(self.transport.epoch).as_millis() as u64;
        self.received_at.fetch_max(since_epoch, Ordering::Relaxed);
    }

    fn received_at(&self) -> Instant {
        self.transport.epoch + Duration::from_millis(self.received_at.load(Ordering::Relaxed))
    }

    fn end(&self, end: End) {
        let earlier = self.news.lock().end.replace(end);
        debug_assert!(earlier.is_none(), "only the side that takes the receiver ends the lease");
        self.signal.raise();
    }
}

/// Passes received bytes to the decoder. Returns the time, and whether there may be more; `None` if nothing has arrived.
fn read_once(
    socket: &Socket,
    decoder: &mut StreamReader,
    opener: Option<&mut Opener>,
) -> Result<Option<(Instant, bool)>, ReadError> {
    let (mut block, range) = decoder.lend();
    let room = range.len();
    // The opener may still hold decrypted bytes, or an error after them.
    let is_secure = opener.is_some();
    match receive_now(socket.view(), opener, &mut block[range], false) {
        Ok(count) => {
            let now = clock::now();
            decoder.begin_read(now, block, count)?;
            Ok(Some((now, count == room || is_secure)))
        }
        Err(error) => {
            decoder.cancel_read(block);
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(ReadError::Connection(error.kind()));
            }
            // With TLS only this shows that everything was read. The core detects silence, because it knows its own pauses.
            match decoder.handle_timeout(clock::now()) {
                Ok(()) | Err(ReadError::Silent) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }
}

/// The thread's side.
struct Lease {
    socket: Socket,
    slot: Arc<Slot>,
    peer: Arc<PeerShared>,
    kind: StreamKind,
    batch: Batch,
    /// The last signals of which the core was told.
    told: Signals,
    /// All bytes that were received are decoded.
    is_decoded: bool,
}

/// The recipient on the thread.
struct Taker<'a> {
    slot: &'a Slot,
    peer: &'a Arc<PeerShared>,
    told: &'a mut Signals,
    application: &'a mut dyn TakesInput,
    must_return: bool,
}

impl Taker<'_> {
    /// The core applies faults, and closes the link of a stopped peer.
    fn may_read(&self) -> bool {
        !self.peer.faults.any() && !self.peer.is_retired() && !self.slot.is_closed.load(Ordering::Acquire)
    }

    /// Takes the body of a frame that is meant for the thread. Returns false for any other.
    #[inline]
    fn take(&mut self, arrival: Arrival, frame: &mut Frame) -> bool {
        match frame {
            Frame::Bytes(_, bytes) => self.application.take_bytes(arrival.kind.into(), bytes),
            Frame::Rpc(rpc) => {
                let rpc = Rpc { body: mem::take(&mut rpc.body), ..*rpc };
                take_rpc(&self.slot.transport, self.peer, rpc, |body, responder| {
                    self.application.take_request(body, responder);
                });
                true
            }
            Frame::Raft(_) | Frame::Group(..) => false,
        }
    }
}

impl Recipient for Taker<'_> {
    /// Most reads wake no core, because a cost matters only when it allows a new grant.
    fn take_signals(&mut self, signals: Signals) {
        let is_same = Signals { cost: signals.cost, echo: None, ..*self.told } == signals;
        if is_same && signals.cost < self.told.cost + GRANT_MIN {
            return;
        }
        *self.told = signals;
        let mut news = self.slot.news.lock();
        let echo = signals.echo.or_else(|| news.signals?.echo);
        news.signals = Some(Signals { echo, ..signals });
        drop(news);
        self.slot.signal.raise();
    }

    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        let may_read = self.may_read();
        if may_read {
            batch.frames.retain_mut(|frame| !self.take(arrival, frame));
        }
        self.must_return = !may_read || batch.count() > 0;
        if batch.count() > 0 {
            self.slot.news.lock().for_core = Some((arrival, mem::take(batch)));
        }
        !self.must_return
    }
}

impl Lease {
    /// Reads once. Returns true if there may be more, and `Err(None)` if the core must take over.
    fn receive(
        &mut self,
        Reading { receiver, opener }: &mut Reading,
        application: &mut dyn TakesInput,
    ) -> Result<bool, Option<ReadError>> {
        let Self { socket, slot, peer, batch, told, is_decoded, .. } = self;
        let mut taker = Taker { slot, peer, told, application, must_return: false };
        if !taker.may_read() {
            return Err(None);
        }
        let read = if mem::replace(is_decoded, true) {
            read_once(socket, &mut receiver.decoder, opener.as_deref_mut())?
        } else {
            Some((clock::now(), true))
        };
        let Some((now, has_more)) = read else { return Ok(false) };
        slot.note_received(now);
        let step = receiver.decode(now, batch, &mut taker)?;
        if taker.must_return {
            return Err(None);
        }
        if step == Step::More {
            // Compressed frames have brought enough for one call.
            *is_decoded = false;
            return Ok(true);
        }
        if !has_more {
            receiver.decoder.handle_timeout(now)?;
        }
        Ok(has_more)
    }
}

/// Ends a lease whose read unwinds.
struct EndOnPanic<'a>(&'a Slot);

impl Drop for EndOnPanic<'_> {
    fn drop(&mut self) {
        self.0.end(End::Panicked);
    }
}

impl ReadLink for Lease {
    fn peer(&self) -> MemberId {
        self.peer.id
    }

    fn priority(&self) -> Priority {
        self.kind.into()
    }

    fn read(&mut self, application: &mut dyn TakesInput) -> io::Result<bool> {
        let slot = Arc::clone(&self.slot);
        let mut place = slot.reading.lock();
        let mut reading = place.take().ok_or(io::ErrorKind::NotConnected)?;
        let guard = EndOnPanic(&slot);
        let result = self.receive(&mut reading, application);
        mem::forget(guard);
        match result {
            Ok(has_more) => {
                *place = Some(reading);
                Ok(has_more)
            }
            // The core waits for the memory.
            Err(None | Some(ReadError::NoRoom)) => {
                slot.end(End::Returned(reading));
                Err(io::Error::other("a core reads this link"))
            }
            Err(Some(error)) => {
                let text = error.to_string();
                slot.end(End::Failed(error));
                Err(io::Error::other(text))
            }
        }
    }
}

impl AsFd for Lease {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.view().descriptor
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let reading = self.slot.reading.lock().take();
        if let Some(reading) = reading {
            self.slot.end(End::Returned(reading));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::buf::Pool;
    use crate::proto::codec::{Dialect, FrameLimits, StreamKind};
    use crate::proto::stream::StreamReaderConfig;

    /// With TLS each round of reads ends with one that finds nothing.
    #[test]
    fn a_read_that_finds_nothing_notices_a_frame_that_is_too_slow() {
        const MINUTE: Duration = Duration::from_secs(60);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let socket = Socket::from(socket);
        let receive = |rest: &[u8], read_timeout| {
            let config = StreamReaderConfig {
                kind: StreamKind::Message,
                local: MemberId(1),
                remote: MemberId(2),
                limits: FrameLimits::default(),
                dialect: Dialect::default(),
                read_timeout,
            };
            let mut decoder = StreamReader::for_link(&config, rest, Pool::new(), Instant::now() - MINUTE);
            read_once(&socket, &mut decoder, None)
        };
        assert_eq!(receive(&[0], 60 * MINUTE), Err(ReadError::TooSlow));
        assert_eq!(receive(&[], 60 * MINUTE), Ok(None), "no frame has begun");
        assert_eq!(receive(&[], MINUTE / 2), Ok(None), "the core detects silence");
    }
}
