//! Lets the tasks of a peer or transport stop waiting early.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Poll, Waker};

#[derive(Debug, Default)]
pub(crate) struct CancelScope {
    waiting: RefCell<BTreeMap<u64, Waker>>,
    last_id: Cell<u64>,
}

/// Removes a wait from its scope.
struct WaitGuard<'a> {
    scope: &'a CancelScope,
    id: u64,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let _removed = self.scope.waiting.borrow_mut().remove(&self.id);
    }
}

impl CancelScope {
    /// Awaits `future`, but returns `None` as soon as `over` is true; [`CancelScope::recheck`] evaluates it
    /// again. Only for sleeps and signals: an io_uring operation must not be dropped (rule N1).
    pub(crate) async fn unless<T>(
        &self,
        over: impl Fn() -> bool,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let mut future = pin!(future);
        self.last_id.set(self.last_id.get() + 1);
        let wait = WaitGuard { scope: self, id: self.last_id.get() };
        poll_fn(|cx| {
            if over() {
                return Poll::Ready(None);
            }
            let _replaced = self.waiting.borrow_mut().insert(wait.id, cx.waker().clone());
            future.as_mut().poll(cx).map(Some)
        })
        .await
    }

    /// Wakes every waiting task, so that it checks again whether it should stop.
    pub(crate) fn recheck(&self) {
        self.waiting.take().into_values().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::Context;

    use super::*;

    #[test]
    fn a_finished_wait_does_not_remove_the_wakers_of_others() {
        let scope = CancelScope::default();
        let mut cx = Context::from_waker(Waker::noop());
        let over = Cell::new(false);
        let mut long = pin!(scope.unless(|| over.get(), pending::<()>()));
        assert!(long.as_mut().poll(&mut cx).is_pending());
        {
            let mut short = pin!(scope.unless(|| false, ready(7)));
            assert_eq!(short.as_mut().poll(&mut cx), Poll::Ready(Some(7)));
        }
        assert_eq!(scope.waiting.borrow().len(), 1);
        over.set(true);
        scope.recheck();
        assert_eq!(long.as_mut().poll(&mut cx), Poll::Ready(None));
    }
}
