//! Opens sockets of libzmq, and reads them without blocking.

use anyhow::Result;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use zmq::{Context, Message, Socket, SocketType};

/// Opens a socket whose queues drop nothing. The load's window bounds them.
pub(crate) fn open(context: &Context, kind: SocketType) -> Result<Socket> {
    let socket = context.socket(kind)?;
    socket.set_sndhwm(0)?;
    socket.set_rcvhwm(0)?;
    socket.set_linger(0)?;
    Ok(socket)
}

/// Lets tokio wait for the socket's signal.
#[expect(deprecated, reason = "it is sound here, because a socket keeps its descriptor until it is dropped")]
pub(crate) fn register(socket: Socket) -> Result<AsyncFd<Socket>> {
    Ok(AsyncFd::with_interest(socket, Interest::READABLE)?)
}

/// Passes all waiting messages to `take`.
///
/// The socket's descriptor signals only changes, and any call may consume that signal. So this must be the last call before a wait.
pub(crate) fn drain(socket: &Socket, mut take: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    let mut message = Message::new();
    loop {
        match socket.recv(&mut message, zmq::DONTWAIT) {
            Ok(()) => take(&message)?,
            Err(zmq::Error::EAGAIN) => return Ok(()),
            Err(zmq::Error::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
