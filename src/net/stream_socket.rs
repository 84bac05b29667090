//! Direct socket access for application threads: sending on a stream, and receiving on a link.

use std::fmt;
use std::io;

use super::tls::{Opener, Sealer};
use crate::buf::Chain;
use crate::proto::compression::{self, Compressor, Sizes};
use crate::runtime::driver::{SLICES_MAX, Socket, SocketView};

/// The most that one call encrypts or sends. That takes a few milliseconds, and is more than a chain of small messages has.
const CALL_BYTES_MAX: usize = 5 << 20;

/// The core encrypts a longer chain in pieces of this size.
const PIECE_BYTES: usize = 512 << 10;

/// Sends without blocking. The connection's core sends any remainder, in order.
pub(crate) struct StreamSocket {
    /// A duplicate, because the core owns the connection's descriptor.
    socket: Socket,
    sealer: Option<Sealer>,
    /// `Some` from the time when compression was first turned on, because the peer keeps the history.
    compressor: Option<Box<Compressor>>,
    is_compression_on: bool,
    /// The write that has begun is compressed.
    compresses: bool,
}

impl StreamSocket {
    pub(crate) fn new(socket: Socket, sealer: Option<Sealer>) -> Self {
        Self { socket, sealer, compressor: None, is_compression_on: false, compresses: false }
    }

    pub(crate) fn set_compression(&mut self, is_on: bool) {
        self.is_compression_on = is_on;
        if is_on {
            self.compressor.get_or_insert_default();
        }
    }

    pub(crate) fn take_compressed_sizes(&mut self) -> Sizes {
        self.compressor.as_deref_mut().map(Compressor::take_sizes).unwrap_or_default()
    }

    /// Decides how the next write is sealed.
    pub(crate) fn begin_write(&mut self, chain: &Chain) {
        self.compresses =
            self.is_compression_on && self.compressor.as_mut().is_some_and(|it| it.wants(chain));
    }

    /// True if the chain of this write is too long for one call.
    pub(crate) const fn is_too_long(&self, chain: &Chain) -> bool {
        chain.len() > if self.compresses { compression::PIECE_BYTES } else { CALL_BYTES_MAX }
    }

    /// True if this write is compressed or encrypted.
    pub(crate) const fn is_sealed(&self) -> bool {
        self.compresses || self.sealer.is_some()
    }

    /// Compresses or encrypts a chain that is not too long, which must then be sent.
    #[inline]
    pub(crate) fn seal(&mut self, chain: &mut Chain) -> io::Result<()> {
        if self.is_sealed() {
            *chain = self.seal_front(chain, chain.len())?;
        }
        Ok(())
    }

    /// Takes a piece from the front of a long chain, and returns its sealed form.
    pub(crate) fn seal_piece(&mut self, chain: &mut Chain) -> io::Result<Box<Chain>> {
        let bytes = chain.len().min(if self.compresses { compression::PIECE_BYTES } else { PIECE_BYTES });
        let sealed = self.seal_front(chain, bytes)?;
        chain.advance(bytes);
        Ok(Box::new(sealed))
    }

    #[inline(never)]
    fn seal_front(&mut self, chain: &Chain, bytes: usize) -> io::Result<Chain> {
        let compressor = self.compressor.as_mut().filter(|_| self.compresses);
        let frame =
            compressor.map(|compressor| compressor.compress(chain, bytes)).transpose()?.map(Chain::from);
        let mut sealed = Chain::default();
        match (&mut self.sealer, frame) {
            (Some(sealer), Some(frame)) => sealer.seal(&frame, &mut sealed)?,
            (Some(sealer), None) => sealer.seal_front(chain, bytes, &mut sealed)?,
            (None, frame) => sealed = frame.expect("the write is compressed or encrypted"),
        }
        Ok(sealed)
    }

    #[inline]
    pub(crate) fn send_now(&self, chain: &Chain) -> io::Result<usize> {
        self.socket.view().send(chain)
    }
}

/// True if a direct send can write the whole chain.
pub(crate) fn fits_direct_send(chain: &Chain) -> bool {
    chain.slices().len() <= SLICES_MAX
}

/// Receives available data without blocking; 0 bytes mean EOF. After a peek the data can be received again.
#[inline]
pub(crate) fn receive_now(
    socket: SocketView<'_>,
    opener: Option<&mut Opener>,
    to: &mut [u8],
    is_peek: bool,
) -> io::Result<usize> {
    match opener {
        Some(opener) => opener.receive(to, is_peek, |free| socket.receive(free, false)),
        None => socket.receive(to, is_peek),
    }
}

impl fmt::Debug for StreamSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamSocket").field(&self.socket).finish()
    }
}
