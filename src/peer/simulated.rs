//! Stands in for the tasks of a peer that use sockets, in a [simulation](crate::simulation). They drive the real [`Writer`],
//! [`Receiver`], [`Offers`] and [`Delays`]. The simulator itself dials, and every POST fails.

#![allow(missing_docs, missing_debug_implementations, reason = "only the simulator uses this")]

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use std::{fmt, io};

use super::context::{PeerContext, TransportContext};
use super::delays::Delays;
use super::dial::carries;
use super::offers::Offers;
use super::writer::{Writer, Writing};
use crate::buf::Chain;
use crate::event::{DropReason, Event};
use crate::metrics::RoundTrips;
use crate::net::stream_socket::{SendNow, StreamSocket};
use crate::proto::codec::link::Hello;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::http::body::BodyDecoder;
use crate::proto::status::{Action, Source};
use crate::proto::stream::{BodyFraming, Echo, ReadError, Step, StreamFormat};
use crate::runtime::clock;
use crate::runtime::core::{Core, CoreService};
use crate::runtime::message::Dirty;
use crate::shared::drop_policy::drain;
use crate::shared::peer::PeerShared;
use crate::shared::receive::{Arrival, Receiver, Recipient};
use crate::shared::stats::LinkStats;
use crate::shared::stream::Carries;

/// One end of a simulated connection. No call blocks.
pub trait Socket: Send + Sync + fmt::Debug {
    fn send(&self, chain: &Chain) -> io::Result<usize>;

    fn receive(&self, to: &mut [u8]) -> io::Result<usize>;

    fn is_writable(&self) -> bool;

    fn is_readable(&self) -> bool;

    fn shutdown(&self);
}

impl SendNow for Arc<dyn Socket> {
    fn send_now(&self, chain: &Chain) -> io::Result<usize> {
        self.send(chain)
    }
}

pub(crate) async fn until(core: &Core, mut is_over: impl FnMut() -> bool) {
    while !is_over() {
        core.pollers.next_round().await;
    }
}

/// A connection to be read.
pub struct Connection {
    socket: Arc<dyn Socket>,
    /// A link has no body.
    body: Option<BodyDecoder>,
    link: Option<Writing>,
    echo: Echo,
}

impl Connection {
    pub fn of_stream(socket: Arc<dyn Socket>, body: BodyDecoder) -> Self {
        Self { socket, body: Some(body), link: None, echo: Echo::default() }
    }
}

pub struct Peer {
    context: Rc<PeerContext>,
    writers: [Rc<Writer>; 2],
    offers: Rc<Offers>,
    delays: Rc<Delays>,
    ticks: Cell<u64>,
}

impl Peer {
    pub(crate) fn start(transport: &Rc<TransportContext>, shared: Arc<PeerShared>) -> Rc<Self> {
        let slot = transport.core.free_slot();
        shared.slot.store(slot, Ordering::Release);
        let context = PeerContext::new(transport, shared);
        let offers = Offers::new(&context);
        let peer = Rc::new(Self {
            writers: StreamKind::ALL.map(|kind| Writer::new(&context, kind)),
            delays: Delays::new(&context, &offers),
            ticks: Cell::new(0),
            offers,
            context,
        });
        transport.core.add_service(slot, Rc::clone(&peer) as Rc<dyn CoreService>);
        peer
    }

    pub fn stats(&self, kind: StreamKind) -> LinkStats {
        self.context.shared.sender(kind).stats()
    }

    pub fn round_trips(&self) -> Option<RoundTrips> {
        self.context.round_trips()
    }

    pub fn is_up(&self, kind: StreamKind) -> bool {
        self.context.shared.sender(kind).is_up()
    }

    /// See [`Writer::wait_to_replace`].
    pub async fn wait_to_replace(&self, kind: StreamKind, is_link: bool) -> bool {
        self.writers[kind as usize].wait_to_replace(is_link).await
    }

    /// Writes one of etcd's streams, whose response head is written, and reads its echoes.
    pub fn serve_stream(&self, kind: StreamKind, socket: Arc<dyn Socket>, framing: BodyFraming) {
        let writing = self.write(kind, &socket, Carries::Messages, StreamFormat::Etcd(framing));
        let core = Rc::clone(&self.context.transport.core);
        self.context.spawn("stream watch", async move {
            let mut echo = [0];
            loop {
                until(&core, || socket.is_readable()).await;
                if !matches!(socket.receive(&mut echo), Ok(1)) || writing.handle_echoes(&echo).is_err() {
                    return writing.fail(Action::Write, "the peer closed the connection");
                }
            }
        });
    }

    /// Writes on a link, and returns it to be read.
    pub fn serve_link(&self, kind: StreamKind, socket: Arc<dyn Socket>, theirs: &Hello) -> Connection {
        let writing = self.write(kind, &socket, carries(theirs), StreamFormat::Link);
        Connection { socket, body: None, link: Some(writing), echo: Echo::default() }
    }

    fn write(
        &self,
        kind: StreamKind,
        socket: &Arc<dyn Socket>,
        carries: Carries,
        format: StreamFormat,
    ) -> Writing {
        let writing = self.writers[kind as usize].begin(Rc::default());
        writing.attach(carries, format, StreamSocket::new(Arc::clone(socket), None), true);
        let core = Rc::clone(&self.context.transport.core);
        self.context.spawn("writer", write_chains(core, writing.clone(), Arc::clone(socket)));
        writing
    }

