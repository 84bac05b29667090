//! Socket options that decide when the kernel drops a silent connection.

use std::io;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use socket2::{Domain, SockRef, TcpKeepalive};

use super::sys;

/// TCP keepalive for idle connections. The user timeout, not a count, limits the unanswered probes.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(1));

/// Packets are retransmitted after 200 and 400 ms. The connection must survive two consecutive losses.
const USER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Go closes a connection after about 150 s of silence, and then reconnects.
const OUTAGE_MAX: Duration = Duration::from_secs(180);

/// The maximum retransmission timeout, and the smallest value that the kernel accepts. By default the kernel
/// doubles the timeout after each attempt: a connection would stay silent for 3 s after an outage of 3 s,
/// long enough for an election. If the receiver's window is closed and it does not respond, the kernel still
/// closes the connection after 15 attempts (`tcp_retries2`), whatever the user timeout is.
const RETRANSMISSION_MAX: Duration = Duration::from_secs(1);

/// Sets the options of a new connection. Unix sockets do not need them: the kernel knows when the other process dies.
pub(super) fn set(socket: BorrowedFd<'_>, user_timeout: Duration) -> io::Result<()> {
    let options = SockRef::from(&socket);
    if options.domain()? == Domain::UNIX {
        return Ok(());
    }
    options.set_tcp_nodelay(true)?;
    options.set_tcp_keepalive(&KEEPALIVE)?;
    sys::set_retransmission_max(socket, RETRANSMISSION_MAX);
    set_user_timeout(socket, user_timeout)
}

pub(super) fn set_user_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_user_timeout(Some(timeout.max(USER_TIMEOUT_MIN)))
}

/// The user timeout also ends a connection whose receiver responds but keeps its window closed. Without it, the kernel probes such
/// a window for as long as it gets responses.
pub(super) fn clear_user_timeout(socket: BorrowedFd<'_>) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_user_timeout(None)
}

/// Keeps a connection open during a network outage, for receivers without a read timeout such as etcd 3.5.0 to
/// 3.5.36: they would reconnect only after 165 s. If the kernel cannot cap the retransmission timeout, new
/// messages are better sent by POST.
pub(super) fn outlive_outage(socket: BorrowedFd<'_>, write_timeout: Duration) -> io::Result<()> {
    if sys::set_retransmission_max(socket, RETRANSMISSION_MAX) {
        set_user_timeout(socket, write_timeout.max(OUTAGE_MAX))?;
    }
    Ok(())
}
