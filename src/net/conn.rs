//! A connection on one core.

mod polling;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use socket2::SockRef;

use self::polling::LastRead;
use super::congestion::Congestion;
use super::deadlines::Deadlines;
use super::resolve::Resolver;
use super::stream_socket::{StreamSocket, receive_now};
use super::tls::{Credentials, Halves, Opener, Sealer};
use super::trial::Trial;
use super::{options, sys};
use crate::buf::{Block, Chain, Pool};
use crate::id::MemberId;
use crate::plaintext::Plaintext;
use crate::proto::address_turns::Turn;
use crate::runtime::core::Core;
use crate::runtime::driver::{Descriptor, Socket, Stream};

const LINGER_BYTES_MAX: usize = 64 << 10;

/// Everything that a transport needs to create connections on one core.
pub(crate) struct Network<'a> {
    pub(crate) core: &'a Rc<Core>,
    pub(crate) resolver: &'a Resolver,
    pub(crate) congestion: &'a Congestion,
    pub(crate) deadlines: &'a Deadlines,
    pub(crate) write_timeout: Duration,
    /// The source address of connections; by default the system chooses.
    pub(crate) local_address: Option<IpAddr>,
    /// For TLS connections; `None` if the transport has no certificate.
    pub(crate) credentials: Option<&'a Credentials>,
    pub(crate) plaintext: Plaintext,
    /// The member to which connections are made.
    pub(crate) member: Option<MemberId>,
}

/// What other tasks may do with a connection: shut it down (rule N3), and inspect received data.
pub(crate) struct SocketHandle {
    pub(crate) descriptor: Descriptor,
    is_shut_down: Cell<bool>,
    /// Where the socket is connected to, if a name was dialled.
    pub(crate) turn: Cell<Option<Turn>>,
    /// Decrypts what a TLS connection receives.
    opener: RefCell<Option<Box<Opener>>>,
}

impl SocketHandle {
    pub(crate) fn new(stream: &Stream) -> Self {
        let descriptor = stream.descriptor();
        Self { descriptor, is_shut_down: Cell::new(false), turn: Cell::new(None), opener: RefCell::new(None) }
    }

    /// Shuts the socket down, so that its pending operations complete.
    pub(crate) fn shutdown(&self) {
        self.is_shut_down.set(true);
        self.end(Shutdown::Both);
    }

    pub(crate) fn shutdown_read(&self) {
        self.is_shut_down.set(true);
        self.end(Shutdown::Read);
    }

    pub(crate) fn shutdown_write(&self) {
        self.end(Shutdown::Write);
    }

    fn end(&self, direction: Shutdown) {
        let _ = self.descriptor.with(|socket| socket.shutdown(direction));
    }

    pub(crate) fn is_shut_down(&self) -> bool {
        self.is_shut_down.get()
    }

    /// Passes the decryption state to another reader of the socket, or takes it back.
    pub(crate) fn replace_opener(&self, opener: Option<Box<Opener>>) -> Option<Box<Opener>> {
        self.opener.replace(opener)
    }

    /// Undoes [`Conn::outlive_outage`] and [`Conn::wait_for_reader`].
    pub(crate) fn outlive_no_outage(&self, timeout: Duration) {
        let _ = self.descriptor.with(|socket| options::set_user_timeout(socket.descriptor, timeout));
    }

    pub(crate) fn tcp_info(&self) -> Option<sys::TcpInfo> {
        self.descriptor.with(|socket| Ok(sys::TcpInfo::of(socket))).ok()
    }

    /// Receives available data without blocking; 0 means EOF.
    pub(crate) fn receive_now(&self, to: &mut [u8]) -> io::Result<usize> {
        self.receive(to, false)
    }

    /// Like [`SocketHandle::receive_now`], but the data can be received again.
    pub(crate) fn peek_now(&self, to: &mut [u8]) -> io::Result<usize> {
        self.receive(to, true)
    }

