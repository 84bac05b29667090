//! The size of a member's log, and the snapshots that it takes, sends and restores. With shards these are sums.

use std::time::Duration;

use raftring::MemberId;
use raftring::metrics::{Families, Kind, Value};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StorageLevels {
    /// The size of the log on disk.
    pub(crate) log_bytes: u64,
    /// The remaining bytes of the snapshots that are being sent.
    pub(crate) unsent_bytes: u64,
    /// The remaining bytes of the snapshot that is being restored.
    pub(crate) unrestored_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Storage {
    pub(super) levels: StorageLevels,
    pub(super) snapshots: u64,
    pub(super) snapshot_failures: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) last_snapshot_time: Duration,
}

/// Without `storage`, these metrics have no samples.
pub(super) fn export(storage: Option<Storage>, families: &mut Families, local: MemberId) {
    let Storage { levels, snapshots, snapshot_failures, snapshot_bytes, last_snapshot_time } =
        storage.unwrap_or_default();
    let level = |bytes: u64| (Kind::Gauge, Value::Level(bytes as f64));
    let count = |count| (Kind::Counter, Value::Count(count));
    for (name, help, (kind, value)) in [
        ("raftring_member_log_bytes", "The size of the log on disk.", level(levels.log_bytes)),
        (
            "raftring_member_snapshot_unsent_bytes",
            "Remaining bytes of the snapshots being sent.",
            level(levels.unsent_bytes),
        ),
        (
            "raftring_member_snapshot_unrestored_bytes",
            "Remaining bytes of the snapshot being restored.",
            level(levels.unrestored_bytes),
        ),
        ("raftring_member_snapshots_total", "Snapshots that were taken.", count(snapshots)),
        (
            "raftring_member_snapshot_failures_total",
            "Snapshots that could not be taken.",
            count(snapshot_failures),
        ),
        (
            "raftring_member_snapshot_bytes_total",
            "The bytes of the snapshots that were taken.",
            count(snapshot_bytes),
        ),
        (
            "raftring_member_last_snapshot_seconds",
            "Time to take the last snapshot.",
            (Kind::Gauge, Value::Level(last_snapshot_time.as_secs_f64())),
        ),
    ] {
        families.begin(kind, name, &["Local"], help);
        if storage.is_some() {
            families.sample([&local], value);
        }
    }
}
