//! Stands in for the loop of `peer/reader.rs` that reads one connection.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use super::socket::{Leased, Socket, until};
use crate::buf::Chain;
use crate::net::conn::SocketHandle;
use crate::peer::context::PeerContext;
use crate::peer::lessor::Lessor;
use crate::peer::offers::Offers;
use crate::peer::writer::Writing;
use crate::proto::codec::{Batch, StreamKind};
use crate::proto::http::body::BodyDecoder;
use crate::proto::status::{Action, Source};
use crate::proto::stream::{Echo, ReadError, Step};
use crate::runtime::clock;
use crate::shared::receive::{Arrival, Receiver, Recipient};

/// A connection to be read.
pub struct Connection {
    socket: Arc<dyn Socket>,
    handle: Rc<SocketHandle>,
    /// A link has no body.
    body: Option<BodyDecoder>,
    link: Option<Writing>,
    echo: Echo,
}

impl Connection {
    pub fn of_stream(socket: Arc<dyn Socket>, body: BodyDecoder) -> Self {
        Self { socket, handle: Rc::default(), body: Some(body), link: None, echo: Echo::default() }
    }

    pub(super) fn of_link(socket: Arc<dyn Socket>, handle: Rc<SocketHandle>, writing: Writing) -> Self {
        Self { socket, handle, body: None, link: Some(writing), echo: Echo::default() }
    }
}

type SocketAndHandle = (Arc<dyn Socket>, Rc<SocketHandle>);

pub(super) struct Reader {
    peer: Rc<PeerContext>,
    offers: Rc<Offers>,
    kind: StreamKind,
    pub(super) lessor: Lessor,
    /// The connection that was read last.
    current: RefCell<Option<SocketAndHandle>>,
    /// A tick has passed since the read timeout was checked.
    has_ticked: Cell<bool>,
}

impl Reader {
    pub(super) fn new(peer: &Rc<PeerContext>, offers: &Rc<Offers>, kind: StreamKind) -> Self {
        Self {
            peer: Rc::clone(peer),
            offers: Rc::clone(offers),
            kind,
            lessor: Lessor::new(peer, offers, kind),
            current: RefCell::default(),
            has_ticked: Cell::new(false),
        }
    }

    pub(super) fn tick(&self, now: Instant) {
        self.has_ticked.set(true);
        if let Some((socket, handle)) = &*self.current.borrow()
            && self.lessor.tick(now, |_| socket.peek())
        {
            handle.shutdown();
            socket.shutdown();
        }
    }

    pub(super) async fn read(&self, mut from: Connection, rest: &[u8]) -> ReadError {
        let peer = &self.peer;
        peer.activate(Source::Stream(self.kind));
        self.current.replace(Some((Arc::clone(&from.socket), Rc::clone(&from.handle))));
        let receiver = Receiver::new(&peer.transport.shared, &peer.shared, self.kind, from.body.take(), rest);
        let mut recipient = OnCore { offers: &self.offers, from };
        let Err(error) = self.read_loop(receiver, &mut recipient).await;
        match recipient.from.link {
            // The last write may still be in flight.
            Some(_) if peer.is_stopping() => {}
            Some(writing) => writing.fail(Action::Read, &error.to_string()),
            None => recipient.from.socket.shutdown(),
        }
        error
    }

    async fn read_loop(
        &self,
        mut receiver: Receiver,
        recipient: &mut OnCore<'_>,
    ) -> Result<Infallible, ReadError> {
        let socket = Arc::clone(&recipient.from.socket);
        let handle = Rc::clone(&recipient.from.handle);
        self.lessor.begin_connection();
        self.wait_for_application(&mut receiver).await;
        loop {
            if recipient.from.link.is_some() && self.lessor.should_lend(receiver.decoder.link_heartbeats()) {
                let leased = Leased(Arc::clone(&socket), io::stdin());
                let exchange_echoes = |heartbeats, echo| recipient.exchange_echoes(heartbeats, echo);
                let returned = self.lessor.lend_socket(leased, &handle, receiver, exchange_echoes).await;
                receiver = returned.map_err(|error| error.expect("no application panics"))?;
            }
            let step = receiver.decode(self.peer.transport.core.now(), &mut Batch::default(), recipient)?;
            self.wait_for_application(&mut receiver).await;
            if step == Step::Done {
                self.read_once(&*socket, &mut receiver).await?;
            }
        }
    }

    async fn read_once(&self, socket: &dyn Socket, receiver: &mut Receiver) -> Result<(), ReadError> {
        let core = &self.peer.transport.core;
        while !socket.is_readable() && !self.peer.is_stopping() {
            until(core, || socket.is_readable() || self.has_ticked.get()).await;
            if self.has_ticked.take() {
                receiver.decoder.handle_timeout(core.now())?;
            }
        }
        if self.peer.is_stopping() {
            return Err(ReadError::Eof);
        }
        let (mut block, range) = receiver.decoder.lend();
        let room = range.len();
        let count = socket.receive(&mut block[range]).map_err(|error| ReadError::Connection(error.kind()))?;
        receiver.decoder.begin_read(core.now(), block, count)?;
        self.offers.with_delivery(|it| it.lists.handle_read(self.kind, core.now(), count, count < room));
        Ok(())
    }

    async fn wait_for_application(&self, receiver: &mut Receiver) {
        if self.offers.holds(self.kind) {
            receiver.decoder.hold(clock::now());
            self.offers.wait_for_application(self.kind).await;
            receiver.decoder.resume(clock::now());
        }
    }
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
