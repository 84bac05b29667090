//! Graceful shutdown: counts running tasks and notifies when the last task has finished.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::sync::cooperation::cooperate;
use crate::sync::{Completion, Mutex, Waiter};

/// Completes when a transport, a peer or the cores have stopped. Block in [`StopHandle::wait`], or await it
/// on any runtime. Clones refer to the same stop.
#[derive(Clone, Debug)]
pub struct StopHandle(Waiter<bool>);

/// Held by the parts that are stopping: the [`StopHandle`] completes when the last clone is dropped, which
/// includes a stopped core dropping a message.
pub(crate) type StopGuard = Arc<LastGuard>;

pub(crate) struct LastGuard {
    /// It is completed with the result of [`StopHandle::is_delivered`].
    stopped: Arc<Completion<bool>>,
    /// The result is true if all of these are at the end.
    conditions: Mutex<Vec<Box<dyn FnOnce() -> bool + Send>>>,
}

impl LastGuard {
    pub(crate) fn require(&self, is_delivered: impl FnOnce() -> bool + Send + 'static) {
        self.conditions.lock().push(Box::new(is_delivered));
    }
}

impl Drop for LastGuard {
    fn drop(&mut self) {
        let conditions = std::mem::take(&mut *self.conditions.lock());
        let is_delivered = conditions.into_iter().all(|is_delivered| is_delivered());
        self.stopped.complete(is_delivered);
    }
}

impl StopHandle {
    pub(crate) fn new() -> (Self, StopGuard) {
        let stopped = Arc::<Completion<bool>>::default();
        (
            Self(Waiter::new(Arc::clone(&stopped))),
            Arc::new(LastGuard { stopped, conditions: Mutex::default() }),
        )
    }

    /// True if everything has stopped.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.wait(Duration::ZERO)
    }

    /// True if everything has stopped, and each peer has confirmed that it has read all messages that were accepted for it. Only
    /// links confirm that, and only with `Config::stream_round_trips` at both ends. A peer that is stopping too confirms nothing, and
    /// one that stops later discards what its application has not taken.
    ///
    /// A connection that has closed earlier does not count if the application could know that before its call: an engine must have
    /// taken the `Input::Loss`.
    #[must_use]
    pub fn is_delivered(&self) -> bool {
        self.0.wait(Some(Instant::now())) == Some(true)
    }

    /// Waits for at most `timeout` until everything has stopped, and returns true if it has. Never call this
    /// on a core, because the stop may need that core.
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> bool {
        self.0.wait(Instant::now().checked_add(timeout)).is_some()
    }
}

impl Future for StopHandle {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        cooperate(cx, |cx| self.0.poll(cx)).map(drop)
    }
}

/// A stop or a removal that [`Peers`](crate::Peers) has begun. It takes at most 5 s, and goes on if this is dropped.
///
/// Await it on any runtime, or call [`Closing::wait`]. The result is true if [all was delivered](StopHandle::is_delivered).
#[derive(Clone, Debug)]
pub struct Closing(Waiter<bool>);

impl Closing {
    pub(crate) fn new(handle: StopHandle) -> Self {
        Self(handle.0)
    }

    /// Blocks until the links have closed. Returns true if all was delivered.
    pub fn wait(self) -> bool {
        self.0.wait(None) == Some(true)
    }
}

impl Future for Closing {
    type Output = bool;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<bool> {
        cooperate(cx, |cx| self.0.poll(cx))
    }
}

/// Counts tasks. After [`TaskCount::close`], the stop handles complete when the last task finishes.
#[derive(Default)]
pub(crate) struct TaskCount {
    alive: Cell<usize>,
    closed: Cell<bool>,
    at_last: RefCell<Vec<Box<dyn FnOnce()>>>,
}

/// Counts one task until it is dropped.
pub(crate) struct TaskGuard(Rc<TaskCount>);

impl TaskCount {
    pub(crate) fn enter(self: &Rc<Self>) -> TaskGuard {
        self.alive.set(self.alive.get() + 1);
        TaskGuard(Rc::clone(self))
    }

    /// Runs `f` when the last task has finished. Several functions run in the order of the calls.
    pub(crate) fn at_last(&self, f: impl FnOnce() + 'static) {
        self.at_last.borrow_mut().push(Box::new(f));
    }

    /// No more tasks will start. `guard` is dropped when the last task has finished.
    pub(crate) fn close(&self, guard: StopGuard) {
        self.closed.set(true);
        self.at_last(move || drop(guard));
        self.check();
    }

    fn check(&self) {
        if self.closed.get() && self.alive.get() == 0 {
            self.at_last.take().into_iter().for_each(|f| f());
        }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.alive.set(self.0.alive.get() - 1);
        self.0.check();
    }
}
