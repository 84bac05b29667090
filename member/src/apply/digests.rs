//! The digests that a replica computes for checks. Another thread hashes a frozen view, so that writes and reads go on.

use std::collections::VecDeque;
use std::hash::Hasher;
use std::io::{self, Write};
use std::mem;
use std::sync::{Arc, Mutex, Weak};

use futures_channel::oneshot::Sender;

use super::progress::Saving;
use crate::error::{catching, lock};
use crate::{Error, FrozenView, Pending, Refusal};

/// A replica remembers the digests of this many checks, which may run at the same time. An older check frees its view.
const DIGESTS_MAX: usize = 4;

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

/// A frozen view that another thread must hash.
pub(crate) struct DigestJob {
    pub(super) view: FrozenView,
    pub(super) hasher: Box<dyn Hasher + Send>,
    pub(super) result: Unpublished,
    pub(super) saving: Arc<Saving>,
}

impl DigestJob {
    /// `count` gets the number of bytes of each piece that is hashed. The job ends early if the member stops, or has forgotten
    /// the check.
    pub(crate) fn run(self, count: &dyn Fn(u64)) {
        let Self { view, hasher, result, saving } = self;
        let is_wanted = || saving.check().is_ok() && result.computation.strong_count() > 0;
        let value = hash(hasher, view, |bytes| {
            count(bytes);
            is_wanted()
        });
        if is_wanted() {
            result.publish(value);
        }
    }
}

/// Returns the hash of what `save` writes, unless that fails or panics. `goes_on` gets the size of each piece.
pub(super) fn hash(
    hasher: Box<dyn Hasher + Send>,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    goes_on: impl Fn(u64) -> bool,
) -> Option<u64> {
    let hashed = catching(|| {
        let mut writer = HashWriter { hasher, goes_on };
        save(&mut writer)?;
        Ok(writer.hasher.finish())
    });
    hashed.ok()
}

struct HashWriter<F> {
    hasher: Box<dyn Hasher + Send>,
    goes_on: F,
}

impl<F: Fn(u64) -> bool> Write for HashWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !(self.goes_on)(bytes.len() as u64) {
            return Err(io::Error::other("the digest is no longer needed"));
        }
        self.hasher.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::hash::DefaultHasher;
    use std::time::Duration;

    use super::*;

    /// A job that hashes 100 pieces of one byte.
    fn job(digests: &Digests, check: u64) -> DigestJob {
        DigestJob {
            view: Box::new(|to| (0..100).try_for_each(|byte| to.write_all(&[byte]))),
            hasher: Box::new(DefaultHasher::new()),
            result: digests.begin(check, 7),
            saving: Arc::default(),
        }
    }

    #[test]
    fn a_caller_waits_until_the_view_is_hashed() {
        let digests = Digests::default();
        let job = job(&digests, 1);
        let early = digests.get(1).wait_timeout(Duration::ZERO).expect_err("it waits");
        job.run(&drop);
        let digest = early.wait().expect("an answer").expect("a digest");
        assert!(digest.index == 7 && digest.value.is_some());
        assert_eq!(digests.get(1).wait(), Ok(Some(digest)));
        assert_eq!(digests.get(2).wait(), Ok(None));
    }

    #[test]
    fn a_check_whose_job_is_dropped_is_missed() {
        let digests = Digests::default();
        let job = job(&digests, 1);
        let pending = digests.get(1);
        drop(job);
        assert_eq!(pending.wait(), Ok(None));
    }

    #[test]
    fn later_checks_end_the_job_of_an_old_one() {
        let digests = Digests::default();
        let old = job(&digests, 0);
        let pending = digests.get(0);
        (1..=DIGESTS_MAX as u64).for_each(|check| digests.begin(check, 8).publish(None));
        let hashed = Cell::new(0);
        old.run(&|bytes| hashed.set(hashed.get() + bytes));
        assert_eq!((hashed.get(), pending.wait()), (1, Ok(None)));
    }
}
