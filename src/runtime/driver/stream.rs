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
use super::stand_in::StandIn;
use super::{Socket, SocketView};
use crate::buf::{Block, Chain};
use crate::runtime::core::Core;

/// A socket of one core. Each operation must be awaited until it completes: pass it to `Core::operation`, as `read` does itself.
pub(crate) struct Stream {
    descriptor: Descriptor,
    socket: Driven,
    iovecs: Vec<libc::iovec>,
}

enum Driven {
    ByKernel(TcpStream, StandIn),
    #[cfg(feature = "test-support")]
    BySimulator(Socket),
}

impl Driven {
    fn new(socket: Socket) -> io::Result<Self> {
        #[cfg(feature = "test-support")]
        if socket.stand_in.get().is_some() {
            return Ok(Self::BySimulator(socket));
        }
        // With io_uring, reads and writes wait only if the socket is blocking. Descriptors that are only
        // polled may belong to a non-blocking socket, such as a listener, and stay as they are.
        if is_legacy() {
            socket.socket.set_nonblocking(true)?;
        }
        Ok(Self::ByKernel(TcpStream::from_std(socket.socket)?, socket.stand_in))
    }

    fn view(&self) -> SocketView<'_> {
        match self {
            Self::ByKernel(socket, stand_in) => {
                // SAFETY: `socket` owns the descriptor, and is borrowed for as long as the view.
                let descriptor = unsafe { BorrowedFd::borrow_raw(socket.as_raw_fd()) };
                SocketView { descriptor, stand_in }
            }
            #[cfg(feature = "test-support")]
            Self::BySimulator(socket) => socket.view(),
        }
    }
}

impl Stream {
    /// `socket` must be connected and blocking. Any descriptor can be polled.
    pub(crate) fn new(socket: Socket) -> io::Result<Self> {
        let socket = Driven::new(socket)?;
        let SocketView { descriptor, stand_in } = socket.view();
        let descriptor = Descriptor(Rc::new(RefCell::new(Some((descriptor.as_raw_fd(), stand_in.clone())))));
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

    pub(crate) fn view(&self) -> SocketView<'_> {
        self.socket.view()
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        match &self.socket {
            Driven::ByKernel(socket, _) => socket.readable(false).await,
            #[cfg(feature = "test-support")]
            Driven::BySimulator(socket) => socket.ready(|it, cx| it.poll_readable(cx)).await,
        }
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        match &self.socket {
            Driven::ByKernel(socket, _) => socket.writable(false).await,
            #[cfg(feature = "test-support")]
            Driven::BySimulator(socket) => socket.ready(|it, cx| it.poll_writable(cx)).await,
        }
    }

    /// Reads into `range` of `block`, which the kernel owns meanwhile; 0 bytes mean the end of the stream.
    pub(crate) async fn read(
        &mut self,
        core: &Core,
        block: &mut Block,
        range: Range<usize>,
    ) -> io::Result<usize> {
        // `Core::operation` would double the size of this future, and every idle connection holds one.
        let operation = core.begin_operation();
        let result = match &mut self.socket {
            Driven::ByKernel(socket, _) => {
                let (result, space) = socket.read(ReadSpace::new(std::mem::take(block), range)).await;
                *block = space.block;
                result
            }
            #[cfg(feature = "test-support")]
            Driven::BySimulator(socket) => {
                let ready = socket.ready(|it, cx| it.poll_readable(cx)).await;
                ready.and_then(|()| socket.view().receive(&mut block[range], false))
            }
        };
        operation.complete();
        result
    }

    /// Writes as much of the chain as the kernel accepts. The chain is boxed, because each layer of futures
    /// would otherwise reserve space for it.
    pub(crate) async fn write(&mut self, chain: Box<Chain>) -> (io::Result<usize>, Box<Chain>) {
        match &mut self.socket {
            Driven::ByKernel(socket, _) if chain.slices().len() == 1 => {
                let (result, single) = socket.write(Single(chain)).await;
                (result, single.0)
            }
            Driven::ByKernel(socket, _) => {
                let gather = Gather::new(chain, std::mem::take(&mut self.iovecs));
                let (result, gather) = socket.writev(gather).await;
                self.iovecs = gather.iovecs;
                (result, gather.chain)
            }
            #[cfg(feature = "test-support")]
            Driven::BySimulator(socket) => {
                let ready = socket.ready(|it, cx| it.poll_writable(cx)).await;
                let result = ready.and_then(|()| socket.view().send(&chain));
                // A write through the ring completes in a later turn.
                Core::current().expect("a stream stays on its core").next_turn().await;
                (result, chain)
            }
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.view().descriptor
    }
}

impl Drop for Stream {
    /// Runs before `socket` is closed. Afterwards the descriptor number may refer to another socket.
    fn drop(&mut self) {
        self.descriptor.0.replace(None);
    }
}

/// The descriptor of a [`Stream`], without the right to close it.
#[derive(Clone)]
pub(crate) struct Descriptor(Rc<RefCell<Option<(RawFd, StandIn)>>>);

impl Descriptor {
    /// Calls `f` if the stream is open. `f` must not drop the stream: that would panic.
    pub(crate) fn with<T>(&self, f: impl FnOnce(SocketView<'_>) -> io::Result<T>) -> io::Result<T> {
        let Some((number, stand_in)) = &*self.0.borrow() else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        // SAFETY: the stream is open, because its `drop` removes the number first, which needs the borrowed cell.
        f(SocketView { descriptor: unsafe { BorrowedFd::borrow_raw(*number) }, stand_in })
    }
}
