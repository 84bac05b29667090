//! A socket outside of the driver, and the calls on it that never wait.

use std::io::{self, IoSlice};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags};
use smallvec::SmallVec;
use socket2::SockRef;

use super::stand_in::StandIn;
use crate::buf::Chain;

/// Maximum number of slices in one direct send; longer chains go through the ring.
pub(crate) const SLICES_MAX: usize = 64;

const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// A socket that any thread may own.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(super) socket: TcpStream,
    pub(super) stand_in: StandIn,
}

impl Socket {
    #[inline]
    pub(crate) fn view(&self) -> SocketView<'_> {
        SocketView { descriptor: self.socket.as_fd(), stand_in: &self.stand_in }
    }
}

impl<T: Into<OwnedFd>> From<T> for Socket {
    fn from(descriptor: T) -> Self {
        Self { socket: descriptor.into().into(), stand_in: StandIn::default() }
    }
}

/// A borrowed socket.
#[derive(Clone, Copy)]
pub(crate) struct SocketView<'a> {
    pub(crate) descriptor: BorrowedFd<'a>,
    pub(crate) stand_in: &'a StandIn,
}

impl SocketView<'_> {
    /// Returns how many bytes from the front of `chain` were accepted.
    #[inline]
    pub(crate) fn send(self, chain: &Chain) -> io::Result<usize> {
        if let Some(simulated) = self.stand_in.get() {
            return simulated.send(chain);
        }
        let mut slices = chain.slices();
        if let (1, Some(slice)) = (slices.len(), slices.next()) {
            return Ok(rustix::net::send(self.descriptor, slice, SEND_FLAGS)?);
        }
        self.send_vectored(chain)
    }

    #[inline(never)]
    fn send_vectored(self, chain: &Chain) -> io::Result<usize> {
        let slices: SmallVec<IoSlice<'_>, 8> = chain.slices().take(SLICES_MAX).map(IoSlice::new).collect();
        Ok(rustix::net::sendmsg(self.descriptor, &slices, &mut SendAncillaryBuffer::default(), SEND_FLAGS)?)
    }

    /// Returns 0 at the end of the stream. After a peek the data can be received again.
    #[inline]
    pub(crate) fn receive(self, to: &mut [u8], is_peek: bool) -> io::Result<usize> {
        if let Some(simulated) = self.stand_in.get() {
            return simulated.receive(to, is_peek);
        }
        let flags = if is_peek { RecvFlags::DONTWAIT | RecvFlags::PEEK } else { RecvFlags::DONTWAIT };
        Ok(rustix::net::recv(self.descriptor, to, flags)?.0)
    }

    pub(crate) fn shutdown(self, direction: Shutdown) -> io::Result<()> {
        match self.stand_in.get() {
            Some(simulated) => simulated.shutdown(direction),
            None => SockRef::from(&self.descriptor).shutdown(direction),
        }
    }

    pub(crate) fn duplicate(self) -> io::Result<Socket> {
        Ok(Socket { socket: self.descriptor.try_clone_to_owned()?.into(), stand_in: self.stand_in.clone() })
    }
}
