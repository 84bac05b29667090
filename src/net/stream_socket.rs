//! Direct socket access for application threads: sending on a stream, and receiving on a link.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::os::fd::AsFd;

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags};
use smallvec::SmallVec;

use super::tls::{Opener, Sealer};
use crate::buf::Chain;

/// Maximum number of slices in one direct send; longer chains go through the ring.
const SLICES_MAX: usize = 64;

/// The most that one call encrypts or sends. That takes a few milliseconds, and is more than a chain of small messages has.
pub(crate) const CALL_BYTES_MAX: usize = 5 << 20;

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
}

impl StreamSocket {
    pub(crate) fn new(socket: impl SendNow + 'static, sealer: Option<Sealer>) -> Self {
        Self { socket: Box::new(socket), sealer }
    }

    pub(crate) const fn is_sealed(&self) -> bool {
        self.sealer.is_some()
    }

    /// Returns the encrypted form of a chain, which must then be sent; `None` without TLS.
    pub(crate) fn seal(&mut self, chain: &Chain) -> io::Result<Option<Chain>> {
        let Some(sealer) = &mut self.sealer else { return Ok(None) };
        let mut sealed = Chain::default();
        sealer.seal(chain, &mut sealed)?;
        Ok(Some(sealed))
    }

    /// Takes a piece from the front of a long chain, and returns its encrypted form.
    pub(crate) fn seal_piece(&mut self, chain: &mut Chain) -> io::Result<Box<Chain>> {
        let bytes = chain.len().min(PIECE_BYTES);
        let mut sealed = Box::default();
        if let Some(sealer) = &mut self.sealer {
            sealer.seal_front(chain, bytes, &mut sealed)?;
        }
        chain.advance(bytes);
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
