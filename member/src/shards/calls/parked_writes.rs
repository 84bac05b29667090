//! Keeps the writes to one shard in order while one of them waits for the root group.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Acquire, Ordering::Release};

use crate::error::lock;

/// A queue of values that leave in order, although some must wait. Any thread may use it.
pub(super) struct ParkedWrites<T> {
    /// False if the queue is empty and no thread is passing a write on. It saves the lock for almost every write.
    is_in_use: AtomicBool,
    queue: Mutex<Queue<T>>,
}

struct Queue<T> {
    slots: VecDeque<Slot<T>>,
    /// The ticket of the first slot.
    first_ticket: u64,
    /// True while a thread passes writes on. It does so without the lock, because that may wake a caller, who may write again.
    is_draining: bool,
}

enum Slot<T> {
    Waiting,
    /// A write that was refused leaves `None`.
    Ready(Option<T>),
}

/// The place of a write that waits.
pub(super) struct Ticket(u64);

impl<T> Default for ParkedWrites<T> {
    fn default() -> Self {
        let queue = Queue { slots: VecDeque::new(), first_ticket: 0, is_draining: false };
        Self { is_in_use: false.into(), queue: Mutex::new(queue) }
    }
}

impl<T> ParkedWrites<T> {
    /// Passes a write on now, or after the writes that wait.
    pub(super) fn push(&self, write: T, pass_on: impl Fn(T)) {
        if self.is_in_use.load(Acquire) {
            self.fill(self.reserve(), Some(write), pass_on);
        } else {
            pass_on(write);
        }
    }

    /// Makes later writes wait until this ticket is [filled](Self::fill).
    pub(super) fn reserve(&self) -> Ticket {
        let mut queue = lock(&self.queue);
        self.is_in_use.store(true, Release);
        queue.slots.push_back(Slot::Waiting);
        Ticket(queue.first_ticket + queue.slots.len() as u64 - 1)
    }

    /// Puts a write at its place, and passes on all writes before which none waits any more.
    pub(super) fn fill(&self, Ticket(ticket): Ticket, write: Option<T>, pass_on: impl Fn(T)) {
        let mut queue = lock(&self.queue);
        let position = (ticket - queue.first_ticket) as usize;
        queue.slots[position] = Slot::Ready(write);
        if queue.is_draining {
            return;
        }
        queue.is_draining = true;
        while let Some(Slot::Ready(write)) = queue.slots.front_mut() {
            let write = write.take();
            queue.slots.pop_front();
            queue.first_ticket += 1;
            drop(queue);
            if let Some(write) = write {
                pass_on(write);
            }
            queue = lock(&self.queue);
        }
        queue.is_draining = false;
        self.is_in_use.store(!queue.slots.is_empty(), Release);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn writes_leave_in_the_order_of_their_calls() {
        let parked = ParkedWrites::default();
        let passed = RefCell::new(String::new());
        let pass_on = |write| passed.borrow_mut().push(write);
        parked.push('a', pass_on);
        let second = parked.reserve();
        parked.push('c', pass_on);
        let refused = parked.reserve();
        parked.push('d', pass_on);
        parked.fill(refused, None, pass_on);
        assert_eq!(*passed.borrow(), "a");
        parked.fill(second, Some('b'), |write| {
            pass_on(write);
            if write == 'b' {
                parked.push('e', pass_on);
            }
        });
        assert_eq!(*passed.borrow(), "abcde");
        assert!(!parked.is_in_use.load(Acquire));
    }
}
