//! System calls for which our dependencies have no safe interface.
#![allow(unsafe_code, reason = "direct system calls")]

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use crate::proto::connection::Retransmitting;
use crate::proto::connection::send_buffer::SendTimes;
use crate::runtime::driver::SocketView;
use crate::runtime::driver::stand_in::SimulatedSocket;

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

/// What the kernel says about a TCP connection. The fields that an old kernel lacks are 0.
pub(crate) struct TcpInfo(libc::tcp_info);

impl TcpInfo {
    pub(super) fn of(socket: SocketView<'_>) -> Self {
        let descriptor = socket.descriptor.as_raw_fd();
        let mut bytes = size_of::<libc::tcp_info>() as libc::socklen_t;
        // SAFETY: `tcp_info` consists of integers, so zeros are a valid value. The kernel writes at most `bytes` bytes to it.
        let mut info = unsafe {
            let mut info: libc::tcp_info = std::mem::zeroed();
            let value = (&raw mut info).cast();
            libc::getsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut bytes);
            info
        };
        if let Some(simulated) = socket.stand_in.get().and_then(SimulatedSocket::retransmitting) {
            info.tcpi_retransmits = 1;
            info.tcpi_last_ack_recv = simulated.unacknowledged_for.as_millis() as u32;
            info.tcpi_rtt = simulated.round_trip.as_micros() as u32;
        }
        Self(info)
    }

    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.0.tcpi_rtt.into())
    }

    /// Returns `None` unless the kernel is retransmitting after a timeout. If its own firewall drops the packets, it counts probes
    /// instead. Probes of a closed window do not count.
    pub(crate) fn retransmitting(&self) -> Option<Retransmitting> {
        let unacknowledged_for = Duration::from_millis(self.0.tcpi_last_ack_recv.into());
        let cannot_send = self.0.tcpi_probes > 0 && self.0.tcpi_snd_wnd > 0 && self.0.tcpi_notsent_bytes > 0;
        (self.0.tcpi_retransmits > 0 || cannot_send)
            .then(|| Retransmitting { unacknowledged_for, round_trip: self.round_trip() })
    }

    /// Returns `None` below a round trip of 1 ms, where a larger send buffer would not help.
    pub(crate) fn send_times(&self) -> Option<SendTimes> {
        (self.0.tcpi_min_rtt >= 1_000).then(|| SendTimes {
            busy: Duration::from_micros(self.0.tcpi_busy_time),
            limited: Duration::from_micros(self.0.tcpi_sndbuf_limited),
        })
    }
}
