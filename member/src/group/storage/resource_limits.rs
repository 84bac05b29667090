//! How much memory and disk a node may use. A member has fixed limits, and shards get theirs from a common budget.

use crate::Refusal;
use crate::limits::limits;
use crate::wal::entries::tail_bytes;

/// The log after the checkpoint, and the log that is kept for followers, each take at most 1 / `VOLUME_DIVISOR` of the volume.
pub(crate) const VOLUME_DIVISOR: u64 = 4;

/// The most bytes of uncommitted entries at a leader.
pub(crate) const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// Bytes of entries, in use or allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Footprint {
    /// The entries in the queue of the state machine. At the limit the node accepts no more entries.
    pub(crate) unapplied: u64,
    /// The uncommitted entries of a leader. At the limit further writes wait.
    pub(crate) uncommitted: u64,
    /// The entries in memory. Applied entries beyond the limit are evicted.
    pub(crate) cached: u64,
    /// The entries after the checkpoint. A quarter of the limit makes a checkpoint due, and at the limit the
    /// node accepts no more.
    pub(crate) logged: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ResourceLimits {
    pub(crate) bytes: Footprint,
    /// A problem of the disk that the shards share. The node accepts no writes while there is one.
    pub(crate) disk: Option<DiskTrouble>,
    pub(crate) may_send_snapshots: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DiskTrouble {
    Slow,
    /// The remaining space is kept for giving up replicas, and for writes that free space. A follower accepts entries only while
    /// its leader accepts no other writes.
    Full,
    /// The remaining space is needed for the entries that are already accepted.
    Exhausted,
}

impl DiskTrouble {
    pub(crate) const fn refusal(self) -> Refusal {
        match self {
            Self::Slow => Refusal::SlowDisk,
            Self::Full | Self::Exhausted => Refusal::FullDisk,
        }
    }
}

impl ResourceLimits {
    /// The limits of a whole process.
    pub(crate) fn whole(log_bytes: u64, volume_bytes: u64) -> Self {
        let bytes = Footprint {
            unapplied: limits().unapplied_bytes_min.max(2 * log_bytes),
            uncommitted: UNCOMMITTED_BYTES_MAX,
            cached: tail_bytes(log_bytes),
            logged: (volume_bytes / VOLUME_DIVISOR).max(4 * log_bytes),
        };
        Self { bytes, disk: None, may_send_snapshots: true }
    }
}
