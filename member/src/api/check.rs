//! The steps with which `raftring-ctl check` and a `LocalCluster` compare the digests of a group's replicas.
//!
//! 1. One member appends a check to the log. Each replica begins its digest when it gets there.
//! 2. Each member with a replica returns that digest, once it is computed.
//! 3. The caller stores the verdict: with shards in the table, and otherwise at each member whose state it concerns.

use std::sync::Arc;
use std::time::Duration;

use crate::apply::checks::Verdict;
use crate::apply::digests::{Digest, PendingDigest};
use crate::apply::progress::Progress;
use crate::{Error, Pending, Refusal};

/// A member without shards, or one shard at a member.
pub(super) trait Checked {
    fn begin_check(&self, id: u64) -> CheckCall;
    /// Reads the local replica linearizably, so the check is applied unless a snapshot has covered it.
    fn digest(&self, id: u64) -> DigestCall;
    /// The id and the progress of the local replica, if that runs. The progress has the replica's marks.
    fn replica(&self) -> Option<(u64, Arc<Progress>)>;
    fn judge(&self, verdict: Verdict) -> Pending<()>;
}

/// The write with a check, whatever the type of the state machine's answers is.
pub(super) struct CheckCall(Box<dyn FnMut(Duration) -> Option<Result<(), Error>> + Send>);

impl CheckCall {
    pub(super) fn new<A: Send + 'static>(write: Pending<A>) -> Self {
        let mut write = Some(write);
        Self(Box::new(move |timeout| match write.take()?.wait_timeout(timeout) {
            // The check is in the log when its client, which does not exist, is refused.
            Ok(Ok(_) | Err(Error::Refused(Refusal::UnknownClient))) => Some(Ok(())),
            Ok(Err(error)) => Some(Err(error)),
            Err(waiting) => {
                write = Some(waiting);
                None
            }
        }))
    }

    /// Returns `None` if there is no outcome yet.
    pub(super) fn wait_timeout(&mut self, timeout: Duration) -> Option<Result<(), Error>> {
        (self.0)(timeout)
    }
}

/// The request for the digest of the local replica.
pub(super) enum DigestCall {
    /// The replica has yet to get as far as the check.
    Reading(Pending<PendingDigest>),
    Hashing(PendingDigest),
}

impl DigestCall {
    /// Waits up to `timeout` for each step. Returns this call if there is no outcome yet.
    pub(super) fn wait_timeout(self, timeout: Duration) -> Result<Result<Option<Digest>, Error>, Self> {
        let hashing = match self {
            Self::Reading(read) => match read.wait_timeout(timeout).map_err(Self::Reading)? {
                Ok(hashing) => hashing,
                Err(error) => return Ok(Err(error)),
            },
            Self::Hashing(hashing) => hashing,
        };
        hashing.wait_timeout(timeout).map_err(Self::Hashing)
    }
}
