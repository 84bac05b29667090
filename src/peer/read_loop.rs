//! Reads one connection until it closes, and decides when to close it.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::context::PeerContext;
use super::established::{Established, Incoming};
use super::offers::Offers;
use super::writer::Writer;
use crate::buf::Block;
use crate::data_path::receive::half::{Reader, ReceiveHalf, ReceiveState, RuntimeLink};
use crate::data_path::receive::{Arrival, Receiver, Recipient, Signals};
use crate::deferred_wakes::deferring_wakes;
use crate::net::conn::SocketHandle;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::status::Action;
use crate::proto::stream::{ReadError, Step};
use crate::requests::LinkReader;
use crate::rules::Rule;
use crate::runtime::driver::Socket;

/// The core reads a link whose data an engine has left unread at so many ticks in a row.
const UNREAD_TICKS_MAX: u8 = 2;

/// A frame for which the process has no memory asks for it this often.
const ROOM_INTERVAL: Duration = Duration::from_millis(10);

/// The error of a connection that this member has closed while it was not read.
const CLOSED_UNREAD: ReadError = ReadError::Connection(ErrorKind::ConnectionAborted);

pub(super) struct ReadLoop {
    peer: Rc<PeerContext>,
    kind: StreamKind,
    /// The writer for the opposite direction, which shares a link.
    writer: Rc<Writer>,
    offers: Rc<Offers>,
    /// Set while there is a connection.
    connection: RefCell<Option<(Arc<ReceiveHalf>, Rc<SocketHandle>)>>,
    /// How many heartbeats the connection had received when the application last stopped reading it.
    returned_at: Cell<Option<u64>>,
    /// The socket of the last [`LinkReader`], which may outlive its connection.
    last_reader: RefCell<Weak<Socket>>,
    /// Set when a timeout has shut the connection down: the error that [`ReadLoop::read`] returns.
    timed_out: Cell<Option<ReadError>>,
}

/// What follows the decoding of the received bytes.
enum Next {
    /// This part of the lent block takes the next bytes.
    Read(Range<usize>),
    /// The rest is decoded when the application has taken its messages, and other tasks have run.
    Pause,
    WaitForRoom,
    Invite,
}

impl ReadLoop {
    pub(super) fn new(
        peer: &Rc<PeerContext>,
        writer: &Rc<Writer>,
        offers: &Rc<Offers>,
        kind: StreamKind,
    ) -> Self {
        Self {
            peer: Rc::clone(peer),
            kind,
            writer: Rc::clone(writer),
            offers: Rc::clone(offers),
            connection: RefCell::default(),
            returned_at: Cell::default(),
            last_reader: RefCell::default(),
            timed_out: Cell::default(),
        }
    }

    /// Calls `work`, unless there is no connection or the application is reading it right now.
    fn with_state<T>(
        &self,
        work: impl FnOnce(&ReceiveHalf, &SocketHandle, &mut ReceiveState) -> T,
    ) -> Option<T> {
        let connection = self.connection.borrow();
        let (half, socket) = connection.as_ref()?;
        if socket.is_shut_down() {
            // The core does not wait for an application that ignores a closed link.
            half.signal.raise();
        }
        half.state.try_lock().map(|mut state| work(half, socket, &mut state))
    }

    /// Every 100 ms. Returns true if the connection has timed out, and must be shut down.
    pub(super) fn tick(&self, now: Instant) -> bool {
        let error = self.with_state(|half, socket, state| {
            state.receiver.publish_counts();
            if state.reader != Reader::Core {
                self.watch_application(half, socket, state, now);
            }
            let decoder = &mut state.receiver.decoder;
            let is_unheard = decoder.is_held() && self.peer.is_unheard(self.kind, now);
            if is_unheard { Some(ReadError::Silent) } else { decoder.handle_timeout(now).err() }
        });
        error.flatten().map(|error| self.time_out(error)).is_some()
    }

