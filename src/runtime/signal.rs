//! Wakes a task of a core from any thread.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};

use super::core::Core;
use super::message::{CoreMessage, CoreShared};
use crate::sync::{Mutex, MutexGuard};

/// A flag that any thread raises and one task of a core waits for.
///
/// monoio's wakers must stay on their core, so another thread sends the core a message instead, and
/// only if the task waits.
#[derive(Clone, Default)]
pub struct Signal(Arc<Place<()>>);

impl Signal {
    /// A signal that is not raised.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Raises the flag, and wakes the task if it waits for it.
    pub fn raise(&self) {
        self.0.put(());
    }

    /// A waker that raises the flag. It can be used on any thread.
    pub(crate) fn waker(&self) -> Waker {
        Arc::clone(&self.0).into()
    }

    /// Waits until the flag is raised, and lowers it. Only one task may wait at a time.
    ///
    /// # Panics
    /// If it is not awaited on a core.
    pub async fn raised(&self) {
        self.0.take().await;
    }
}

/// Passes values from any thread to one task of a core. A value that was not taken is replaced by the next one.
pub(super) struct Place<T>(Mutex<State<T>>);

pub(super) struct State<T> {
    pub(super) value: Option<T>,
    /// The core of the task that waits.
    waiting: Option<Arc<CoreShared>>,
}

impl<T> Default for Place<T> {
    fn default() -> Self {
        Self(Mutex::new(State { value: None, waiting: None }))
    }
}

impl<T> Place<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock()
    }

    pub(super) fn put(&self, value: T) {
        let mut state = self.lock();
        let (_replaced, waiting) = (state.value.replace(value), state.waiting.take());
        drop(state);
        let Some(core) = waiting else { return };
        match Core::current().filter(|current| Arc::ptr_eq(&current.shared, &core)) {
            Some(current) => current.wake_waiter(self.key()),
            None => core.post(CoreMessage::Wake(self.key())),
        }
    }

    pub(super) async fn take(&self) -> T {
        let core = Core::current().expect("a signal can only be awaited on a core");
        let waiting = Waiting { core: &core, key: self.key() };
        poll_fn(|cx| {
            // Dropped after the lock, because that may drop a task.
            let _replaced = core.waiters.borrow_mut().insert(waiting.key, cx.waker().clone());
            let mut state = self.lock();
            state.waiting = Some(Arc::clone(&core.shared));
            state.value.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// A later `Place` may have the same key, and its task then gets one spurious wake-up.
    fn key(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// Removes the waker when the wait has ended or is dropped.
struct Waiting<'a> {
    core: &'a Core,
    key: usize,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let _removed = self.core.waiters.borrow_mut().remove(&self.key);
    }
}

impl Wake for Place<()> {
    fn wake(self: Arc<Self>) {
        self.put(());
    }
}

impl std::fmt::Debug for Signal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signal").field("raised", &self.0.lock().value.is_some()).finish()
    }
}
