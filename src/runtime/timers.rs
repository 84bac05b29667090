//! The timers of one core.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use super::clock;

/// Timers, checked once per turn. The next deadline ends the core's sleep.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    sleepers: RefCell<BTreeMap<(Instant, u64), Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    /// Completes at `deadline`, or at the first turn after it.
    pub(crate) fn sleep_until(self: &Rc<Self>, deadline: Instant) -> Sleep {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        Sleep { timers: Rc::clone(self), key: (deadline, id) }
    }

    pub(crate) fn fire(&self, now: Instant) {
        if self.next().is_some_and(|next| next <= now) {
            let later = self.sleepers.borrow_mut().split_off(&(now, u64::MAX));
            self.sleepers.replace(later).into_values().for_each(Waker::wake);
        }
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.sleepers.borrow().first_key_value().map(|(key, _)| key.0)
    }
}

/// Waits for a deadline. It is not an io_uring operation, so it may be dropped at any time.
#[derive(Debug)]
pub(crate) struct Sleep {
    timers: Rc<Timers>,
    key: (Instant, u64),
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Check the clock, because the task may have been woken for another reason.
        if clock::now() >= self.key.0 {
            return Poll::Ready(());
        }
        self.timers.sleepers.borrow_mut().insert(self.key, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.timers.sleepers.borrow_mut().remove(&self.key);
    }
}