    /// Data that the application leaves unread are no silence. The core reads them for an engine.
    fn watch_application(
        &self,
        half: &ReceiveHalf,
        socket: &SocketHandle,
        state: &mut ReceiveState,
        now: Instant,
    ) {
        let transport = &self.peer.transport.shared;
        let engine =
            transport.application.reading_engine().filter(|_| Rule::CoreReadsForAbsentEngine.holds());
        let Some(ticks) = state.unread_ticks.replace(0) else { return };
        if engine.is_none() && now < state.receiver.decoder.poll_timeout() {
            return;
        }
        let unread = match socket.peek_now(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            // An error is the end of the link, which must be read too.
            peeked => Some(peeked.unwrap_or(0)),
        };
        if unread > Some(0) {
            state.receiver.decoder.handle_pause(now.saturating_duration_since(transport.epoch), now);
        }
        if let Some(engine) = engine.filter(|_| unread.is_some() || state.has_more) {
            state.unread_ticks = Some(ticks + 1);
            if ticks + 1 == UNREAD_TICKS_MAX {
                engine.presence().note_absent();
                half.leave_to_core(state, Ok(()));
            }
        }
    }

    /// Makes the core the reader, unless the application is reading right now.
    pub(super) fn take_over(&self) {
        self.with_state(|half, _, state| half.leave_to_core(state, Ok(())));
    }

    /// Closes the connection, and delivers nothing more of it.
    pub(super) fn abandon(&self) {
        if let Some((half, socket)) = &*self.connection.borrow() {
            half.abandon();
            socket.shutdown();
            self.time_out(ReadError::Eof);
        }
    }

    /// The caller shuts the connection down.
    pub(super) fn time_out(&self, error: ReadError) {
        self.timed_out.set(Some(error));
        self.peer.waits.recheck();
    }

    /// The core has not run for `pause`.
    pub(super) fn handle_pause(&self, pause: Duration, now: Instant) {
        self.with_state(|_, _, state| state.receiver.decoder.handle_pause(pause, now));
    }

    /// Reads a connection until it closes, and then calls `let_go`. Returns `None` after a panic of the application, which closes
    /// only this connection.
    pub(super) async fn read(&self, mut from: Established, let_go: impl FnOnce()) -> Option<ReadError> {
        let peer = &self.peer;
        let (body, link) = match &from.incoming {
            Incoming::Stream(body) => (Some(body.clone()), None),
            Incoming::Link(_, writing) => (None, Some(writing.clone())),
        };
        let transport = &peer.transport.shared;
        let mut receiver =
            Receiver::new(transport, &peer.shared, self.kind, body, &std::mem::take(&mut from.rest));
        if !peer.has_history() {
            receiver.decoder.refuse_compressed();
        }
        let reads_links =
            transport.application.reading_engine().is_some() || transport.config.link_runtime.is_some();
        let socket = (link.is_some() && reads_links).then(|| from.conn.duplicate().ok()).flatten();
        let half = ReceiveHalf::new(receiver, socket);
        self.connection.replace(Some((Arc::clone(&half), from.conn.socket())));
        self.returned_at.set(None);
        self.timed_out.set(None);
        peer.note_reading(self.kind);

        let ended = peer.transport.core.guarded(Box::pin(self.read_loop(&mut from, &half))).await;
        let ended = ended.and_then(|Err(error)| self.timed_out.take().or(error));

        self.connection.replace(None);
        drop(half);
        peer.note_read_to_end(self.kind, ended.as_ref());
        let_go();
        match link {
            // The last write may still be in flight.
            Some(_) if peer.is_stopping() && !self.writer.is_closing() => {}
            Some(writing) => {
                let reason = ended.as_ref().map(ToString::to_string);
                writing.fail(Action::Read, reason.as_deref().unwrap_or("the application panicked"));
            }
            None => from.conn.socket().shutdown(),
        }
        ended
    }

