//! Wakes the watches of a key that changes. A write does no work for the watches of other keys.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// A prefix, and a number that distinguishes its subscriptions.
type Id = (Vec<u8>, u64);

#[derive(Clone, Default)]
pub(crate) struct Changes(Arc<Mutex<Subscriptions>>);

#[derive(Default)]
struct Subscriptions {
    /// One for each watch at most. Each is woken once, with the last revision that did not concern it.
    waiting: BTreeMap<Id, oneshot::Sender<u64>>,
    last_number: u64,
    /// That of the last published change.
    revision: u64,
}

impl Changes {
    /// The change need not be committed yet: reads run on the state machine's thread, so none runs before the commit.
    pub(crate) fn publish(&self, key: &str, revision: u64) {
        let mut all = self.lock();
        all.revision = revision;
        // The prefixes of a key sort before it. Each step wakes a watch, or skips to a shorter prefix.
        let mut bound = (key.as_bytes().to_vec(), u64::MAX);
        while let Some(id) = all.waiting.range(..=&bound).next_back().map(|(id, _)| id.clone()) {
            let common = id.0.iter().zip(&bound.0).take_while(|(a, b)| a == b).count();
            bound.0.truncate(common);
            if common == id.0.len() {
                let _ = all.waiting.remove(&id).expect("it was just found").send(revision - 1);
            }
        }
    }

    /// For a snapshot, which may change any key.
    pub(crate) fn wake_all(&self) {
        let mut all = self.lock();
        for waiting in mem::take(&mut all.waiting).into_values() {
            let _ = waiting.send(all.revision);
        }
    }

    /// Subscribe before reading the history, so that no change is missed.
    pub(crate) fn subscribe(&self, prefix: &str) -> Subscription {
        let (mut all, (sender, woken)) = (self.lock(), oneshot::channel());
        all.last_number += 1;
        let id = (prefix.as_bytes().to_vec(), all.last_number);
        all.waiting.insert(id.clone(), sender);
        Subscription { changes: self.clone(), id, woken }
    }

    fn lock(&self) -> MutexGuard<'_, Subscriptions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Subscription {
    changes: Changes,
    id: Id,
    woken: oneshot::Receiver<u64>,
}

impl Subscription {
    /// Waits for a change of a key with the prefix, or for `end`. Returns a revision up to which there was no such
    /// change. The watch skips to it, and so stays within the history however many other keys change.
    pub(crate) async fn wait(mut self, end: impl Future) -> u64 {
        tokio::select! {
            woken = &mut self.woken => woken.expect("a sender is dropped only with its subscription"),
            _ = end => {
                let all = self.changes.lock();
                self.woken.try_recv().unwrap_or(all.revision)
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.changes.lock().waiting.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_change_wakes_exactly_the_watches_of_its_prefixes() {
        let texts = ["", "a", "a", "a/", "a/b", "a/bc", "a/c", "aa", "b", "ä", "äa", "ö"];
        for key in texts {
            let changes = Changes::default();
            let subscriptions = texts.map(|prefix| (prefix, changes.subscribe(prefix)));
            changes.publish(key, 7);
            for (prefix, subscription) in subscriptions {
                let woken = subscription.wait(pending::<()>()).now_or_never();
                assert_eq!(woken, key.starts_with(prefix).then_some(6), "{prefix:?} of {key:?}");
            }
            assert!(changes.lock().waiting.is_empty());
        }
    }

    #[test]
    fn a_watch_skips_the_changes_of_other_keys_but_none_of_its_own() {
        let changes = Changes::default();
        let subscriptions = ["idle", "busy"].map(|prefix| changes.subscribe(prefix));
        for (key, revision) in ["other", "busy", "busy", "other"].into_iter().zip(1..) {
            changes.publish(key, revision);
        }
        assert_eq!(subscriptions.map(|it| it.wait(ready(())).now_or_never()), [Some(4), Some(1)]);
    }
}
