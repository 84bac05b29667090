//! Hashes a frozen view for a check. Another thread does that, so that writes and reads go on.

use std::hash::Hasher;
use std::io::{self, Write};
use std::sync::Arc;

use super::digests::Unpublished;
use super::progress::Saving;
use crate::FrozenView;
use crate::error::catching;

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
        let is_wanted = || saving.check().is_ok() && result.is_remembered();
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
    use crate::apply::digests::{DIGESTS_MAX, Digests};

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
