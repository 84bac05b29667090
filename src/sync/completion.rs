//! A result that is set once, and for which any number of threads and tasks wait.

use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use smallvec::SmallVec;

use crate::primitives::{Condvar, Mutex};

#[derive(Debug)]
pub(crate) struct Completion<T> {
    state: Mutex<State<T>>,
    completed: Condvar,
}

#[derive(Debug)]
struct State<T> {
    result: Option<T>,
    /// One for each waiter that is polled, with its number.
    wakers: SmallVec<(u64, Waker), 1>,
    last_number: u64,
    /// Whether a thread has blocked. Notifying is a system call, even without a waiter.
    has_blocked: bool,
}

impl<T> Default for Completion<T> {
    fn default() -> Self {
        let state = State { result: None, wakers: SmallVec::new(), last_number: 0, has_blocked: false };
        Self { state: Mutex::new(state), completed: Condvar::new() }
    }
}

impl<T> Completion<T> {
    /// Sets the result, unless there is one, and wakes all waiters.
    pub(crate) fn complete(&self, result: T) {
        let mut state = self.state.lock();
        if state.result.is_some() {
            return;
        }
        state.result = Some(result);
        let (wakers, has_blocked) = (std::mem::take(&mut state.wakers), state.has_blocked);
        drop(state);
        if has_blocked {
            self.completed.notify_all();
        }
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl<T> State<T> {
    /// The caller drops the waker after it has released the lock, because that may drop a task with another waiter.
    fn remove_waker(&mut self, number: u64) -> Option<(u64, Waker)> {
        let index = self.wakers.iter().position(|(other, _)| *other == number)?;
        Some(self.wakers.swap_remove(index))
    }
}

/// Waits for a [`Completion`], by blocking a thread or as part of a future. Clones wait independently.
#[derive(Debug)]
pub(crate) struct Waiter<T> {
    completion: Arc<Completion<T>>,
    number: Option<u64>,
}

impl<T> Waiter<T> {
    pub(crate) const fn new(completion: Arc<Completion<T>>) -> Self {
        Self { completion, number: None }
    }
}

impl<T: Clone> Waiter<T> {
    pub(crate) fn completed(result: T) -> Self {
        let completion = Completion::default();
        completion.complete(result);
        Self::new(Arc::new(completion))
    }

    /// Blocks until there is a result or the deadline has passed.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> Option<T> {
        let completed = &self.completion.completed;
        let mut state = self.completion.state.lock();
        state.has_blocked = true;
        while state.result.is_none() {
            state = match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                Some(left) if left.is_zero() => return None,
                Some(left) => completed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
                None => completed.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
        state.result.clone()
    }

    /// Returns the result, or has the task woken when there is one.
    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Poll<T> {
        let mut state = self.completion.state.lock();
        if let Some(result) = &state.result {
            return Poll::Ready(result.clone());
        }
        let replaced = self.number.and_then(|number| state.remove_waker(number));
        let number = *self.number.get_or_insert_with(|| {
            state.last_number += 1;
            state.last_number
        });
        state.wakers.push((number, cx.waker().clone()));
        drop(state);
        drop(replaced);
        Poll::Pending
    }
}

impl<T> Clone for Waiter<T> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.completion))
    }
}

impl<T> Drop for Waiter<T> {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let removed = self.completion.state.lock().remove_waker(number);
        drop(removed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn all_waiters_get_the_first_result() {
        let completion: Arc<Completion<u8>> = Arc::default();
        let wakes: Arc<Wakes> = Arc::default();
        let waker = Waker::from(Arc::clone(&wakes));
        let cx = Context::from_waker(&waker);
        let mut tasks = [(); 3].map(|()| Waiter::new(Arc::clone(&completion)));
        for task in &mut tasks {
            assert_eq!((task.poll(&cx), task.poll(&cx)), (Poll::Pending, Poll::Pending));
        }
        assert_eq!(tasks[0].wait(Some(Instant::now())), None);
        let thread = std::thread::spawn({
            let waiter = tasks[0].clone();
            move || waiter.wait(None)
        });
        completion.complete(7);
        completion.complete(8);
        assert_eq!(thread.join().expect("no panic"), Some(7));
        assert_eq!(wakes.0.load(Ordering::Relaxed), 3, "each task is woken once");
        assert!(tasks.iter_mut().all(|task| task.poll(&cx) == Poll::Ready(7)));
        assert_eq!(tasks[1].wait(Some(Instant::now() + Duration::from_secs(9))), Some(7));
    }

    #[test]
    fn a_dropped_waiter_leaves_no_waker() {
        let completion: Arc<Completion<u8>> = Arc::default();
        let cx = Context::from_waker(Waker::noop());
        let mut kept = Waiter::new(Arc::clone(&completion));
        assert_eq!(kept.poll(&cx), Poll::Pending);
        for _ in 0..100 {
            assert_eq!(kept.clone().poll(&cx), Poll::Pending);
        }
        assert_eq!(completion.state.lock().wakers.len(), 1);
        drop(kept);
        assert!(completion.state.lock().wakers.is_empty());
    }
}
