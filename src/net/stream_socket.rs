//! Direct socket access for application threads: sending on a stream, and receiving on a link.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::os::fd::AsFd;

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags};
use smallvec::SmallVec;

use super::tls::{Opener, Sealer};
use crate::buf::Chain;
use crate::proto::compression::{self, Compressor, Sizes};

/// Maximum number of slices in one direct send; longer chains go through the ring.
const SLICES_MAX: usize = 64;

/// The most that one call encrypts or sends. That takes a few milliseconds, and is more than a chain of small messages has.
const CALL_BYTES_MAX: usize = 5 << 20;

/// The core encrypts a longer chain in pieces of this size.
const PIECE_BYTES: usize = 512 << 10;

const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// A socket, or the simulator's stand-in for one.
pub(crate) trait SendNow: Send + fmt::Debug {
    /// Returns how many bytes from the front of `chain` were accepted without blocking.
    fn send_now(&self, chain: &Chain) -> io::Result<usize>;
}

impl SendNow for TcpStream {
    fn send_now(&self, chain: &Chain) -> io::Result<usize> {
        send_now(self, chain)
    }
}

/// The socket of a leased link, or the simulator's stand-in for one.
pub(crate) trait ReceiveNow: AsFd + Send + Sync {
    /// See [`receive_now`].
    fn receive_now(&self, opener: Option<&mut Opener>, to: &mut [u8]) -> io::Result<usize>;
}

impl ReceiveNow for TcpStream {
    fn receive_now(&self, opener: Option<&mut Opener>, to: &mut [u8]) -> io::Result<usize> {
        receive_now(self, opener, to, false)
    }
}

/// Sends without blocking. The connection's core sends any remainder, in order.
pub(crate) struct StreamSocket {
    /// A duplicate, because the core owns the connection's descriptor.
    socket: Box<dyn SendNow>,
    sealer: Option<Sealer>,
    /// `Some` from the time when compression was first turned on, because the peer keeps the history.
    compressor: Option<Box<Compressor>>,
    is_compression_on: bool,
    /// The write that has begun is compressed.
    compresses: bool,
}

impl StreamSocket {
    pub(crate) fn new(socket: impl SendNow + 'static, sealer: Option<Sealer>) -> Self {
        Self {
            socket: Box::new(socket),
            sealer,
            compressor: None,
            is_compression_on: false,
            compresses: false,
        }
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

    /// Returns the compressed or encrypted form of a chain that is not too long, which must then be sent.
    pub(crate) fn seal(&mut self, chain: &Chain) -> io::Result<Option<Chain>> {
        self.is_sealed().then(|| self.seal_front(chain, chain.len())).transpose()
    }

    /// Takes a piece from the front of a long chain, and returns its sealed form.
    pub(crate) fn seal_piece(&mut self, chain: &mut Chain) -> io::Result<Box<Chain>> {
        let bytes = chain.len().min(if self.compresses { compression::PIECE_BYTES } else { PIECE_BYTES });
        let sealed = self.seal_front(chain, bytes)?;
        chain.advance(bytes);
        Ok(Box::new(sealed))
    }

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

    pub(crate) fn send_now(&self, chain: &Chain) -> io::Result<usize> {
        self.socket.send_now(chain)
    }
}

/// True if a direct send can write the whole chain.
pub(crate) fn fits_direct_send(chain: &Chain) -> bool {
    chain.slices().len() <= SLICES_MAX
}

pub(super) fn send_now(socket: impl AsFd, chain: &Chain) -> io::Result<usize> {
    let mut slices = chain.slices();
    match (slices.len(), slices.next()) {
        (1, Some(slice)) => Ok(rustix::net::send(socket, slice, SEND_FLAGS)?),
        _ => {
            let slices: SmallVec<[IoSlice<'_>; 8]> =
                chain.slices().take(SLICES_MAX).map(IoSlice::new).collect();
            Ok(rustix::net::sendmsg(socket, &slices, &mut SendAncillaryBuffer::default(), SEND_FLAGS)?)
        }
    }
}

/// Receives available data without blocking; 0 bytes mean EOF. After a peek the data can be received again.
pub(crate) fn receive_now(
    socket: impl AsFd,
    opener: Option<&mut Opener>,
    to: &mut [u8],
    is_peek: bool,
) -> io::Result<usize> {
    let receive = |to: &mut [u8], flags| Ok(rustix::net::recv(&socket, to, RecvFlags::DONTWAIT | flags)?.0);
    match opener {
        Some(opener) => opener.receive(to, is_peek, |free| receive(free, RecvFlags::empty())),
        None => receive(to, if is_peek { RecvFlags::PEEK } else { RecvFlags::empty() }),
    }
}

impl fmt::Debug for StreamSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamSocket").field(&self.socket).finish()
    }
}
