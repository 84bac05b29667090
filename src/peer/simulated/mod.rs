//! Stands in for the tasks of a peer that use sockets, in a [simulation](crate::simulation). They drive the real [`Writer`],
//! [`ReadLoop`], [`Offers`] and [`Delays`]. The simulator itself dials, and every POST fails.

#![allow(missing_docs, missing_debug_implementations, reason = "only the simulator uses this")]

mod reader;
mod socket;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

pub use self::reader::Connection;
use self::reader::{Reader, SimulatedWire};
pub use self::socket::Socket;
pub(crate) use self::socket::until;
use super::closing;
use super::context::{PeerContext, TransportContext};
use super::delays::Delays;
use super::dial::carries;
use super::established::Incoming;
use super::offers::Offers;
use super::read_loop::ReadLoop;
use super::writer::{Writer, Writing};
use crate::event::{DropReason, Event};
use crate::metrics::RoundTrips;
use crate::net::stream_socket::StreamSocket;
use crate::proto::codec::StreamKind;
use crate::proto::codec::link::Hello;
use crate::proto::http::body::BodyDecoder;
use crate::proto::status::Action;
use crate::proto::stream::{BodyFraming, ReadError, StreamFormat};
use crate::runtime::core::{Core, CoreService};
use crate::runtime::message::Dirty;
use crate::runtime::stop::StopHandle;
use crate::shared::drop_policy::drain;
use crate::shared::peer::PeerShared;
use crate::shared::stats::LinkStats;
use crate::shared::stream::Carries;

pub struct Peer {
    context: Rc<PeerContext>,
    writers: [Rc<Writer>; 2],
    offers: Rc<Offers>,
    delays: Rc<Delays>,
    readers: [Rc<Reader>; 2],
}

impl Peer {
    pub(crate) fn start(transport: &Rc<TransportContext>, shared: Arc<PeerShared>) -> Rc<Self> {
        let slot = transport.core.free_slot();
        shared.slot.store(slot, Ordering::Release);
        let context = PeerContext::new(transport, shared);
        let writers = StreamKind::ALL.map(|kind| Writer::new(&context, kind));
        let offers = Offers::new(&context, &writers);
        let read_loop = |kind| ReadLoop::new(&context, &writers[kind as usize], &offers, kind);
        let peer = Rc::new(Self {
            delays: Delays::new(&context, &offers),
            readers: StreamKind::ALL.map(|kind| Reader::new(&context, kind, read_loop(kind))),
            writers,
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

    pub fn awaits_credit(&self, kind: StreamKind) -> bool {
        self.context.shared.sender(kind).state.claim().writer.awaits_credit()
    }

    /// See [`Writer::wait_to_replace`].
    pub async fn wait_to_replace(&self, kind: StreamKind, is_link: bool) -> bool {
        self.writers[kind as usize].wait_to_replace(is_link).await
    }

    /// Writes one of etcd's streams, whose response head is written, and reads its echoes.
    pub fn serve_stream(&self, kind: StreamKind, socket: Arc<dyn Socket>, framing: BodyFraming) {
        let writing = self.writers[kind as usize].begin(Rc::default());
        self.write(&writing, &socket, Carries::Messages, StreamFormat::Etcd(framing));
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
        let wire = self.wire(socket);
        let writing = self.writers[kind as usize].begin_link(Rc::default(), theirs);
        self.write(&writing, &wire.socket, carries(theirs), StreamFormat::Link);
        Connection { wire, incoming: Incoming::Link(theirs.links, writing) }
    }

    /// Returns one of etcd's streams to be read.
    pub fn dialled_stream(&self, socket: Arc<dyn Socket>, body: BodyDecoder) -> Connection {
        Connection { wire: self.wire(socket), incoming: Incoming::Stream(body) }
    }

    fn wire(&self, socket: Arc<dyn Socket>) -> SimulatedWire {
        SimulatedWire { core: Rc::clone(&self.context.transport.core), socket, handle: Rc::default() }
    }

    fn write(&self, writing: &Writing, socket: &Arc<dyn Socket>, carries: Carries, format: StreamFormat) {
        writing.attach(carries, format, StreamSocket::new(Arc::clone(socket), None), true);
        let core = Rc::clone(&self.context.transport.core);
        self.context.spawn("writer", write_chains(core, writing.clone(), Arc::clone(socket)));
    }

    /// Shuts down the connection that is read, because a link replaces it.
    pub fn close_reader(&self, kind: StreamKind) {
        self.readers[kind as usize].stop();
    }

    /// Reads a connection until it closes. `rest` has followed the handshake.
    pub async fn read(&self, kind: StreamKind, from: Connection, rest: &[u8]) -> ReadError {
        self.readers[kind as usize].read(from, rest).await
    }

    /// Ends the streams in order, as when the transport stops. Call this in a turn.
    pub fn stop(&self) -> StopHandle {
        let context = &self.context;
        context.begin_stop();
        context.shared.stopped.store(true, Ordering::Release);
        context.report_dropped();
        self.delays.end();
        for kind in StreamKind::ALL {
            let reader = Rc::clone(&self.readers[kind as usize]);
            reader.reading.lessor.recall();
            closing::close(context, &self.writers[kind as usize], move || reader.stop());
            self.offers.with_delivery(|delivery| delivery.end(kind));
        }
        context.waits.recheck();
        let (stopped, guard) = StopHandle::new();
        closing::report(context, guard);
        stopped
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
            Dirty::Waiting => self.offers.offer_now(),
            Dirty::Lease(kind) => self.readers[kind as usize].reading.lessor.recall(),
        }
    }

    fn wake(&self, kind: StreamKind) {
        self.writers[kind as usize].wake();
    }

    fn write(&self, kind: StreamKind, now: Instant) {
        self.writers[kind as usize].with_encoder(|state, queue| state.send_scheduled(queue, now));
    }

    fn tick(self: Rc<Self>, now: Instant) {
        self.context.report_dropped();
        self.context.report_outage(now);
        self.context.shared.requests.fail_late(now);
        for (writer, reader) in self.writers.iter().zip(&self.readers) {
            writer.tick(now);
            reader.tick(now);
        }
        self.offers.tick();
    }

    fn panicked(self: Rc<Self>, task: &'static str) {
        self.context.transport.emit(&Event::Panicked { task });
    }
}
