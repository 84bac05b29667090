//! Polling: while a core does not sleep, its sockets are polled in rounds. The ring would report their data some
//! microseconds later.
//!
//! Each rule has this gain over a build without it, in a load of `perf/run.sh` on two CPUs:
//!
//! - Polling a socket directly gives 1.4 times the rate in `rtt`, compared with polling only the ring.
//! - Leaving more than four busy sockets to the ring adds 17 % to the rate in `rtt --followers 16`.
//! - Leaving silent sockets to the ring adds 21 % to the rate in `rtt --followers 4 --spin 10ms`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::task::{Poll, Waker};

/// Maximum number of sockets polled in one round, with one system call each. Other sockets wait in io_uring.
const POLLERS_MAX: usize = 8;

/// Tasks that run once per round, such as readers that poll their socket.
#[derive(Default)]
pub(crate) struct Pollers {
    waiting: RefCell<VecDeque<Waker>>,
    rounds: Cell<u64>,
}

impl Pollers {
    pub(crate) fn are_full(&self) -> bool {
        self.waiting.borrow().len() >= POLLERS_MAX
    }

    /// Waits for the next round, even if the task is woken before.
    pub(crate) fn next_round(&self) -> impl Future<Output = ()> + '_ {
        let round = self.rounds.get();
        let mut is_waiting = false;
        poll_fn(move |cx| {
            if self.rounds.get() != round {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_waiting, true) {
                self.waiting.borrow_mut().push_back(cx.waker().clone());
            }
            Poll::Pending
        })
    }

    /// Starts a round: wakes all tasks that wait for one.
    #[inline]
    pub(crate) fn wake(&self) {
        if !self.waiting.borrow().is_empty() {
            self.wake_waiting();
        }
    }

    fn wake_waiting(&self) {
        let mut waiting = self.waiting.borrow_mut();
        self.rounds.set(self.rounds.get() + 1);
        while let Some(poller) = waiting.pop_front() {
            poller.wake();
        }
    }
}
