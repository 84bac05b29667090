//! Tells the watches at this member which keys have changed, so that a write causes no read for a watch of other keys.

use std::sync::Arc;

use tokio::sync::broadcast;

/// A watch that is more commits behind reads the history. So does each watch after a commit with more keys.
const COMMITS_MAX: usize = 64;
pub(crate) const KEYS_MAX: usize = 1_024;

#[derive(Clone)]
pub(crate) struct Changes(broadcast::Sender<Arc<Commit>>);

struct Commit {
    /// The revision after the commit.
    revision: u64,
    /// One key for each of its revisions, or fewer if they are not all known.
    keys: Vec<String>,
}

impl Changes {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(COMMITS_MAX))
    }

    pub(crate) fn publish(&self, revision: u64, keys: Vec<String>) {
        // It fails if there is no watch.
        let _ = self.0.send(Arc::new(Commit { revision, keys }));
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription(self.0.subscribe())
    }
}

pub(crate) struct Subscription(broadcast::Receiver<Arc<Commit>>);

impl Subscription {
    /// Returns when a key with this prefix may have changed after `revision`. Until then it raises `revision` past the changes
    /// of other keys, so that it stays within the history.
    pub(crate) async fn changed(&mut self, prefix: &str, revision: &mut u64) {
        while let Ok(commit) = self.0.recv().await {
            if commit.revision <= *revision {
                continue;
            }
            let is_complete = commit.revision - *revision == commit.keys.len() as u64;
            if !is_complete || commit.keys.iter().any(|key| key.starts_with(prefix)) {
                return;
            }
            *revision = commit.revision;
        }
    }
}
