//! The digests that a replica computes for checks.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Mutex, Weak};

use futures_channel::oneshot::Sender;

use crate::error::lock;
use crate::{Error, Pending, Refusal};

/// A replica remembers the digests of this many checks, which may run at the same time. An older check frees its view.
pub(super) const DIGESTS_MAX: usize = 4;

/// What a replica has found at a check.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Digest {
    /// The write index of the check.
    pub(crate) index: u64,
    /// `None` if the state machine offers no digest.
    pub(crate) value: Option<u64>,
}

/// A digest that may still be computed. It is `None` if the replica has missed the check.
pub(crate) type PendingDigest = Pending<Option<Digest>>;

enum Computation {
    Running { waiting: Vec<Sender<Result<Option<Digest>, Error>>> },
    Ended(Option<Digest>),
}

impl Computation {
    fn end(&mut self, digest: Option<Digest>) {
        if let Self::Running { waiting } = mem::replace(self, Self::Ended(digest)) {
            waiting.into_iter().for_each(|caller| _ = caller.send(Ok(digest)));
        }
    }
}

/// The last checks of a replica, each with its id. The latest one is first.
#[derive(Default)]
pub(crate) struct Digests(Mutex<VecDeque<(u64, Arc<Mutex<Computation>>)>>);

impl Digests {
    /// A replica misses a check if it gets a later snapshot instead, or applies the check while it starts.
    pub(crate) fn get(&self, check: u64) -> PendingDigest {
        let (caller, pending) = Pending::new(Refusal::Ended.into());
        let found = lock(&self.0).iter().find(|(id, _)| *id == check).map(|(_, it)| Arc::clone(it));
        match found.as_deref().map(lock).as_deref_mut() {
            Some(Computation::Running { waiting }) => {
                waiting.retain(|caller| !caller.is_canceled());
                waiting.push(caller);
            }
            Some(Computation::Ended(digest)) => _ = caller.send(Ok(*digest)),
            None => _ = caller.send(Ok(None)),
        }
        pending
    }

    /// Notes the check at the write index `index`. Its callers wait until the result is published or dropped.
    pub(super) fn begin(&self, check: u64, index: u64) -> Unpublished {
        let computation = Arc::new(Mutex::new(Computation::Running { waiting: Vec::new() }));
        let unpublished = Unpublished { computation: Arc::downgrade(&computation), digest: None, index };
        let mut checks = lock(&self.0);
        if checks.len() == DIGESTS_MAX
            && let Some((_, oldest)) = checks.pop_back()
        {
            lock(&oldest).end(None);
        }
        checks.push_front((check, computation));
        unpublished
    }
}

/// The duty to publish a digest. If it is dropped without one, the replica has missed the check.
pub(super) struct Unpublished {
    computation: Weak<Mutex<Computation>>,
    index: u64,
    digest: Option<Digest>,
}

impl Unpublished {
    /// False once later checks have replaced this one.
    pub(super) fn is_remembered(&self) -> bool {
        self.computation.strong_count() > 0
    }

    pub(super) fn publish(mut self, value: Option<u64>) {
        self.digest = Some(Digest { index: self.index, value });
    }
}

impl Drop for Unpublished {
    fn drop(&mut self) {
        if let Some(computation) = self.computation.upgrade() {
            lock(&computation).end(self.digest);
        }
    }
}
