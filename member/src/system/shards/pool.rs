//! Threads for the application's code, which may hang. The pool grows while tasks wait and none begins.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::Failure;
use crate::error::{catching, lock};
use crate::system::host::spawn;

/// A thread beyond the usual number exits after this time without a task.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The pool doubles after this many ticks in which tasks wait and none begins.
const PATIENCE_TICKS: usize = 1;

pub(super) type Task = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy)]
pub(super) struct PoolSize {
    pub(super) usual: usize,
    pub(super) most: usize,
}

pub(super) struct Pool {
    name: &'static str,
    size: PoolSize,
    state: Mutex<PoolState>,
    arrived: Condvar,
    exited: Condvar,
}

#[derive(Default)]
struct PoolState {
    queue: VecDeque<Task>,
    threads: usize,
    /// The number of threads that wait for a task.
    idle: usize,
    /// True from the wake-up of an idle thread until a thread has woken.
    is_waking: bool,
    /// The ticks since a task last began, or since the queue was last empty.
    stuck_ticks: usize,
    is_closed: bool,
    /// The system has refused the last thread.
    is_refused: bool,
    /// The first of consecutive refusals, until a tick returns it.
    refusal: Option<Failure>,
}

impl PoolState {
    /// True if the caller must wake an idle thread. That thread wakes the next one, so one wake-up at a time is enough.
    fn begin_wake_up(&mut self) -> bool {
        !self.queue.is_empty() && self.idle > 0 && !mem::replace(&mut self.is_waking, true)
    }
}

impl Pool {
    pub(super) fn new(name: &'static str, size: PoolSize) -> Arc<Self> {
        Arc::new(Self {
            name,
            size,
            state: Mutex::default(),
            arrived: Condvar::new(),
            exited: Condvar::new(),
        })
    }

    /// Starts the first thread, which stays. Without it no task would ever run at a limit of threads.
    pub(super) fn start(self: &Arc<Self>) -> Result<(), Failure> {
        let mut state = lock(&self.state);
        let more = usize::from(state.threads == 0);
        self.grow(&mut state, more);
        state.refusal.take().map_or(Ok(()), Err)
    }

    pub(super) fn run(self: &Arc<Self>, tasks: impl IntoIterator<Item = Task>) {
        let mut state = lock(&self.state);
        state.queue.extend(tasks);
        if state.threads < self.size.usual {
            let more = (self.size.usual - state.threads).min(state.queue.len().saturating_sub(state.idle));
            self.grow(&mut state, more);
        }
        let wakes = state.begin_wake_up();
        drop(state);
        if wakes {
            self.arrived.notify_one();
        }
    }

    /// Returns why the pool has stopped growing, once.
    pub(super) fn tick(self: &Arc<Self>) -> Option<Failure> {
        let mut state = lock(&self.state);
        state.stuck_ticks = if state.queue.is_empty() { 0 } else { state.stuck_ticks + 1 };
        if state.stuck_ticks > PATIENCE_TICKS {
            let more = state.threads.max(1).min(state.queue.len()).min(self.size.most - state.threads);
            self.grow(&mut state, more);
        }
        state.refusal.take()
    }

    /// True if no task waits, and no thread is left.
    pub(super) fn is_idle(&self) -> bool {
        let state = lock(&self.state);
        state.threads == 0 && state.queue.is_empty()
    }

    /// Returns when all tasks have run, and the threads have exited.
    pub(super) fn finish_all(self: &Arc<Self>, tick: Duration) {
        while !self.finish(tick) {
            self.tick();
        }
    }

    /// Lets the threads exit when no task is left. Returns true if they have, within this time.
    fn finish(&self, timeout: Duration) -> bool {
        let mut state = lock(&self.state);
        state.is_closed = true;
        self.arrived.notify_all();
        drop(self.exited.wait_timeout_while(state, timeout, |state| state.threads > 0));
        self.is_idle()
    }

    /// If the system has no more threads, a later tick tries again.
    fn grow(self: &Arc<Self>, state: &mut PoolState, more: usize) {
        for _ in 0..more {
            let pool = Arc::clone(self);
            let spawned = spawn(self.name, move || pool.work());
            let was_refused = mem::replace(&mut state.is_refused, spawned.is_err());
            match spawned {
                Ok(_) => state.threads += 1,
                Err(_) if was_refused => {}
                Err(refusal) => state.refusal = Some(refusal),
            }
        }
        assert!(state.threads <= self.size.most, "the pool has {} threads", state.threads);
    }

    fn work(&self) {
        while let Some(task) = self.next_task() {
            // Tasks report their own failures. What is left is a panic in the `Drop` of a state.
            let _ = catching(|| {
                task();
                Ok(())
            });
        }
    }

    /// Returns `None` if the calling thread must exit. The pool then no longer counts that thread.
    fn next_task(&self) -> Option<Task> {
        let mut state = lock(&self.state);
        let mut has_timed_out = false;
        loop {
            if let Some(task) = state.queue.pop_front() {
                state.stuck_ticks = 0;
                // This task may take long, so another thread takes the next one.
                let wakes = state.begin_wake_up();
                drop(state);
                if wakes {
                    self.arrived.notify_one();
                }
                return Some(task);
            }
            if state.is_closed || mem::take(&mut has_timed_out) && state.threads > self.size.usual {
                state.threads -= 1;
                self.exited.notify_all();
                return None;
            }
            state.idle += 1;
            let waited = self.arrived.wait_timeout(state, IDLE_MAX);
            let (woken, wait) = waited.unwrap_or_else(PoisonError::into_inner);
            state = woken;
            has_timed_out = wait.timed_out();
            state.idle -= 1;
            state.is_waking = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn tasks_that_hang_delay_the_others_only_until_the_pool_has_grown() {
        let pool = Pool::new("test", PoolSize { usual: 1, most: 4 });
        let (gate, (done, finished)) = (Arc::new(Mutex::new(())), channel());
        let closed = lock(&gate);
        let hang = |_| {
            let gate = Arc::clone(&gate);
            Box::new(move || drop(lock(&gate))) as Task
        };
        pool.run((0..3).map(hang).chain([Box::new(move || _ = done.send(())) as Task]));
        while finished.recv_timeout(Duration::from_millis(1)).is_err() {
            pool.tick();
        }
        assert_eq!(lock(&pool.state).threads, 4);
        assert!(!pool.finish(Duration::ZERO));
        drop(closed);
        assert!(pool.finish(Duration::from_secs(600)));
    }
}