    async fn read_loop(
        &self,
        from: &mut Established,
        half: &Arc<ReceiveHalf>,
    ) -> Result<Infallible, Option<ReadError>> {
        // A link with credits gets its first grant.
        from.take_signals(Signals::default());
        self.offers.with_delivery(|_| ());
        // Messages of the last connection may still wait, and each new connection would add to them.
        self.wait_for_application(from, half).await?;
        let mut lent = Block::default();
        let mut next = if self.should_invite(half, 0) {
            Next::Invite
        } else {
            self.decode(from, half, &mut lent, None)?
        };
        loop {
            let mut read = None;
            match next {
                Next::Read(range) => {
                    let room = range.len();
                    let count =
                        from.conn.read_stream(self.kind == StreamKind::Msgapp, &mut lent, range).await;
                    read = Some((count.map_err(|error| ReadError::Connection(error.kind()))?, room));
                }
                Next::Pause => {
                    self.wait_for_application(from, half).await?;
                    self.peer.transport.core.next_turn().await;
                }
                Next::WaitForRoom => self.wait_for_room(from, half).await?,
                Next::Invite => Box::pin(self.let_application_read(from, half)).await?,
            }
            next = self.decode(from, half, &mut lent, read)?;
        }
    }

    /// Decodes and delivers the received bytes, until the application leaves a message. `read` has the number of bytes that a read
    /// has put into `lent`, and the number that it had room for.
    #[inline]
    fn decode(
        &self,
        from: &mut Established,
        half: &ReceiveHalf,
        lent: &mut Block,
        read: Option<(usize, usize)>,
    ) -> Result<Next, ReadError> {
        let context = &self.peer.transport;
        let now = context.core.now();
        let receiver = &mut half.state.lock().receiver;
        if let Some((count, room)) = read {
            receiver.decoder.begin_read(now, std::mem::take(lent), count)?;
            self.offers.handle_read(self.kind, now, count, count < room);
            if Rule::AnswerLeavesAtOnce.holds() {
                context.core.expect_answer();
            }
        }
        if half.is_abandoned() {
            return Err(ReadError::Eof);
        }
        // All streams of a transport share one batch on a core: it is empty again before another task runs.
        let shared_batch = &context.batches[self.kind as usize];
        let mut batch = shared_batch.take().unwrap_or_default();
        let mut recipient = OnCore { offers: &self.offers, from };
        let step = deferring_wakes(|| receiver.decode(now, &mut batch, &mut recipient));
        shared_batch.replace(Some(batch));
        context.core.note_work_done();
        match step {
            Ok(Step::Done) if !self.offers.holds(self.kind) => {}
            Ok(_) => return Ok(Next::Pause),
            Err(ReadError::NoRoom) if Rule::FrameWaitsForRoom.holds() => return Ok(Next::WaitForRoom),
            Err(error) => return Err(error),
        }
        if self.peer.is_stopping() && !self.writer.is_closing() {
            return Err(ReadError::Eof);
        }
        if self.should_invite(half, receiver.decoder.link_heartbeats()) {
            return Ok(Next::Invite);
        }
        let (block, range) = receiver.decoder.lend();
        *lent = block;
        Ok(Next::Read(range))
    }

    /// An engine reads whenever it is present, and a `LinkRuntime` when the link comes up and after each heartbeat.
    #[inline]
    fn should_invite(&self, half: &ReceiveHalf, heartbeats: u64) -> bool {
        let Some(socket) = half.socket.as_ref().filter(|_| !half.needs_core()) else { return false };
        if let Some(engine) = self.peer.transport.shared.application.reading_engine() {
            let has_waiting = self.offers.with_delivery(|delivery| delivery.lists.left_of(self.kind) > 0);
            return engine.presence().is_present()
                && !(has_waiting && Rule::EngineReadsAfterCore.holds())
                && !engine.awaits_restart(half.peer.id);
        }
        // A stalled runtime must not be given one link after another.
        let last_reader = self.last_reader.borrow();
        let has_reader =
            last_reader.strong_count() > usize::from(last_reader.as_ptr() == Arc::as_ptr(socket));
        self.returned_at.get() != Some(heartbeats) && !has_reader
    }

