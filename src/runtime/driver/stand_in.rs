//! Where the simulator takes the place of the kernel.
//!
//! Without the feature `test-support`, [`StandIn::get`] is the constant `None`, so a reader of the product can skip each such branch.

#![cfg_attr(
    not(feature = "test-support"),
    allow(dead_code, unreachable_pub, reason = "only the simulator has such sockets")
)]

use std::cell::Cell;
use std::fmt::Debug;
use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::Socket;
use crate::buf::Chain;
use crate::proto::connection::Retransmitting;

/// One end of a simulated connection, which closes when this is dropped. No call blocks.
#[allow(missing_docs, reason = "the methods are the system calls of the same names")]
pub trait SimulatedSocket: Send + Sync + Debug {
    /// The simulator's own number for this end.
    fn id(&self) -> usize;

    fn send(&self, chain: &Chain) -> io::Result<usize>;

    fn receive(&self, to: &mut [u8], is_peek: bool) -> io::Result<usize>;

    fn shutdown(&self, direction: Shutdown) -> io::Result<()>;

    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()>;

    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()>;

    /// What `TCP_INFO` would say.
    fn retransmitting(&self) -> Option<Retransmitting>;
}

/// The simulator's calls that need no socket.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedKernel {
    /// Begins a connect. The socket becomes writable when that has completed.
    pub connect: fn(SocketAddr) -> io::Result<Arc<dyn SimulatedSocket>>,
    /// Returns the addresses of a name.
    pub look_up: fn(&str) -> io::Result<Vec<SocketAddr>>,
    /// Returns the time that a lookup takes.
    pub lookup_time: fn() -> Duration,
    /// Returns the next random number of the run.
    pub random: fn() -> u64,
}

thread_local! {
    pub(crate) static SIMULATED_KERNEL: Cell<Option<SimulatedKernel>> = const { Cell::new(None) };
}

/// The simulator that runs on this thread.
pub(crate) fn simulated_kernel() -> Option<SimulatedKernel> {
    if cfg!(feature = "test-support") { SIMULATED_KERNEL.get() } else { None }
}

/// Returns a number that other processes cannot guess. A simulation can repeat it.
pub(crate) fn random() -> u64 {
    simulated_kernel().map_or_else(|| RandomState::new().hash_one(()), |kernel| (kernel.random)())
}

/// What carries the bytes of a socket, if the kernel does not.
#[derive(Clone, Debug, Default)]
pub(crate) struct StandIn(Option<Arc<dyn SimulatedSocket>>);

impl StandIn {
    #[inline]
    pub(crate) fn get(&self) -> Option<&dyn SimulatedSocket> {
        if cfg!(feature = "test-support") { self.0.as_deref() } else { None }
    }
}

impl Socket {
    /// Its descriptor is that of an unconnected socket, which takes all options, and which epoll always reports as ready.
    pub(crate) fn simulated(socket: Arc<dyn SimulatedSocket>) -> io::Result<Self> {
        let unconnected = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        Ok(Self { socket: unconnected.into(), stand_in: StandIn(Some(socket)) })
    }

    /// Waits until a simulated socket is readable or writable.
    pub(super) async fn ready(
        &self,
        poll: fn(&dyn SimulatedSocket, &Context<'_>) -> Poll<()>,
    ) -> io::Result<()> {
        let simulated = self.stand_in.get().ok_or(io::ErrorKind::Unsupported)?;
        poll_fn(|cx| poll(simulated, cx).map(Ok)).await
    }
}
