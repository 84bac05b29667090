//! What a sender remembers of its failed transfers to one peer, so that a retry costs less.

use crate::proto::snapshot::{Checksum, SnapshotIdentity};

#[derive(Default)]
pub(crate) struct Retries {
    /// The part that the peer may have kept of the last interrupted transfer.
    pub(crate) part: Option<SnapshotIdentity>,
    /// The last snapshot that has failed through no error of its source, with the checksum of its database.
    pub(crate) failed: Option<(SnapshotIdentity, Checksum)>,
}

impl Retries {
    /// Returns the checksum of the last attempt, so that a peer that is down or refuses does not cost a read of the whole source at
    /// each retry.
    ///
    /// An attempt that may resume gets `None`. It would not read the start of the source again, and so would miss a change there.
    pub(crate) fn reusable_checksum(&self, snapshot: SnapshotIdentity) -> Option<Checksum> {
        let (failed, checksum) = self.failed?;
        let may_resume = self.part == Some(checksum.identify_part(snapshot));
        (failed == snapshot && !may_resume).then_some(checksum)
    }
}
