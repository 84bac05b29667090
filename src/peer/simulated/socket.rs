//! The socket of a simulation, and how a task waits for it.

use std::fmt;
use std::io::{self, Stdin};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use crate::buf::Chain;
use crate::net::stream_socket::{ReceiveNow, SendNow};
use crate::net::tls::Opener;
use crate::proto::connection::Retransmitting;
use crate::runtime::core::Core;

/// One end of a simulated connection. No call blocks.
pub trait Socket: Send + Sync + fmt::Debug {
    fn send(&self, chain: &Chain) -> io::Result<usize>;

    fn receive(&self, to: &mut [u8]) -> io::Result<usize>;

    fn is_writable(&self) -> bool;

    /// Returns how many bytes can be received at least, 0 at the end, or `None`.
    fn peek(&self) -> Option<usize>;

    fn is_readable(&self) -> bool {
        self.peek().is_some()
    }

    fn shutdown(&self);

    fn retransmitting(&self) -> Option<Retransmitting>;

    /// True if a new connection between the same members would work.
    fn can_connect_again(&self) -> bool;
}

impl SendNow for Arc<dyn Socket> {
    fn send_now(&self, chain: &Chain) -> io::Result<usize> {
        self.send(chain)
    }
}

/// The socket of a lease. It must have a descriptor, which no simulated engine uses.
pub(super) struct Leased(pub(super) Arc<dyn Socket>, pub(super) Stdin);

impl AsFd for Leased {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.1.as_fd()
    }
}

impl ReceiveNow for Leased {
    fn receive_now(&self, _: Option<&mut Opener>, to: &mut [u8]) -> io::Result<usize> {
        self.0.receive(to)
    }
}

/// Waits for a condition, which each turn checks.
pub(crate) async fn until(core: &Core, mut is_over: impl FnMut() -> bool) {
    while !is_over() {
        core.pollers.next_round().await;
    }
}
