//! A link that a thread of the application reads, because its messages are consumed there.
//!
//! ```text
//!   core    connects --> Lease --> thread   reads, decodes, takes the frames that are meant for it
//!           echoes heartbeats, checks timeouts <-- news
//!           takes the receiver back <-- the thread has dropped the lease, or has met a fault or another kind of frame
//! ```
//!
//! The [`Receiver`] lies in a slot that both sides reach. The thread locks the slot for each read, and the core never waits for it.

use std::cell::RefCell;
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::context::PeerContext;
use super::dial::Established;
use super::offers::Offers;
use crate::id::MemberId;
use crate::net::conn::SocketHandle;
use crate::net::stream_socket::receive_now;
use crate::net::tls::Opener;
use crate::proto::codec::Batch;
use crate::proto::frame::Frame;
use crate::proto::stream::{ReadError, Step, StreamReader};
use crate::requests::{LinkReader, ReadLink, Responder};
use crate::runtime::signal::Signal;
use crate::shared::peer::PeerShared;
use crate::shared::receive::{Arrival, Receiver, Recipient};
use crate::shared::requests::take_rpc;
use crate::shared::transport::TransportShared;
use crate::sync::Mutex;

/// What the core and the thread share.
struct Slot {
    /// `None` once the core has taken it back.
    reading: Mutex<Option<Box<Reading>>>,
    news: Mutex<News>,
    /// Raised when there are news.
    signal: Signal,
    /// When the thread last received something, in milliseconds since the transport's epoch.
    received_at: AtomicU64,
    /// The core has closed the link. What its socket still holds would follow the messages of the next link.
    is_closed: AtomicBool,
}

struct Reading {
    receiver: Receiver,
    opener: Option<Box<Opener>>,
}

#[derive(Default)]
struct News {
    heartbeats: u64,
    echo: Option<u8>,
    /// The messages and frames that only the core delivers, with its queues and limits.
    for_core: Option<(Arrival, Batch)>,
    end: Option<End>,
}

/// Why the thread has stopped reading.
enum End {
    /// The core takes over.
    Returned,
    Failed(ReadError),
    Panicked,
}

impl Slot {
    fn note_received(&self, transport: &TransportShared, now: Instant) {
        let since_epoch = now.saturating_duration_since(transport.epoch).as_millis() as u64;
        self.received_at.fetch_max(since_epoch, Ordering::Relaxed);
    }

    fn received_at(&self, transport: &TransportShared) -> Instant {
        transport.epoch + Duration::from_millis(self.received_at.load(Ordering::Relaxed))
    }

    fn tell(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        self.signal.raise();
    }
}

/// Passes received bytes to the decoder. Returns the time, and whether there may be more; `None` if nothing has arrived.
fn read_once(
    socket: &TcpStream,
    decoder: &mut StreamReader,
    opener: Option<&mut Opener>,
) -> Result<Option<(Instant, bool)>, ReadError> {
    let (mut block, range) = decoder.lend();
    let room = range.len();
    // The opener may still hold decrypted bytes, or an error after them.
    let is_secure = opener.is_some();
    match receive_now(socket, opener, &mut block[range], false) {
        Ok(count) => {
            let now = Instant::now();
            decoder.begin_read(now, block, count)?;
            Ok(Some((now, count == room || is_secure)))
        }
        Err(error) => {
            decoder.cancel_read(block);
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(ReadError::Connection(error.kind()));
            }
            // With TLS only this shows that everything was read. The core detects silence, because it knows its own pauses.
            match decoder.handle_timeout(Instant::now()) {
                Ok(()) | Err(ReadError::Silent) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }
}

/// The thread's side.
struct Lease {
    socket: TcpStream,
    slot: Arc<Slot>,
    transport: Arc<TransportShared>,
    peer: Arc<PeerShared>,
    batch: Batch,
    heartbeats: u64,
    /// The bytes that the core had already received were decoded.
    has_begun: bool,
    /// What the core learns when the lease is dropped. It is `Panicked` while the application is called.
    end: End,
    has_ended: bool,
}

/// The recipient on the thread.
struct Taker<'a> {
    slot: &'a Slot,
    transport: &'a Arc<TransportShared>,
    peer: &'a Arc<PeerShared>,
    heartbeats: &'a mut u64,
    serve: &'a mut dyn FnMut(Bytes, Responder),
    must_return: bool,
}

