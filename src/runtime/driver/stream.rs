//! A socket that is read and written through the driver.
#![allow(unsafe_code, reason = "monoio gives out descriptors only as numbers")]

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::rc::Rc;

use monoio::io::{AsyncReadRent, AsyncWriteRent};
use monoio::net::TcpStream;
use monoio::utils::is_legacy;
use socket2::SockRef;

use super::rent::{Gather, ReadSpace, Single};
use crate::buf::{Block, Chain};

/// A socket of one core. Each operation must be awaited until it completes: pass it to `Core::operation`.
pub(crate) struct Stream {
    descriptor: Descriptor,
    socket: TcpStream,
    iovecs: Vec<libc::iovec>,
}

impl Stream {
    /// `socket` must be connected and blocking. Any descriptor can be polled.
    pub(crate) fn new(socket: std::net::TcpStream) -> io::Result<Self> {
        // With io_uring, reads and writes wait only if the socket is blocking. Descriptors that are only
        // polled may belong to a non-blocking socket, such as a listener, and stay as they are.
        if is_legacy() {
            socket.set_nonblocking(true)?;
        }
        let socket = TcpStream::from_std(socket)?;
        let descriptor = Descriptor(Rc::new(RefCell::new(Some(socket.as_raw_fd()))));
        Ok(Self { descriptor, socket, iovecs: Vec::new() })
    }

    /// Restores the blocking mode: a socket is non-blocking while it connects.
    pub(crate) fn end_connecting(&self) -> io::Result<()> {
        if is_legacy() { Ok(()) } else { SockRef::from(self).set_nonblocking(false) }
    }

    /// Lets other tasks of the core use the socket while it is open.
    pub(crate) fn descriptor(&self) -> Descriptor {
        self.descriptor.clone()
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket.readable(false).await
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable(false).await
    }

    /// Reads into `range` of `block`; 0 bytes mean the end of the stream.
    pub(crate) async fn read(&mut self, block: Block, range: Range<usize>) -> (io::Result<usize>, Block) {
        let (result, space) = self.socket.read(ReadSpace::new(block, range)).await;
        (result, space.block)
    }

    /// Writes as much of the chain as the kernel accepts. The chain is boxed, because each layer of futures
    /// would otherwise reserve space for it.
    pub(crate) async fn write(&mut self, chain: Box<Chain>) -> (io::Result<usize>, Box<Chain>) {
        if chain.slices().len() == 1 {
            let (result, single) = self.socket.write(Single(chain)).await;
            return (result, single.0);
        }
        let gather = Gather::new(chain, std::mem::take(&mut self.iovecs));
        let (result, gather) = self.socket.writev(gather).await;
        self.iovecs = gather.iovecs;
        (result, gather.chain)
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: `socket` owns the descriptor, and is never replaced.
        unsafe { BorrowedFd::borrow_raw(self.socket.as_raw_fd()) }
    }
}

impl Drop for Stream {
    /// Runs before `socket` is closed. Afterwards the descriptor number may refer to another socket.
    fn drop(&mut self) {
        self.descriptor.0.replace(None);
    }
}

/// The descriptor of a [`Stream`], without the right to close it.
#[derive(Clone, Default)]
pub(crate) struct Descriptor(Rc<RefCell<Option<RawFd>>>);

impl Descriptor {
    /// Calls `f` if the stream is open. `f` must not drop the stream: that would panic.
    pub(crate) fn with<T>(&self, f: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>) -> io::Result<T> {
        let number = self.0.borrow();
        let Some(number) = *number else { return Err(io::ErrorKind::NotConnected.into()) };
        // SAFETY: the stream is open, because its `drop` removes the number first, which needs the borrowed cell.
        f(unsafe { BorrowedFd::borrow_raw(number) })
    }
}