    fn receive(&self, to: &mut [u8], is_peek: bool) -> io::Result<usize> {
        let mut opener = self.opener.borrow_mut();
        self.descriptor.with(|socket| receive_now(socket, opener.as_deref_mut(), to, is_peek))
    }
}

/// A connected socket. Each operation must be awaited; [`SocketHandle`] makes pending operations complete
/// early.
pub(crate) struct Conn {
    stream: Stream,
    core: Rc<Core>,
    socket: Rc<SocketHandle>,
    last_read: LastRead,
    /// Encrypts what a TLS connection sends, unless a stream's encoder has taken that over.
    sealer: Option<Sealer>,
    pub(crate) remote: SocketAddr,
    pub(super) trial: Option<Box<Trial>>,
}

impl Conn {
    /// `stream` must be connected and blocking, or operations of the ring would fail instead of waiting.
    pub(crate) fn new(network: &Network<'_>, stream: Socket, remote: SocketAddr) -> io::Result<Self> {
        let stream = Stream::new(stream)?;
        let socket = Rc::new(SocketHandle::new(&stream));
        Self::with_handle(network, stream, remote, socket)
    }

    /// Like [`Conn::new`], for a stream that already has a handle.
    pub(super) fn with_handle(
        network: &Network<'_>,
        stream: Stream,
        remote: SocketAddr,
        socket: Rc<SocketHandle>,
    ) -> io::Result<Self> {
        options::set(stream.as_fd(), network.write_timeout)?;
        network.congestion.set(&SockRef::from(&stream), remote);
        let (core, last_read) = (Rc::clone(network.core), LastRead::new());
        Ok(Self { stream, core, socket, last_read, sealer: None, remote, trial: None })
    }

    /// The member that was dialled has answered. A connection that closes without this gives the next address of its name a turn.
    pub(crate) fn pass_trial(&mut self) {
        self.trial.take().into_iter().for_each(|trial| trial.pass());
    }

    /// This connection has done its work without showing which member is at its address.
    pub(crate) fn waive_trial(&mut self) {
        self.trial.take().into_iter().for_each(|trial| trial.waive());
    }

    pub(crate) fn socket(&self) -> Rc<SocketHandle> {
        Rc::clone(&self.socket)
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.core.pool
    }

    pub(crate) fn duplicate(&self) -> io::Result<Socket> {
        self.stream.view().duplicate()
    }

    pub(crate) fn secure(&mut self, halves: Halves) {
        self.sealer = Some(halves.sealer);
        self.socket.replace_opener(Some(halves.opener));
    }

    /// Takes the keys out, for another connection on the same socket; `None` without TLS.
    pub(crate) fn take_halves(&mut self) -> Option<Halves> {
        Some(Halves { sealer: self.take_sealer()?, opener: self.socket.replace_opener(None)? })
    }

    /// Takes the sending half of TLS. From then on the caller must encrypt what it writes.
    pub(crate) const fn take_sealer(&mut self) -> Option<Sealer> {
        self.sealer.take()
    }

    /// Returns the sending direction as a separate connection, and the socket for direct sends. `self` is
    /// then used only for reading.
    pub(crate) fn split(&mut self, network: &Network<'_>) -> io::Result<(Self, StreamSocket)> {
        let stream = self.duplicate()?;
        let direct = StreamSocket::new(self.duplicate()?, self.take_sealer());
        Ok((Self::new(network, stream, self.remote)?, direct))
    }

    /// Waits until there is something to read, without a buffer.
    pub(crate) async fn wait_for_bytes(&self) -> io::Result<()> {
        // The opener of a TLS connection may hold decrypted bytes.
        if self.is_open_and_silent() {
            self.core.operation(self.stream.readable()).await?;
        }
        Ok(())
    }

