//! Atomics and locks: from the standard library, or from loom in the models of `src/models.rs`.

use std::sync::{PoisonError, RwLockReadGuard, RwLockWriteGuard, TryLockError};

#[cfg(all(test, loom))]
use loom::sync;
#[cfg(not(all(test, loom)))]
use std::sync;

#[cfg(not(all(test, loom)))]
pub(crate) use std::sync::atomic;
pub(crate) use sync::{Arc, Condvar, MutexGuard};

/// A mutex without poisoning: the application may panic while a thread holds the lock, but only between two
/// steps of the work, so the value is consistent.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(value) => Some(value),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

/// A reader-writer lock without poisoning, like [`Mutex`].
#[derive(Debug, Default)]
pub(crate) struct RwLock<T>(std::sync::RwLock<T>);

impl<T> RwLock<T> {
    #[cfg(feature = "rustls")]
    pub(crate) fn new(value: T) -> Self {
        Self(std::sync::RwLock::new(value))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(all(test, loom))]
pub(crate) mod atomic {
    //! loom's atomics, which a model can weaken for one call to check that it detects the bug.

    use std::cell::Cell;
    pub(crate) use std::sync::atomic::Ordering;

    /// How operations are weakened.
    #[derive(Clone, Copy, Debug, Eq, PartialEq)]
    pub(crate) enum Weakness {
        /// Fences do nothing.
        NoFence,
        /// Read-modify-write operations are not atomic: a load, then a store.
        Torn,
    }

    loom::thread_local! {
        static WEAKNESS: Cell<Option<Weakness>> = Cell::new(None);
    }

    /// Runs `f`, with this thread's operations weakened. Other threads are not affected.
    pub(crate) fn weakened<T>(weakness: Weakness, f: impl FnOnce() -> T) -> T {
        WEAKNESS.with(|current| current.set(Some(weakness)));
        let result = f();
        WEAKNESS.with(|current| current.set(None));
        result
    }

    fn is(weakness: Weakness) -> bool {
        WEAKNESS.with(Cell::get) == Some(weakness)
    }

    pub(crate) fn fence(order: Ordering) {
        if !is(Weakness::NoFence) {
            loom::sync::atomic::fence(order);
        }
    }

    impl AtomicBool {
        /// Implemented as a swap. loom does not know that no store can come between a read-modify-write
        /// and the value that it read, and would order a later plain store before it.
        pub(crate) fn store(&self, value: bool, order: Ordering) {
            self.0.swap(value, order);
        }
    }

    macro_rules! atomic {
        ($name:ident, $value:ty, [$($update:ident: $torn:expr),*]) => {
            #[derive(Debug, Default)]
            pub(crate) struct $name(loom::sync::atomic::$name);

            impl $name {
                pub(crate) fn new(value: $value) -> Self {
                    Self(loom::sync::atomic::$name::new(value))
                }

                pub(crate) fn load(&self, order: Ordering) -> $value {
                    self.0.load(order)
                }

                $(pub(crate) fn $update(&self, operand: $value, order: Ordering) -> $value {
                    if !is(Weakness::Torn) {
                        return self.0.$update(operand, order);
                    }
                    let before = self.0.load(Ordering::Acquire);
                    let torn: fn($value, $value) -> $value = $torn;
                    self.0.store(torn(before, operand), Ordering::Release);
                    before
                })*
            }
        };
    }

    atomic!(AtomicBool, bool, [swap: |_, new| new]);
    atomic!(AtomicU64, u64, [fetch_add: u64::wrapping_add]);
    atomic!(AtomicUsize, usize, [fetch_add: usize::wrapping_add, fetch_sub: usize::wrapping_sub]);

    impl AtomicUsize {
        pub(crate) fn try_update(
            &self,
            set: Ordering,
            fetch: Ordering,
            update: impl Fn(usize) -> Option<usize>,
        ) -> Result<usize, usize> {
            if !is(Weakness::Torn) {
                return self.0.try_update(set, fetch, update);
            }
            let before = self.0.load(Ordering::Acquire);
            let after = update(before).ok_or(before)?;
            self.0.store(after, Ordering::Release);
            Ok(before)
        }
    }
}
