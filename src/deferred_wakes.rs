//! Wakes a raft thread once for a read, when all its messages are delivered.
//!
//! A thread that was woken for the first message would handle it alone, and wait again before the next one is delivered.

use std::cell::{Cell, RefCell};
use std::task::Waker;

thread_local! {
    /// This thread delivers a read.
    static IS_DEFERRING: Cell<bool> = const { Cell::new(false) };
    static HAS_DEFERRED: Cell<bool> = const { Cell::new(false) };
    static DEFERRED: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
}

/// Wakes now, or at the end of the read that this thread delivers.
#[cfg(any(test, feature = "raft-rs-any-codec"))]
pub(crate) fn wake_after_read(waker: Waker) {
    if IS_DEFERRING.get() {
        HAS_DEFERRED.set(true);
        DEFERRED.with_borrow_mut(|deferred| deferred.push(waker));
    } else {
        waker.wake();
    }
}

/// Calls `deliver`, and then does the wakes that it has asked for, even after a panic.
#[cfg(any(test, feature = "io"))]
#[inline]
pub(crate) fn deferring_wakes<T>(deliver: impl FnOnce() -> T) -> T {
    struct WakeAtEnd;

    impl Drop for WakeAtEnd {
        #[inline]
        fn drop(&mut self) {
            IS_DEFERRING.set(false);
            if HAS_DEFERRED.take() {
                DEFERRED.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    IS_DEFERRING.set(true);
    let _wake_at_end = WakeAtEnd;
    deliver()
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn a_wake_waits_for_the_end_of_its_read_and_survives_a_panic() {
        let wakes = Arc::new(Wakes::default());
        let wake = || wake_after_read(Arc::clone(&wakes).into());
        let count = || wakes.0.load(Relaxed);
        deferring_wakes(|| {
            wake();
            assert_eq!(count(), 0);
        });
        assert_eq!(count(), 1);

        let failing = || {
            wake();
            panic!("in the application");
        };
        assert!(catch_unwind(|| deferring_wakes(failing)).is_err());
        assert_eq!(count(), 2);

        wake();
        assert_eq!(count(), 3, "outside of a read nothing waits");
    }
}