impl Taker<'_> {
    /// The core applies faults, and closes the link of a stopped peer.
    fn may_read(&self) -> bool {
        !self.peer.faults.any() && !self.peer.is_retired() && !self.slot.is_closed.load(Ordering::Acquire)
    }
}

impl Recipient for Taker<'_> {
    fn exchange_echoes(&mut self, heartbeats: u64, echo: Option<u8>) {
        if std::mem::replace(self.heartbeats, heartbeats) != heartbeats || echo.is_some() {
            self.slot.tell(|news| {
                news.heartbeats = heartbeats;
                news.echo = echo.or(news.echo);
            });
        }
    }

    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        let may_read = self.may_read();
        for frame in batch.frames.extract_if(.., |frame| may_read && matches!(frame, Frame::Rpc(_))) {
            if let Frame::Rpc(rpc) = frame {
                take_rpc(self.transport, self.peer, rpc, &mut *self.serve);
            }
        }
        self.must_return = !may_read || batch.count() > 0;
        if batch.count() > 0 {
            self.slot.news.lock().for_core = Some((arrival, std::mem::take(batch)));
        }
        !self.must_return
    }
}

impl Lease {
    /// Reads once. Returns true if there may be more.
    fn receive(&mut self, serve: &mut dyn FnMut(Bytes, Responder)) -> Result<bool, End> {
        let Self { socket, slot, transport, peer, batch, heartbeats, .. } = self;
        let mut taker = Taker { slot, transport, peer, heartbeats, serve, must_return: false };
        let mut reading = slot.reading.lock();
        let Some(Reading { receiver, opener }) = reading.as_deref_mut().filter(|_| taker.may_read()) else {
            return Err(End::Returned);
        };
        let read = if std::mem::replace(&mut self.has_begun, true) {
            read_once(socket, &mut receiver.decoder, opener.as_deref_mut()).map_err(End::Failed)?
        } else {
            Some((Instant::now(), true))
        };
        let Some((now, has_more)) = read else { return Ok(false) };
        slot.note_received(transport, now);
        let step = receiver.decode(now, batch, &mut taker).map_err(End::Failed)?;
        if taker.must_return {
            return Err(End::Returned);
        }
        debug_assert_eq!(step, Step::Done, "the thread takes all that it has read");
        if !has_more {
            receiver.decoder.handle_timeout(now).map_err(End::Failed)?;
        }
        Ok(has_more)
    }
}

impl ReadLink for Lease {
    fn peer(&self) -> MemberId {
        self.peer.id
    }

    fn read(&mut self, serve: &mut dyn FnMut(Bytes, Responder)) -> io::Result<bool> {
        if std::mem::replace(&mut self.has_ended, true) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        self.end = End::Panicked;
        let result = self.receive(serve);
        self.has_ended = result.is_err();
        let text = match result {
            Ok(has_more) => {
                self.end = End::Returned;
                return Ok(has_more);
            }
            Err(End::Failed(ref error)) => error.to_string(),
            Err(_) => "a core reads this link".to_owned(),
        };
        self.end = result.err().unwrap_or(End::Returned);
        Err(io::Error::other(text))
    }
}

impl AsFd for Lease {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let end = std::mem::replace(&mut self.end, End::Returned);
        self.slot.tell(|news| news.end = Some(end));
    }
}

/// The core's side, for the links of one peer and kind.
pub(super) struct Lessor {
    peer: Rc<PeerContext>,
    offers: Rc<Offers>,
    /// The link that a thread is reading now, or has not let go of.
    leased: RefCell<Option<(Arc<Slot>, Rc<SocketHandle>)>>,
}

impl Lessor {
    pub(super) fn new(peer: &Rc<PeerContext>, offers: &Rc<Offers>) -> Self {
        Self { peer: Rc::clone(peer), offers: Rc::clone(offers), leased: RefCell::default() }
    }

