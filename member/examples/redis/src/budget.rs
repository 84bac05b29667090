//! The memory that the replies of all connections share, from the answer of a shard until the socket has taken them.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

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
        let has_room = USED_BYTES.fetch_update(Relaxed, Relaxed, add).is_ok();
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