    /// Reads a connection until it closes. `rest` has followed the handshake.
    pub async fn read(&self, kind: StreamKind, mut from: Connection, rest: &[u8]) -> ReadError {
        let peer = &self.context;
        peer.activate(Source::Stream(kind));
        let mut receiver = Receiver::new(&peer.transport.shared, &peer.shared, kind, from.body.take(), rest);
        let mut recipient = OnCore { offers: &self.offers, from };
        let error = loop {
            if let Err(error) = self.read_once(kind, &mut receiver, &mut recipient).await {
                break error;
            }
        };
        match recipient.from.link {
            // The last write may still be in flight.
            Some(_) if peer.is_stopping() => {}
            Some(writing) => writing.fail(Action::Read, &error.to_string()),
            None => recipient.from.socket.shutdown(),
        }
        error
    }

    async fn read_once(
        &self,
        kind: StreamKind,
        receiver: &mut Receiver,
        recipient: &mut OnCore<'_>,
    ) -> Result<(), ReadError> {
        let core = &self.context.transport.core;
        let mut step = Step::More;
        while step == Step::More {
            self.wait_for_application(kind, receiver).await;
            step = receiver.decode(core.now(), &mut Batch::default(), recipient)?;
        }
        self.wait_for_application(kind, receiver).await;
        let socket = &recipient.from.socket;
        while !socket.is_readable() && !self.context.is_stopping() {
            let ticks = self.ticks.get();
            until(core, || socket.is_readable() || self.ticks.get() != ticks).await;
            if self.ticks.get() != ticks {
                receiver.decoder.handle_timeout(core.now())?;
            }
        }
        if self.context.is_stopping() {
            return Err(ReadError::Eof);
        }
        let (mut block, range) = receiver.decoder.lend();
        let room = range.len();
        let count = socket.receive(&mut block[range]).map_err(|error| ReadError::Connection(error.kind()))?;
        receiver.decoder.begin_read(core.now(), block, count)?;
        self.offers.with_delivery(|it| it.lists.handle_read(kind, core.now(), count, count < room));
        Ok(())
    }

    async fn wait_for_application(&self, kind: StreamKind, receiver: &mut Receiver) {
        if self.offers.holds(kind) {
            receiver.decoder.hold(clock::now());
            self.offers.wait_for_application(kind).await;
            receiver.decoder.resume(clock::now());
        }
    }

    /// Ends the streams in order, as when the transport stops. Call this in a turn.
    pub fn stop(&self) {
        let context = &self.context;
        context.begin_stop();
        context.shared.stopped.store(true, Ordering::Release);
        context.report_dropped();
        self.delays.end();
        for kind in StreamKind::ALL {
            self.writers[kind as usize].end(context.transport.shared.config.write_timeout);
            self.offers.with_delivery(|delivery| delivery.end(kind));
        }
        context.waits.recheck();
    }
}

/// A write through the ring completes in a later turn.
async fn write_chains(core: Rc<Core>, writing: Writing, socket: Arc<dyn Socket>) {
    let mut written = None;
    while let Some(chain) = writing.next_chain(&mut written).await {
        until(&core, || socket.is_writable() || !writing.is_current()).await;
        if !writing.is_current() {
            break;
        }
        match chain.and_then(|chain| Ok((socket.send(&chain)?, chain))) {
            Ok((count, mut chain)) => {
                chain.advance(count);
                written = Some(chain);
            }
            Err(error) => writing.fail(Action::Write, &error.to_string()),
        }
        core.next_turn().await;
    }
    writing.finish();
    socket.shutdown();
}

struct OnCore<'a> {
    offers: &'a Rc<Offers>,
    from: Connection,
}

impl Recipient for OnCore<'_> {
    fn exchange_echoes(&mut self, heartbeats: u64, echo: Option<u8>) {
        match (&self.from.link, self.from.echo.poll(heartbeats)) {
            (_, None) if echo.is_none() => {}
            (Some(writing), owed) => writing.exchange_echoes(owed, echo),
            (None, owed) => {
                let mut chain = Chain::default();
                chain.push_payload(Vec::from_iter(owed).into());
                let _ = self.from.socket.send(&chain);
            }
        }
    }

    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool {
        self.offers.with_delivery(|delivery| {
            delivery.receive(arrival, batch);
            delivery.lists.is_flowing(arrival.kind)
        })
    }
}

impl CoreService for Peer {
    fn queue_dirty(self: Rc<Self>, queue: Dirty) {
        let context = &self.context;
        context.report_dropped();
        match queue {
            Dirty::Pipeline => {
                context.report_unposted(
                    drain(&context.shared.pipeline, VecDeque::new()),
                    DropReason::PostFailed,
                );
            }
            Dirty::Delayed => self.delays.check(),
            Dirty::Stream(kind) => self.writers[kind as usize].take_up_work(),
            Dirty::Drops => {}
        }
    }

    fn wake(&self, kind: StreamKind) {
        self.writers[kind as usize].wake();
    }

    fn write(&self, kind: StreamKind, now: Instant) {
        self.writers[kind as usize].with_encoder(|state, queue| state.send_scheduled(queue, now));
    }

    fn tick(self: Rc<Self>, now: Instant) {
        self.ticks.set(self.ticks.get() + 1);
        self.context.report_dropped();
        self.context.report_outage(now);
        self.context.shared.requests.fail_late(now);
        for writer in &self.writers {
            writer.tick(now);
        }
        self.offers.tick();
    }

    fn panicked(self: Rc<Self>, task: &'static str) {
        self.context.transport.emit(&Event::Panicked { task });
    }
}