    /// Lets the application's runtime read a link. Returns the receiver when the core must take over, and `Err(None)` after a panic.
    pub(super) async fn lend(
        &self,
        from: &mut Established,
        receiver: Receiver,
    ) -> Result<Receiver, Option<ReadError>> {
        let peer = &self.peer;
        let transport = &peer.transport.shared;
        let Some(runtime) = &transport.config.link_runtime else { return Ok(receiver) };
        // A stalled runtime must not be given one link after another.
        let is_stuck = self.leased.borrow().as_ref().is_some_and(|(slot, _)| slot.news.lock().end.is_none());
        if is_stuck || peer.shared.faults.any() || peer.is_stopping() {
            return Ok(receiver);
        }
        let Ok(socket) = from.conn.duplicate() else { return Ok(receiver) };
        let heartbeats = receiver.decoder.link_heartbeats();
        let reading = Reading { receiver, opener: from.conn.socket().replace_opener(None) };
        let slot = Arc::new(Slot {
            reading: Mutex::new(Some(Box::new(reading))),
            news: Mutex::new(News { heartbeats, ..News::default() }),
            signal: Signal::new(),
            received_at: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        });
        slot.note_received(transport, Instant::now());
        self.leased.replace(Some((Arc::clone(&slot), from.conn.socket())));
        runtime.spawn(LinkReader::new(Lease {
            socket,
            slot: Arc::clone(&slot),
            transport: Arc::clone(transport),
            peer: Arc::clone(&peer.shared),
            batch: Batch::default(),
            heartbeats,
            has_begun: false,
            end: End::Returned,
            has_ended: false,
        }));
        let end = self.follow(&slot, from).await;
        let reading = slot.reading.try_lock().and_then(|mut reading| reading.take());
        match (end, reading) {
            (End::Returned, Some(reading)) => {
                from.conn.socket().replace_opener(reading.opener);
                Ok(reading.receiver)
            }
            (End::Failed(error), _) => Err(Some(error)),
            _ => Err(None),
        }
    }

    /// Handles the thread's news until it has stopped reading, or the link is closed.
    async fn follow(&self, slot: &Slot, from: &mut Established) -> End {
        loop {
            slot.signal.raised().await;
            let mut news = slot.news.lock();
            let heartbeats = news.heartbeats;
            let echo = news.echo.take();
            let end = news.end.take();
            let for_core = news.for_core.take();
            drop(news);
            if end.is_some() {
                self.leased.replace(None);
            }
            from.exchange_echoes(heartbeats, echo);
            if let Some((arrival, mut batch)) = for_core {
                self.offers.with_delivery(|delivery| delivery.receive(arrival, &mut batch));
            }
            if let Some(end) = end {
                return end;
            }
            if from.conn.socket().is_shut_down() {
                slot.is_closed.store(true, Ordering::Release);
                return End::Failed(ReadError::Eof);
            }
        }
    }

    /// The core has not run for `pause`, which does not count as silence.
    pub(super) fn handle_pause(&self, pause: Duration, now: Instant) {
        let transport = &self.peer.transport.shared;
        if let Some((slot, _)) = &*self.leased.borrow() {
            slot.note_received(transport, now.min(slot.received_at(transport) + pause));
        }
    }

    /// Every 100 ms: stops waiting for a runtime that ignores a closed link. Returns true if the link is silent and must be closed.
    pub(super) fn tick(&self, now: Instant) -> bool {
        let Some((slot, socket)) = &*self.leased.borrow() else { return false };
        if let Some(Some(reading)) = slot.reading.try_lock().as_deref_mut() {
            reading.receiver.publish_counts();
        }
        if socket.is_shut_down() {
            slot.signal.raise();
            return false;
        }
        let transport = &self.peer.transport.shared;
        let is_silent =
            now.saturating_duration_since(slot.received_at(transport)) >= transport.config.read_timeout;
        is_silent && !socket.peek_now(&mut [0]).is_ok_and(|count| count > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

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
