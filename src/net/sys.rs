//! System calls for which our dependencies have no safe interface.
#![allow(unsafe_code, reason = "direct system calls")]

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use crate::proto::connection::Retransmitting;

/// Limits the time between retransmissions. Returns false on kernels before 6.15, which do not support it.
pub(super) fn set_retransmission_max(socket: BorrowedFd<'_>, time: Duration) -> bool {
    /// Not defined in the `libc` crate yet.
    const TCP_RTO_MAX_MS: libc::c_int = 44;
    let ms = libc::c_int::try_from(time.as_millis()).unwrap_or(libc::c_int::MAX);
    let bytes = size_of_val(&ms) as libc::socklen_t;
    // SAFETY: the kernel reads `bytes` bytes of `ms`, which outlives the call.
    unsafe {
        let value = (&raw const ms).cast();
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MAX_MS, value, bytes) == 0
    }
}

/// Returns `None` unless the kernel is retransmitting on this TCP socket after a timeout. Probes of a closed window do not count.
pub(super) fn retransmitting(socket: BorrowedFd<'_>) -> Option<Retransmitting> {
    let mut bytes = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `tcp_info` consists of integers, so zeros are a valid value. The kernel writes at most `bytes` bytes to it.
    let info = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let value = (&raw mut info).cast();
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut bytes);
        info
    };
    (info.tcpi_retransmits > 0).then(|| Retransmitting {
        unacknowledged_for: Duration::from_millis(info.tcpi_last_ack_recv.into()),
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
    })
}
