//! Waiting for a connection to a peer, or for room in its queues.

use std::sync::Arc;

use crate::error::WaitError;
use crate::sync::{Completion, Mutex, Waiter};

/// The connection events that the application can wait for.
#[derive(Debug, Default)]
pub(crate) struct Connected {
    pub(crate) active: Awaited,
    pub(crate) links: [Awaited; 2],
    /// Room in the queue of each stream.
    pub(crate) room: [Awaited; 2],
}

impl Connected {
    /// Fails all waits, because the peer was removed.
    pub(crate) fn fail(&self, error: WaitError) {
        for awaited in self.links.iter().chain(&self.room).chain([&self.active]) {
            awaited.complete(Err(error));
        }
    }
}

type Activation = Completion<Result<(), WaitError>>;

/// The next time that a peer or link comes up, if the application waits for it.
#[derive(Debug, Default)]
pub(crate) struct Awaited(Mutex<Option<Arc<Activation>>>);

impl Awaited {
    /// `is_up` is called under the lock, so a connection that comes up later finds the waiter.
    pub(crate) fn wait(&self, is_up: impl FnOnce() -> bool) -> Waiter<Result<(), WaitError>> {
        let mut awaited = self.0.lock();
        if is_up() {
            return Waiter::completed(Ok(()));
        }
        Waiter::new(Arc::clone(awaited.get_or_insert_default()))
    }

    /// Completes the wait. The caller must hold no lock, because this may wake a task of the application.
    pub(crate) fn complete(&self, result: Result<(), WaitError>) {
        let activation = self.0.lock().take();
        if let Some(activation) = activation {
            activation.complete(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn now(waiter: &Waiter<Result<(), WaitError>>) -> Option<Result<(), WaitError>> {
        waiter.wait(Some(Instant::now()))
    }

    #[test]
    fn one_activation_serves_all_waiters_of_a_peer() {
        let awaited = Awaited::default();
        let [first, second] = [(); 2].map(|()| awaited.wait(|| false));
        assert_eq!(now(&first), None);
        awaited.complete(Ok(()));
        assert_eq!((now(&first), now(&second)), (Some(Ok(())), Some(Ok(()))));
        assert_eq!(now(&awaited.wait(|| false)), None, "the next one");
        assert_eq!(now(&awaited.wait(|| true)), Some(Ok(())));
    }
}