    /// Handles what the application's thread hands off, until the core is the reader again or the link is closed.
    async fn let_application_read(
        &self,
        from: &mut Established,
        half: &Arc<ReceiveHalf>,
    ) -> Result<(), Option<ReadError>> {
        let transport = &self.peer.transport.shared;
        let handle = from.conn.socket();
        half.invite(handle.replace_opener(None));
        if let Some(engine) = transport.application.reading_engine() {
            engine.post_link(half);
        } else if let Some((runtime, socket)) =
            transport.config.link_runtime.as_ref().zip(half.socket.clone())
        {
            self.last_reader.replace(Arc::downgrade(&socket));
            runtime.spawn(LinkReader::new(RuntimeLink {
                half: Arc::downgrade(half),
                socket,
                peer: half.peer.id,
            }));
        }
        loop {
            half.signal.raised().await;
            let handoff = half.take_handoff();
            if let Some(signals) = handoff.signals {
                from.take_signals(signals);
            }
            // This also grants the credit that the signals allow.
            self.offers.with_delivery(|delivery| {
                if let Some((arrival, mut batch)) = handoff.for_core.filter(|_| !half.is_abandoned()) {
                    delivery.receive(arrival, &mut batch);
                }
            });
            if let Some(result) = handoff.end {
                let mut state = half.state.lock();
                handle.replace_opener(state.opener.take());
                self.returned_at.set(Some(state.receiver.decoder.link_heartbeats()));
                return result;
            }
            if handle.is_shut_down() {
                return Err(Some(ReadError::Eof));
            }
        }
    }

    /// Stops reading while the waiting lists hold the stream. No read is in flight meanwhile, so that a stop or a pause can end the
    /// wait at any time. The error stands for a panic of the application.
    async fn wait_for_application(
        &self,
        from: &Established,
        half: &ReceiveHalf,
    ) -> Result<(), Option<ReadError>> {
        if !self.offers.holds(self.kind) {
            return Ok(());
        }
        self.peer.transport.core.count(|stats| stats.host_full_waits += 1);
        if !self.hold(half, self.offers.wait_for_application(self.kind, || from.is_closed())).await {
            return Err(None);
        }
        if self.offers.holds(self.kind) { Err(Some(CLOSED_UNREAD)) } else { Ok(()) }
    }

    /// Does not read for a while, because another connection has the memory for large frames.
    async fn wait_for_room(&self, from: &Established, half: &ReceiveHalf) -> Result<(), ReadError> {
        let peer = &self.peer;
        let is_over = || peer.is_stopping() || from.is_closed();
        self.hold(half, peer.waits.unless(is_over, peer.transport.core.sleep(ROOM_INTERVAL)))
            .await
            .ok_or(CLOSED_UNREAD)
    }

    /// The time of this wait does not count as the peer's silence.
    async fn hold<T>(&self, half: &ReceiveHalf, wait: impl Future<Output = T>) -> T {
        let core = &self.peer.transport.core;
        half.state.lock().receiver.decoder.hold(core.now());
        let result = wait.await;
        half.state.lock().receiver.decoder.resume(core.now());
        result
    }
}

/// The recipient of a connection that its core reads.
struct OnCore<'a> {
    offers: &'a Rc<Offers>,
    from: &'a mut Established,
}

impl Recipient for OnCore<'_> {
    fn take_signals(&mut self, signals: Signals) {
        self.from.take_signals(signals);
    }

    /// One read may bring more messages than may wait for the application, so decoding stops as soon as any does.
    #[inline]
    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        self.offers.with_delivery(|delivery| {
            delivery.receive(arrival, batch);
            delivery.lists.is_flowing(arrival.kind)
        })
    }
}
