//! Messages from any thread to a core.

use crate::primitives::Mutex;
use crate::primitives::atomic::{AtomicBool, Ordering};

/// The messages to one core: at most one per queue with new messages, and one per call of a control method.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    /// `None` once the mailbox is closed.
    messages: Mutex<Option<Vec<T>>>,
    // Lets the core skip an empty mailbox without locking. `push` and `take` write it under the lock, or `take` could
    // hide a message that is pushed meanwhile. Relaxed is enough: the lock orders the messages, and the doorbell's
    // fences show the flag to a core that is about to sleep.
    full: AtomicBool,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self { messages: Mutex::new(Some(Vec::new())), full: AtomicBool::new(false) }
    }
}

impl<T> Mailbox<T> {
    /// Adds a message, or drops it if the core has stopped. The caller rings the doorbell afterwards.
    pub(crate) fn push(&self, message: T) {
        let mut messages = self.messages.lock();
        if let Some(messages) = &mut *messages {
            messages.push(message);
            self.full.store(true, Ordering::Relaxed);
        }
    }

    /// Drops all messages, including any that are pushed later.
    pub(crate) fn close(&self) {
        let remaining = self.messages.lock().take();
        // Drop them without the lock, because a destructor may push another message.
        drop(remaining);
        self.full.store(false, Ordering::Relaxed);
    }

    /// Moves all messages into `into`, which must be empty; the mailbox reuses its memory.
    pub(crate) fn take(&self, into: &mut Vec<T>) {
        debug_assert!(into.is_empty());
        if self.is_empty() {
            return;
        }
        let mut messages = self.messages.lock();
        if let Some(messages) = &mut *messages {
            std::mem::swap(messages, into);
        }
        self.full.store(false, Ordering::Relaxed);
    }

    /// True if there are no messages.
    pub(crate) fn is_empty(&self) -> bool {
        !self.full.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn all_messages_are_taken_at_once_and_in_order() {
        let mailbox = Mailbox::default();
        assert!(mailbox.is_empty());
        mailbox.push(1);
        mailbox.push(2);
        let mut taken = Vec::new();
        mailbox.take(&mut taken);
        assert_eq!(taken, [1, 2]);
        assert!(mailbox.is_empty());
    }

    #[test]
    fn messages_to_a_closed_mailbox_are_dropped() {
        let (mailbox, message) = (Mailbox::default(), Arc::new(()));
        mailbox.push(Arc::clone(&message));
        mailbox.close();
        mailbox.push(Arc::clone(&message));
        assert!(mailbox.is_empty());
        assert_eq!(Arc::strong_count(&message), 1);
    }
}
