//! The interface to the kernel, through io_uring or epoll. Nothing above this module knows which.

mod rent;
mod ring;
mod socket;
pub(crate) mod stand_in;
mod stream;
mod sys;

use monoio::{FusionRuntime, IoUringDriver, LegacyDriver, RuntimeBuilder};

pub(crate) use ring::{ENTRIES_MAX, ENTRIES_MIN, check, is_out_of_memory, until_released};
pub(crate) use socket::{SLICES_MAX, Socket, SocketView};
pub(crate) use stream::{Descriptor, Stream};
pub(crate) use sys::{block_sigpipe, count_preemptions};

use crate::error::StartError;

/// How cores wait for sockets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Driver {
    /// io_uring where this process may use it, otherwise epoll. Containers often forbid io_uring.
    #[default]
    Auto,
    /// io_uring, or an error that says why it is not available.
    IoUring,
    /// epoll, which works everywhere.
    Epoll,
}

const EVENTS_MAX: u32 = 1024;

/// Creates the runtime of the current thread. `entries` is the size of a ring.
pub(crate) fn build(
    driver: Driver,
    entries: u32,
) -> Result<FusionRuntime<IoUringDriver, LegacyDriver>, StartError> {
    if driver == Driver::Epoll {
        let epoll = RuntimeBuilder::<LegacyDriver>::new().with_entries(EVENTS_MAX).build();
        return epoll.map(Into::into).map_err(StartError::System);
    }
    ring::build(entries).map(Into::into)
}

pub(crate) type BoxedTask = std::pin::Pin<Box<dyn Future<Output = ()>>>;

pub(crate) type Task = monoio::task::JoinHandle<()>;

/// Starts a task on the current core, without a guard: it must not panic.
#[expect(clippy::disallowed_methods, reason = "the one place that starts tasks")]
pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) -> Task {
    monoio::spawn(task)
}
