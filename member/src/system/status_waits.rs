//! Callers that wait, without a timeout, for another leader or other members.

use std::mem;
use std::sync::Mutex;

use futures_channel::oneshot;

use crate::error::lock;
use crate::{CALLS_MAX, Error, Pending, Refusal, Status};

type Waiter = oneshot::Sender<Result<Status, Error>>;

/// The waiting callers of `Member::changed`. The status is read under the lock, so no change falls between a comparison and the
/// wait. Callers are woken after the lock is released.
#[derive(Default)]
pub(super) struct StatusWaits(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    /// The status that all `waiters` have seen. A caller that had seen another status was answered at once.
    seen: Option<Status>,
    waiters: Vec<Waiter>,
    /// The number of waiters when the dropped ones were last removed.
    kept: usize,
    is_closed: bool,
}

impl Waiting {
    /// Records the current status, and returns the waiters for which that status is a change.
    fn advance(&mut self, status: &Status) -> Vec<Waiter> {
        let former = self.seen.replace(status.clone());
        if former.is_some_and(|former| !former.differs_from(status)) {
            return Vec::new();
        }
        self.kept = 0;
        mem::take(&mut self.waiters)
    }

    fn remove_dropped(&mut self) {
        self.waiters.retain(|waiter| !waiter.is_canceled());
        self.kept = self.waiters.len();
    }
}

impl StatusWaits {
    pub(super) fn add(&self, seen: &Status, status: impl FnOnce() -> Status) -> Pending<Status> {
        let (waiter, pending) = Pending::new(Refusal::Ended.into());
        let mut waiting = lock(&self.0);
        if waiting.is_closed {
            return pending;
        }
        let status = status();
        let mut answered = waiting.advance(&status);
        if waiting.waiters.len() > 2 * waiting.kept {
            waiting.remove_dropped();
        }
        if status.differs_from(seen) {
            answered.push(waiter);
        } else if waiting.waiters.len() < CALLS_MAX {
            waiting.waiters.push(waiter);
        } else {
            let _ = waiter.send(Err(Refusal::Busy.into()));
        }
        drop(waiting);
        answer(answered, &status);
        pending
    }

    /// Answers the waiters if the status has changed. Call this after each new view.
    pub(super) fn review(&self, status: impl FnOnce() -> Status) {
        let mut waiting = lock(&self.0);
        waiting.remove_dropped();
        if !waiting.waiters.is_empty() {
            assert!(!waiting.is_closed, "a caller waits at a member that has stopped");
            let status = status();
            let answered = waiting.advance(&status);
            drop(waiting);
            answer(answered, &status);
        }
    }

    /// Refuses all later waits, and returns the present waiters. Their calls fail when the returned list is dropped.
    #[must_use]
    pub(super) fn close(&self) -> Vec<Waiter> {
        let mut waiting = lock(&self.0);
        waiting.is_closed = true;
        mem::take(&mut waiting.waiters)
    }
}

fn answer(waiters: Vec<Waiter>, status: &Status) {
    for waiter in waiters {
        let _ = waiter.send(Ok(status.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::group::status::view::View;

    fn status(term: u64) -> Status {
        Status::new("http://a:1", View { term, ..View::default() })
    }

    #[test]
    fn dropped_waits_do_not_pile_up_and_others_have_a_limit() {
        let waits = StatusWaits::default();
        let add = |seen| waits.add(&status(seen), || status(1));
        let first = add(1);
        for _ in 0..100 {
            drop(add(1));
        }
        assert!(lock(&waits.0).waiters.len() <= 3);

        let mut others: Vec<_> = (1..CALLS_MAX).map(|_| add(1)).collect();
        assert_eq!(add(1).wait(), Err(Refusal::Busy.into()));
        assert_eq!(add(0).wait(), Ok(status(1)));
        others.pop();
        waits.review(|| Status { applied: 9, can_lose_voter: true, ..status(1) });
        others.push(add(1).wait_timeout(Duration::ZERO).expect_err("it waits"));
        waits.review(|| status(2));
        assert!(others.into_iter().chain([first]).all(|wait| wait.wait() == Ok(status(2))));
    }

    #[test]
    fn a_change_that_a_caller_finds_first_also_ends_the_earlier_waits() {
        let waits = StatusWaits::default();
        let [earlier, later] = [1, 2].map(|term| waits.add(&status(term), || status(term)));
        assert_eq!(earlier.wait(), Ok(status(2)));
        drop(waits.close());
        assert_eq!(later.wait(), Err(Refusal::Ended.into()));
        assert_eq!(waits.add(&status(1), || status(2)).wait(), Err(Refusal::Ended.into()));
    }
}
