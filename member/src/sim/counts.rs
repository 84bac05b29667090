//! What the runs have done. A counter that stays at zero shows a part of the member that no seed reaches.

use std::collections::BTreeMap;

/// The runs in which a property is waived.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Exception {
    /// Snapshots have replaced each right state before any verdict, which no member can know.
    ReplacedBeforeVerdict,
    /// All replicas differ. The right one cannot catch up, a recovery has given it up, or its rebuild has lost its source. Its
    /// state is kept, but serves only after a restore.
    RightStateNeedsRestore,
    /// A leader does not yield below twice the others' delay and a margin, because healthy machines differ by that much. A write
    /// at a follower meets the leader's delay up to four times.
    Slight,
    /// Stalls that fill a hundredth of the time raise the p99. But a leader cannot yield for each single stall, and it may have
    /// seen only a few of them when the grace ends.
    RareStalls,
    /// A member that is late only while it leads may have a narrow uplink, or too much load. It cannot tell, so it tries again.
    OverloadedUplinks,
    /// A spread member whose shards get few writes does not learn that its own state machine is as slow as the others.
    /// That shows as soon as two writes in a row take longer than the margin.
    UnevenSlowApplies,
    /// An outage gets a new record when it affects other groups. Two members may date that change, and each does so at its own
    /// review. So the history can have a gap of up to one review, in which the shard took no write.
    SeamOfOutages,
}

impl Exception {
    /// The highest measured share of a sweep's seeds, in thousandths. An exception that no seed had counts as one seed.
    pub(super) const fn per_mille(self) -> usize {
        match self {
            Self::ReplacedBeforeVerdict => 1,
            Self::RightStateNeedsRestore => 36,
            Self::Slight => 10,
            Self::RareStalls => 40,
            Self::OverloadedUplinks => 260,
            Self::UnevenSlowApplies => 10,
            Self::SeamOfOutages => 5,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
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

    pub(super) exceptions: BTreeMap<Exception, usize>,
}

impl Counts {
    pub(super) fn except(&mut self, exception: Exception) {
        *self.exceptions.entry(exception).or_default() += 1;
    }

    /// The names of the counters that are zero.
    pub(super) fn zeros(&self) -> Vec<String> {
        let text = format!("{self:#?}");
        text.lines().filter_map(|line| line.trim().strip_suffix(": 0,")).map(str::to_owned).collect()
    }
}
