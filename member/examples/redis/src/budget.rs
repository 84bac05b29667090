//! The memory that the replies of all connections share, from the answer of a shard until the socket has taken them.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::messages::Reply;

/// A large value that would pass this is dropped, and its command is refused. From half of it on, a client must read its replies
/// before its next command runs, so a client that does not read leaves the rest to the others.
const BYTES_MAX: usize = 128 << 20;

/// A value of up to this size is never refused.
const SMALL_BYTES_MAX: usize = 1 << 10;

static USED_BYTES: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn is_scarce() -> bool {
    USED_BYTES.load(Relaxed) >= BYTES_MAX / 2
}

/// A part of the budget, which is returned when this is dropped.
#[derive(Default)]
pub(crate) struct Charge(AtomicUsize);

impl Charge {
    /// Charges for bytes that cannot be refused any more.
    pub(crate) fn of(bytes: usize) -> Self {
        USED_BYTES.fetch_add(bytes, Relaxed);
        Self(bytes.into())
    }

    /// Adds a value, unless the budget has no room for it.
    pub(crate) fn try_add(&self, bytes: usize) -> bool {
        let add = |used| Some(used + bytes).filter(|sum| bytes <= SMALL_BYTES_MAX || *sum <= BYTES_MAX);
        let has_room = USED_BYTES.try_update(Relaxed, Relaxed, add).is_ok();
        if has_room {
            self.0.fetch_add(bytes, Relaxed);
        }
        has_room
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        USED_BYTES.fetch_sub(*self.0.get_mut(), Relaxed);
    }
}

/// How many calls of one client run at once. The size of a value is known only from its answer, so the window begins small, and
/// grows while the values are small.
pub(crate) struct Window(usize);

impl Window {
    pub(crate) const CALLS_MAX: usize = 64;

    /// The values of one window have about this size at most.
    const BYTES: usize = 2 << 20;

    pub(crate) const fn new() -> Self {
        Self(2)
    }

    pub(crate) const fn calls(&self) -> usize {
        self.0
    }

    /// Adapts the window to the replies of its last calls.
    pub(crate) fn follow(&mut self, replies: &[Reply]) {
        let largest = replies.iter().map(Reply::value_bytes).max().unwrap_or(0);
        self.0 = (Self::BYTES / largest.max(1)).clamp(1, Self::CALLS_MAX.min(2 * self.0));
    }
}
