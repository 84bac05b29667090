//! Limits the connections of clients, so that file descriptors remain for members and the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::failures::Failures;

/// Limit on the connections of all listeners, if the limit on open files is at least twice as high. Each
/// connection has one request at a time.
const CONNECTIONS_MAX: usize = 4_096;

/// A connection that has been idle for less is not closed for a new connection: its request may be in flight.
const IDLE_MIN: Duration = Duration::from_millis(250);

/// Raises the soft limit on open files to the hard limit. Returns how many connections clients may have.
pub(crate) fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, clients get half of the old limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (files / 2).min(CONNECTIONS_MAX as u64) as usize
}

/// Since when a connection is idle, and its number.
type IdleKey = (Instant, u64);

/// The connections of all listeners.
pub(crate) struct Connections {
    slots: usize,
    free: Arc<Semaphore>,
    next_number: AtomicU64,
    /// What closes each idle connection.
    idle: Mutex<BTreeMap<IdleKey, Arc<Notify>>>,
    pub(crate) failures: Failures,
}

impl Connections {
    pub(crate) fn new(slots: usize) -> Arc<Self> {
        Arc::new(Self {
            slots,
            free: Arc::new(Semaphore::new(slots)),
            next_number: AtomicU64::new(0),
            idle: Mutex::default(),
            failures: Failures::default(),
        })
    }

    /// A slot for a new connection. If none is free, closes the connection that has been idle longest, or
    /// waits while all connections have requests.
    pub(crate) async fn admit(self: &Arc<Self>) -> Slot {
        let mut permit = Arc::clone(&self.free).try_acquire_owned().ok();
        let permit = loop {
            if let Some(permit) = permit {
                break permit;
            }
            self.close_longest_idle();
            permit =
                timeout(IDLE_MIN, Arc::clone(&self.free).acquire_owned()).await.ok().and_then(Result::ok);
        };
        let slot = Slot {
            connections: Arc::clone(self),
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            idle_since: Mutex::new(None),
            close: Arc::default(),
            _permit: permit,
        };
        slot.set_idle(true);
        slot
    }

    fn close_longest_idle(&self) {
        let cause = format!(
            "all {} connections are in use, so idle ones are closed for new ones; the limit is half of `ulimit -Hn`, \
             and {CONNECTIONS_MAX} at most",
            self.slots
        );
        self.failures.warn("clients", &cause);
        if let Some(longest) = self.idle().first_entry().filter(|first| first.key().0.elapsed() >= IDLE_MIN) {
            longest.remove().notify_one();
        }
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<IdleKey, Arc<Notify>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The slot of one connection, which is free again when this is dropped.
pub(crate) struct Slot {
    connections: Arc<Connections>,
    number: u64,
    idle_since: Mutex<Option<Instant>>,
    close: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// A connection is idle while it has no request.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        let mut since = self.idle_since.lock().unwrap_or_else(PoisonError::into_inner);
        let mut idle = self.connections.idle();
        if let Some(since) = *since {
            idle.remove(&(since, self.number));
        }
        *since = is_idle.then(Instant::now);
        if let Some(since) = *since {
            idle.insert((since, self.number), Arc::clone(&self.close));
        }
    }

    /// Waits until a new connection needs this slot.
    pub(crate) async fn needed(&self) {
        self.close.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.set_idle(false);
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn the_connection_that_was_idle_for_longest_is_closed_and_none_with_a_request() {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let all = Connections::new(3);
            let (busy, used, unused) = (all.admit().await, all.admit().await, all.admit().await);
            busy.set_idle(false);
            tokio::time::sleep(IDLE_MIN).await;
            used.set_idle(true);
            tokio::spawn(async move { unused.needed().await });
            let _new = all.admit().await;
            for kept in [busy, used] {
                assert!(timeout(IDLE_MIN, kept.needed()).await.is_err());
            }
        });
    }
}