    /// True if the connection is open and has no unread data, as an idle connection should be.
    pub(crate) fn is_open_and_silent(&self) -> bool {
        self.socket.peek_now(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Reads into `range` of `block`; 0 bytes mean EOF.
    pub(crate) async fn read(&mut self, block: &mut Block, range: Range<usize>) -> io::Result<usize> {
        if self.is_secure() {
            // Boxed, so that plain connections reserve no memory for it.
            return Box::pin(self.read_secure(&mut block[range])).await;
        }
        self.stream.read(&self.core, block, range).await
    }

    fn is_secure(&self) -> bool {
        self.socket.opener.borrow().is_some()
    }

    async fn read_secure(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.socket.receive_now(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return received,
            }
            self.core.operation(self.stream.readable()).await?;
        }
    }

    /// Writes as much of the chain as the kernel accepts, without encrypting it. The next call has to continue with
    /// the rest.
    pub(crate) async fn write(&mut self, chain: Box<Chain>) -> (io::Result<usize>, Box<Chain>) {
        let operation = self.core.begin_operation(); // as in `Stream::read`
        let (mut result, chain) = self.stream.write(chain).await;
        operation.complete();
        if matches!(result, Ok(0)) {
            // Otherwise the write would be retried forever.
            result = Err(io::ErrorKind::WriteZero.into());
        }
        (result, chain)
    }

    /// Writes a whole chain, encrypted if the connection is. `progress` gets the number of bytes of each write.
    pub(crate) async fn write_chain(
        &mut self,
        mut chain: Chain,
        mut progress: impl FnMut(usize),
    ) -> io::Result<()> {
        if let Some(sealer) = &mut self.sealer {
            let plain = std::mem::take(&mut chain);
            sealer.seal(&plain, &mut chain)?;
        }
        let mut chain = Box::new(chain);
        while !chain.is_empty() {
            let (result, rest) = self.write(chain).await;
            chain = rest;
            let count = result?;
            chain.advance(count);
            progress(count);
        }
        Ok(())
    }

    /// Writes all of a small message, such as a request head or an error response.
    pub(crate) async fn write_all(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.write_chain(Bytes::from(bytes).into(), |_| ()).await
    }

    /// Sends a byte without blocking. If the socket buffer is full the byte is lost. A TLS connection then
    /// closes, because each record depends on the previous record.
    pub(crate) fn send_byte(&mut self, byte: u8) {
        let byte = Chain::from(Bytes::copy_from_slice(&[byte]));
        let Some(sealer) = &mut self.sealer else {
            let _ = self.stream.view().send(&byte);
            return;
        };
        let mut sealed = Chain::default();
        let sent = sealer.seal(&byte, &mut sealed).and_then(|()| self.stream.view().send(&sealed));
        if !sent.is_ok_and(|count| count == sealed.len()) {
            self.socket.shutdown();
        }
    }

    /// Shuts down the sending direction, then reads and discards what still arrives, so that closing does not
    /// reset the connection before the other end has read the last message.
    pub(crate) async fn linger(&mut self) {
        if let Some(sealer) = &mut self.sealer {
            let mut sealed = Chain::default();
            sealer.close(&mut sealed);
            let _ = self.stream.view().send(&sealed);
        }
        self.socket.shutdown_write();
        let mut received = Vec::new();
        while received.len() < LINGER_BYTES_MAX
            && self.read_more(&mut received).await.is_ok_and(|count| count > 0)
        {}
    }

    /// The kernel closes the connection after this time without acknowledgements, of data or keepalive probes.
    pub(crate) fn set_user_timeout(&self, timeout: Duration) -> io::Result<()> {
        options::set_user_timeout(self.stream.as_fd(), timeout)
    }

    /// Keeps the connection open while its receiver does not read.
    pub(crate) fn wait_for_reader(&self) -> io::Result<()> {
        options::clear_user_timeout(self.stream.as_fd())
    }

    /// Keeps the connection open during a network outage.
    pub(crate) fn outlive_outage(&self, write_timeout: Duration) -> io::Result<()> {
        options::outlive_outage(self.stream.as_fd(), write_timeout)
    }

    /// Limits the unsent bytes in the socket's buffer. Bytes in flight do not count.
    pub(crate) fn set_unsent_max(&self, bytes: u32) -> io::Result<()> {
        SockRef::from(&self.stream).set_tcp_notsent_lowat(bytes)
    }
}
