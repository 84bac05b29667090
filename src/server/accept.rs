//! Accepts connections.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use socket2::SockRef;

use super::endpoint::Endpoint;
use super::serve;
use crate::error::{Advised, Shortage};
use crate::event::Event;
use crate::net::conn::SocketHandle;
use crate::net::listener::{Listener, UNIX_REMOTE};
use crate::runtime::driver::{Socket, Stream};

/// The most connections that are accepted in one turn, so that other tasks of the core can run.
const ACCEPTS_A_TURN_MAX: usize = 32;

/// The pause after file descriptors or memory have run out, when the next accept would fail too.
const BACK_OFF: Duration = Duration::from_millis(100);

/// Accepts connections until the endpoint stops.
///
/// The driver waits until the listener is readable, then the standard library accepts. monoio's accept would
/// leak its socket when it is cancelled, and keep the socket open across `exec`.
pub(super) fn start(endpoint: &Rc<Endpoint>, listener: Listener) {
    let of_task = Rc::clone(endpoint);
    endpoint.context.spawn("listener", async move {
        if let Err(error) = run(&of_task, listener).await {
            report(&of_task, &error);
        }
    });
}

async fn run(endpoint: &Rc<Endpoint>, listener: Listener) -> io::Result<()> {
    // Dropped at the end, which removes the file of a unix socket.
    let Listener { socket, is_secure, file: _file } = listener;
    socket.set_nonblocking(true)?;
    let socket = Stream::new(socket.into())?;
    // A stop shuts the listener down.
    endpoint.listeners.borrow_mut().push(SocketHandle::new(&socket));
    // A reserve descriptor. When descriptors run out it is closed, to accept and close the connection that
    // cannot be served, so that the client notices.
    let duplicate = || socket.as_fd().try_clone_to_owned().ok();
    let mut reserve = duplicate();
    while !endpoint.is_stopping() {
        endpoint.core.operation(socket.readable()).await?;
        for _ in 0..ACCEPTS_A_TURN_MAX {
            match accept(&socket) {
                Ok((stream, remote)) => serve::start(endpoint, stream, remote, is_secure),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) if endpoint.is_stopping() => return Ok(()),
                // The application has shut the listener down. It would stay readable forever.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Err(error),
                // The client closed the connection before it was accepted. Try the next one.
                Err(error) if Shortage::of(&error).is_none() => {}
                Err(error) => {
                    endpoint.cores.snapshots().note_scarcity();
                    drop(reserve.take());
                    drop(accept(&socket));
                    reserve = duplicate();
                    report(endpoint, &error);
                    endpoint.core.sleep(BACK_OFF).await;
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Accepts one connection. Clients of a unix socket have no address and get [`UNIX_REMOTE`].
fn accept(listener: &Stream) -> io::Result<(Socket, SocketAddr)> {
    let (socket, address) = SockRef::from(listener).accept()?;
    Ok((socket.into(), address.as_socket().unwrap_or(UNIX_REMOTE)))
}

fn report(endpoint: &Endpoint, error: &io::Error) {
    endpoint.emit(&Event::ListenerFailed { error: Advised(error).to_string() });
}
