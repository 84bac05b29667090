//! Stands in for `peer/reader.rs` and its sockets, around the real [`ReadLoop`].

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use super::socket::{Leased, Socket, until};
use crate::buf::{Block, Chain};
use crate::net::conn::SocketHandle;
use crate::peer::context::PeerContext;
use crate::peer::established::{Established, Incoming, Wire};
use crate::peer::read_loop::ReadLoop;
use crate::proto::codec::StreamKind;
use crate::proto::status::Source;
use crate::proto::stream::{Echo, ReadError};
use crate::runtime::core::Core;

/// A connection to be read.
pub struct Connection {
    pub(super) wire: SimulatedWire,
    pub(super) incoming: Incoming,
}

#[derive(Clone)]
pub(super) struct SimulatedWire {
    pub(super) core: Rc<Core>,
    pub(super) socket: Arc<dyn Socket>,
    pub(super) handle: Rc<SocketHandle>,
}

impl Wire for SimulatedWire {
    type Duplicate = Leased;

    fn socket(&self) -> Rc<SocketHandle> {
        Rc::clone(&self.handle)
    }

    fn duplicate(&self) -> io::Result<Leased> {
        Ok(Leased(Arc::clone(&self.socket), io::stdin()))
    }

    fn send_byte(&mut self, byte: u8) {
        let mut chain = Chain::default();
        chain.push_payload(vec![byte].into());
        let _ = self.socket.send(&chain);
    }

    async fn read(
        &mut self,
        _: StreamKind,
        mut block: Block,
        range: Range<usize>,
    ) -> (io::Result<usize>, Block) {
        until(&self.core, || self.socket.is_readable() || self.handle.is_shut_down()).await;
        let read = if self.socket.is_readable() { self.socket.receive(&mut block[range]) } else { Ok(0) };
        (read, block)
    }
}

pub(super) struct Reader {
    peer: Rc<PeerContext>,
    kind: StreamKind,
    pub(super) reading: ReadLoop,
    /// The connection that is read, and true if it is a link.
    current: RefCell<Option<(SimulatedWire, bool)>>,
}

impl Reader {
    pub(super) fn new(peer: &Rc<PeerContext>, kind: StreamKind, reading: ReadLoop) -> Rc<Self> {
        Rc::new(Self { peer: Rc::clone(peer), kind, reading, current: RefCell::default() })
    }

    pub(super) fn tick(&self, now: Instant) {
        let Some((SimulatedWire { socket, handle, .. }, is_link)) = &*self.current.borrow() else { return };
        if self.reading.tick(now, |_| socket.peek()) {
            handle.shutdown();
        }
        if *is_link && self.reading.begins_trial(socket.retransmitting()) {
            self.reading.end_trial(handle, socket.can_connect_again(), socket.retransmitting());
        }
    }

    pub(super) fn stop(&self) {
        if let Some((wire, _)) = &*self.current.borrow() {
            wire.handle.shutdown_read();
        }
    }

    pub(super) async fn read(&self, Connection { wire, incoming }: Connection, rest: &[u8]) -> ReadError {
        let is_link = matches!(incoming, Incoming::Link(..));
        let socket = Arc::clone(&wire.socket);
        self.peer.activate(Source::Stream(self.kind));
        self.current.replace(Some((wire.clone(), is_link)));
        let from = Established { conn: wire, rest: rest.to_vec(), echo: Some(Echo::default()), incoming };
        let error = self.reading.read(from, || drop(self.current.take())).await;
        if !is_link {
            socket.shutdown();
        }
        error.expect("no application panics")
    }
}
