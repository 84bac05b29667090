//! Reads one connection until it closes, and decides when to close it.

use std::cell::{Cell, RefCell, RefMut};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::context::PeerContext;
use super::established::{Established, Incoming};
use super::lessor::Lessor;
use super::offers::Offers;
use super::writer::Writer;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::status::Action;
use crate::proto::stream::{ReadError, Step, StreamReader};
use crate::rules::Rule;
use crate::shared::receive::{Arrival, Receiver, Recipient, Signals};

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
    pub(super) lessor: Lessor,
    /// Set while the core reads a connection.
    receiver: RefCell<Option<Receiver>>,
    /// Set when a timeout has shut the connection down: the error that [`ReadLoop::read`] returns.
    timed_out: Cell<Option<ReadError>>,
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
            lessor: Lessor::new(peer, offers, kind),
            receiver: RefCell::default(),
            timed_out: Cell::default(),
        }
    }

    fn receiver(&self) -> RefMut<'_, Receiver> {
        RefMut::map(self.receiver.borrow_mut(), |it| it.as_mut().expect("set while a connection is read"))
    }

    fn with_decoder<T>(&self, f: impl FnOnce(&mut StreamReader) -> T) -> T {
        f(&mut self.receiver().decoder)
    }

    /// Every 100 ms. Returns true if the connection has timed out, and must be shut down.
    pub(super) fn tick(&self, now: Instant) -> bool {
        let mut error = self.lessor.tick(now).then_some(ReadError::Silent);
        if let Some(receiver) = &mut *self.receiver.borrow_mut() {
            receiver.publish_counts();
            error = receiver.decoder.handle_timeout(now).err().or(error);
            if receiver.decoder.is_held() && self.peer.is_unheard(self.kind, now) {
                error = Some(ReadError::Silent);
            }
        }
        error.map(|error| self.time_out(error)).is_some()
    }

    /// The caller shuts the connection down.
    pub(super) fn time_out(&self, error: ReadError) {
        self.timed_out.set(Some(error));
        self.peer.waits.recheck();
    }

    /// The core has not run for `pause`.
    pub(super) fn handle_pause(&self, pause: Duration, now: Instant) {
        if let Some(receiver) = &mut *self.receiver.borrow_mut() {
            receiver.decoder.handle_pause(pause, now);
        }
        self.lessor.handle_pause(pause, now);
    }

    /// Reads a connection until it closes, and then calls `let_go`. Returns `None` after a panic of the application, which closes
    /// only this connection.
    pub(super) async fn read(&self, mut from: Established, let_go: impl FnOnce()) -> Option<ReadError> {
        let peer = &self.peer;
        let (body, link) = match &from.incoming {
            Incoming::Stream(body) => (Some(body.clone()), None),
            Incoming::Link(_, writing) => (None, Some(writing.clone())),
        };
        let rest = std::mem::take(&mut from.rest);
        self.receiver.replace(Some(Receiver::new(
            &peer.transport.shared,
            &peer.shared,
            self.kind,
            body,
            &rest,
        )));
        drop(rest);
        self.timed_out.set(None);
        peer.note_reading(self.kind);

        let ended = peer.transport.core.guarded(self.read_loop(&mut from, link.is_some())).await;
        let ended = ended.and_then(|Err(error)| self.timed_out.take().or(error));

        self.receiver.replace(None);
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
        is_link: bool,
    ) -> Result<Infallible, Option<ReadError>> {
        let may_lend = is_link && self.peer.transport.shared.config.link_runtime.is_some();
        self.lessor.begin_connection();
        // A link with credits gets its first grant.
        from.take_signals(Signals::default());
        self.offers.with_delivery(|_| ());
        // Messages of the last connection may still wait, and each new connection would add to them.
        self.wait_for_application(from).await?;
        loop {
            if may_lend && self.lessor.should_lend(self.with_decoder(|decoder| decoder.link_heartbeats())) {
                let receiver = self.receiver.take().ok_or(None)?;
                let receiver = Box::pin(self.lessor.lend(from, receiver)).await?;
                self.receiver.replace(Some(receiver));
            }
            // The first call decodes what followed the response head.
            let step = match self.decode(from) {
                Err(ReadError::NoRoom) if Rule::FrameWaitsForRoom.holds() => self.wait_for_room(from).await?,
                step => step?,
            };
            self.wait_for_application(from).await?;
            if step == Step::More {
                self.peer.transport.core.next_turn().await;
                continue;
            }
            if self.peer.is_stopping() && !self.writer.is_closing() {
                return Err(Some(ReadError::Eof));
            }
            let (block, range) = self.with_decoder(StreamReader::lend);
            let room = range.len();
            let (read, block) = from.read(self.kind, block, range).await;
            let now = self.peer.transport.core.now();
            let count = read.map_err(|error| ReadError::Connection(error.kind()))?;
            self.with_decoder(|decoder| decoder.begin_read(now, block, count))?;
            self.offers.with_delivery(|it| it.lists.handle_read(self.kind, now, count, count < room));
        }
    }

    /// Decodes and delivers the received bytes, until the application leaves a message.
    fn decode(&self, from: &mut Established) -> Result<Step, ReadError> {
        let context = &self.peer.transport;
        // All streams of a transport share one batch on a core: it is empty again before another task runs.
        let shared_batch = &context.batches[self.kind as usize];
        let mut batch = shared_batch.take();
        let mut recipient = OnCore { offers: &self.offers, from };
        let step = self.receiver().decode(context.core.now(), &mut batch, &mut recipient);
        shared_batch.replace(batch);
        step
    }

    /// Stops reading while the waiting lists hold the stream. No read is in flight meanwhile, so that a stop or a pause can end the
    /// wait at any time. The error stands for a panic of the application.
    async fn wait_for_application(&self, from: &Established) -> Result<(), Option<ReadError>> {
        if !self.offers.holds(self.kind) {
            return Ok(());
        }
        let core = &self.peer.transport.core;
        core.count(|stats| stats.host_full_waits += 1);
        self.with_decoder(|decoder| decoder.hold(core.now()));
        let has_returned = self.offers.wait_for_application(self.kind, || from.is_closed()).await;
        self.with_decoder(|decoder| decoder.resume(core.now()));
        if !has_returned {
            return Err(None);
        }
        if self.offers.holds(self.kind) { Err(Some(CLOSED_UNREAD)) } else { Ok(()) }
    }

    /// Does not read while another connection has the memory for large frames. Returns the result of the next decoding.
    async fn wait_for_room(&self, from: &mut Established) -> Result<Step, ReadError> {
        let peer = &self.peer;
        let core = &peer.transport.core;
        self.with_decoder(|decoder| decoder.hold(core.now()));
        let mut step = Err(ReadError::NoRoom);
        while step == Err(ReadError::NoRoom) {
            let is_over = || peer.is_stopping() || from.is_closed();
            peer.waits.unless(is_over, core.sleep(ROOM_INTERVAL)).await.ok_or(CLOSED_UNREAD)?;
            step = self.decode(from);
        }
        self.with_decoder(|decoder| decoder.resume(core.now()));
        step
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
    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        self.offers.with_delivery(|delivery| {
            delivery.receive(arrival, batch);
            delivery.lists.is_flowing(arrival.kind)
        })
    }
}
