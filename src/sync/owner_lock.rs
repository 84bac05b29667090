//! A lock with one preferred owner; other threads use the value while the owner does not.
//!
//! An owner that finds the value locked sets "wanted" and tries once more. A thread that has unlocked it then reads
//! "wanted", and notifies the owner (`src/sync/wake.rs` explains why that is never missed). While the owner waits,
//! no other thread can lock the value, so none can starve it.

use std::ops::{Deref, DerefMut};

use crate::primitives::atomic::{AtomicBool, Ordering, fence};
use crate::primitives::{Mutex, MutexGuard};

/// A value of one owner that other threads use now and then. Only [`OwnerLock::claim`] blocks.
#[derive(Debug)]
pub(crate) struct OwnerLock<T> {
    value: Mutex<T>,
    wanted: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct OwnerLockGuard<'a, T> {
    wanted: &'a AtomicBool,
    value: MutexGuard<'a, T>,
}

impl<T> OwnerLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), wanted: AtomicBool::new(false) }
    }

    /// For other threads: `None` if the value is locked or the owner waits for it.
    #[inline]
    pub(crate) fn try_lock(&self) -> Option<OwnerLockGuard<'_, T>> {
        if self.wanted.load(Ordering::Relaxed) { None } else { self.take() }
    }

    /// For the owner: `None` if another thread has the value, which then learns that it must notify the owner.
    pub(crate) fn lock_or_ask(&self) -> Option<OwnerLockGuard<'_, T>> {
        let guard = self.take().or_else(|| {
            self.wanted.store(true, Ordering::Relaxed);
            fence(Ordering::SeqCst);
            self.take()
        })?;
        self.wanted.store(false, Ordering::Relaxed);
        Some(guard)
    }

    /// Blocks until the value is free, for rare operations. If the owner waits, it must be notified afterwards,
    /// because this is not the owner's own work.
    pub(crate) fn claim(&self) -> OwnerLockGuard<'_, T> {
        OwnerLockGuard { wanted: &self.wanted, value: self.value.lock() }
    }

    #[cfg(all(test, feature = "io"))]
    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    #[inline]
    fn take(&self) -> Option<OwnerLockGuard<'_, T>> {
        self.value.try_lock().map(|value| OwnerLockGuard { wanted: &self.wanted, value })
    }
}

impl<T> OwnerLockGuard<'_, T> {
    /// Unlocks the value; true if the owner waits for it and must be notified.
    #[inline]
    pub(crate) fn leave(self) -> bool {
        let Self { wanted, value } = self;
        drop(value);
        fence(Ordering::SeqCst);
        wanted.load(Ordering::Relaxed)
    }
}

impl<T> Deref for OwnerLockGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for OwnerLockGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn an_owner_that_found_the_lock_taken_is_notified_and_goes_first() {
        let lock = OwnerLock::new(0);
        let mut other = lock.try_lock().expect("it is unlocked");
        *other += 1;
        assert!(lock.lock_or_ask().is_none());
        assert!(lock.try_lock().is_none(), "the value is locked");
        assert!(other.leave(), "the owner waits");
        assert!(lock.try_lock().is_none(), "the owner goes first");
        let mut owner = lock.lock_or_ask().expect("the other thread has unlocked it");
        *owner += 1;
        assert!(!owner.leave());
        let other = lock.try_lock().expect("the owner is done");
        assert_eq!(*other, 2);
        assert!(!other.leave(), "the owner does not wait");
    }

    #[test]
    fn claim_leaves_the_owner_waiting() {
        let lock = OwnerLock::new(0);
        let other = lock.try_lock().expect("it is unlocked");
        assert!(lock.lock_or_ask().is_none());
        assert!(other.leave(), "the owner waits");
        assert!(lock.claim().leave(), "the owner still waits");
        assert!(lock.try_lock().is_none(), "the owner goes first");
        assert!(lock.lock_or_ask().is_some_and(|owner| !owner.leave()));
    }

    #[test]
    fn a_panic_does_not_poison_the_value() {
        let lock = OwnerLock::new(7);
        std::thread::scope(|scope| {
            let other = scope.spawn(|| {
                let _guard = lock.try_lock();
                panic!("while locked");
            });
            assert!(other.join().is_err());
        });
        assert_eq!(lock.lock_or_ask().as_deref(), Some(&7));
    }
}
