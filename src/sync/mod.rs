//! Communication between threads, and CPU affinity. `src/models.rs` checks it with loom.
//!
//! The thread that pushes the first message into a queue puts a notification into the core's mailbox, and rings its
//! doorbell. The core takes all notifications at once, and then all messages of each queue.
#![cfg_attr(
    all(test, loom),
    allow(dead_code, unreachable_pub, unused_imports, reason = "models do not use everything")
)]

mod completion;
#[cfg(feature = "io")]
pub(crate) mod cooperation;
mod load;
mod mailbox;
mod owner_lock;
#[cfg(not(all(test, loom)))]
mod pin;
#[cfg(feature = "io")]
mod presence;
pub(crate) mod queue_budget;
mod rank;
pub(crate) mod send_queue;
#[cfg(not(all(test, loom)))]
mod spin_policy;
mod wake;
mod wake_fd;

#[cfg(feature = "io")]
pub(crate) use crate::primitives::{Mutex, MutexGuard, RwLock};
pub(crate) use completion::{Completion, Waiter};
pub(crate) use load::Load;
pub(crate) use mailbox::Mailbox;
pub(crate) use owner_lock::{OwnerLock, OwnerLockGuard};
#[cfg(not(all(test, loom)))]
pub(crate) use pin::available_cpus_from_here;
#[cfg(not(all(test, loom)))]
pub use pin::{PinError, available_cpus, pin_current_thread, unpin_current_thread};
#[cfg(feature = "io")]
pub(crate) use presence::Presence;
pub use queue_budget::{QueueBudget, Weighed};
pub use rank::Rank;
pub use send_queue::{ExceededLimit, Pushed, QueueLimits, SendQueue};
#[cfg(not(all(test, loom)))]
pub use spin_policy::Spin;
#[cfg(not(all(test, loom)))]
pub(crate) use spin_policy::{CpuUsers, SpinPolicy};
pub(crate) use wake::{Doorbell, WakeTimer};
#[cfg(all(test, loom))]
pub(crate) use wake_fd::WakeFd;
