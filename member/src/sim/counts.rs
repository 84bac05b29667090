//! What the runs have done. A counter that stays at zero shows a part of the member that no seed reaches.

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    // Calls.
    pub(super) writes: u64,
    /// Writes that were answered with "applied before".
    pub(super) repetitions: u64,
    pub(super) unknown: u64,
    pub(super) reads: u64,
    /// Writes that were refused because their term was over.
    pub(super) fenced: u64,
    pub(super) backups: u64,
    /// Backups that were refused because their snapshot had failed.
    pub(super) failed_backups: u64,

    // Faults.
    pub(super) power_cuts: u64,
    pub(super) lost_disks: u64,
    pub(super) clock_jumps: u64,
    pub(super) slow_packets: u64,
    pub(super) damaged_files: u64,
    pub(super) damaged_blocks: u64,
    pub(super) cut_segments: u64,

    // Operations.
    pub(super) stops: u64,
    pub(super) upgrades: u64,
    pub(super) migrations: u64,
    pub(super) url_changes: u64,
    pub(super) removals: u64,
    pub(super) refused_removals: u64,
    pub(super) restores: u64,
    /// Starts that were refused after a failed restore.
    pub(super) unrestored: u64,
    pub(super) recoveries: u64,
    /// Processes that have started with a later version of the application.
    pub(super) new_programs: u64,

    // The member's own group.
    /// Messages of read rounds that no raft thread has seen.
    pub(super) round_messages: u64,
    pub(super) packs: u64,
    /// Snapshots that a leader has tried to send.
    pub(super) transfers: u64,
    /// Snapshots that have arrived.
    pub(super) snapshots: u64,
    /// Reads of entries from the disk.
    pub(super) fetches: u64,
    /// Checkpoints without a snapshot.
    pub(super) syncs: u64,

    // Shards.
    pub(super) failed_calls: u64,
    pub(super) failed_shards: u64,
    pub(super) shard_transfers: u64,
    pub(super) shard_fetches: u64,
    pub(super) flush_notices: u64,
    pub(super) relayed: u64,
    pub(super) deleted_replicas: u64,
    pub(super) damaged_replicas: u64,
    pub(super) rebuilds: u64,
    pub(super) submits: u64,
    pub(super) restores_in_parts: u64,
    pub(super) refused_recoveries: u64,
    pub(super) set_aside: u64,
    pub(super) impairments: u64,
}

impl Counts {
    /// The names of the counters that are zero.
    pub(super) fn zeros(&self) -> Vec<String> {
        let text = format!("{self:#?}");
        text.lines().filter_map(|line| line.trim().strip_suffix(": 0,")).map(str::to_owned).collect()
    }
}
