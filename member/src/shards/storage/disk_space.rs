//! How much of the disk the shards may still fill, and what happens as it fills up.
//!
//! | free space is below | the disk is | then |
//! |---|---|---|
//! | the next level, and a margin | filling | a database is asked to free space, and spread replicas move to members with room |
//! | the next level, the reserve, the largest snapshot and a database's room | full | the replicas accept only writes that free space, and can be moved and backed up |
//! | half the reserve, and one growth of the journal | exhausted | the replicas accept no entries |
//!
//! Without spread shards no replica can move away, so a full disk keeps no room for the reserve or a snapshot.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::Config;
use crate::disk::reserve;
use crate::limits::limits;
use crate::rules::Rule;

/// The room that is kept for a snapshot is at most the volume divided by this.
const SNAPSHOT_DIVISOR: u64 = 4;

/// The room that is kept for a database is at most the volume divided by this, which is enough to copy all its rows.
const DATABASE_DIVISOR: u64 = 2;

/// The margin is the volume divided by this, or the size of all states if that is less. So a volume that mostly has other data moves
/// no replica away as long as the states could double.
const MARGIN_DIVISOR: u64 = 10;

/// A new replica needs this many times the size of its state: for the snapshot that it receives, a state on
/// disk, and its next snapshot.
pub(crate) const ROOM_FACTOR: u64 = 3;

/// Outside a repair, new replicas must leave this many margins free, so that they need not move away again.
const SPARE_MARGINS: u64 = 2;

/// New replicas must leave space for the journal and its flushes: `log_bytes` times this factor, or the volume divided by
/// `JOURNAL_DIVISOR` if that is less.
const JOURNAL_FACTOR: u64 = 7;
const JOURNAL_DIVISOR: u64 = 10;

pub(crate) struct DiskSpace {
    volume_bytes: u64,
    is_spread: bool,
    /// The bytes that a snapshot must leave free.
    reserve: u64,
    journal_bytes: u64,
    /// The free bytes, minus the space that is reserved for flushing the write buffers.
    free_bytes: AtomicU64,
    /// The size of the records that the workers have passed to the journal, and that the thread of the own logs
    /// has not added to the write buffers yet.
    queued_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
    margin_bytes: AtomicU64,
    /// The bytes that the compactions of a shared database need.
    database_bytes: AtomicU64,
}

impl DiskSpace {
    pub(super) fn new(config: &Config, volume_bytes: u64) -> Self {
        Self {
            volume_bytes,
            is_spread: config.is_spread(),
            reserve: reserve(config.log_bytes, volume_bytes),
            journal_bytes: (JOURNAL_FACTOR * config.log_bytes).min(volume_bytes / JOURNAL_DIVISOR),
            free_bytes: u64::MAX.into(),
            queued_bytes: 0.into(),
            snapshot_bytes: 0.into(),
            margin_bytes: 0.into(),
            database_bytes: 0.into(),
        }
    }

    fn exhausted_level(&self) -> u64 {
        self.reserve / 2 + limits().growth_bytes
    }

    fn full_level(&self) -> u64 {
        let keeps_room = self.is_spread && Rule::FullDiskKeepsSnapshotRoom.holds();
        let for_moves = if keeps_room { self.reserve + self.snapshot_bytes.load(Relaxed) } else { 0 };
        self.exhausted_level() + for_moves + self.database_bytes.load(Relaxed)
    }

    const fn margin_max(&self) -> u64 {
        self.volume_bytes / MARGIN_DIVISOR
    }

    /// A queued record needs space twice: in the journal, and for the flush of its write buffer.
    fn is_below(&self, level: u64) -> bool {
        self.free_bytes() < level + 2 * self.queued_bytes()
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.is_below(self.exhausted_level())
    }

    /// A disk that is exhausted is full too.
    pub(crate) fn is_full(&self) -> bool {
        self.is_below(self.full_level())
    }

    /// A burst of queued records makes no disk count as filling, although it may count as full for a moment.
    pub(crate) fn is_short(&self) -> bool {
        self.free_bytes() < self.full_level() + self.margin_bytes.load(Relaxed)
    }

    /// True if replicas must move away.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_spread && self.is_short()
    }

    /// The bytes that snapshots may take.
    pub(crate) fn snapshot_room(&self) -> u64 {
        if self.is_exhausted() { 0 } else { self.free_bytes().saturating_sub(self.reserve) }
    }

    /// The bytes that new replicas may take in a repair.
    pub(crate) fn room(&self) -> u64 {
        self.free_bytes().saturating_sub(self.journal_bytes.max(self.full_level()))
    }

    /// The bytes that other new replicas may take. Their states raise the margin until it is at its largest, so the margin
    /// that counts is the one after their arrival.
    pub(crate) fn spare_room(&self) -> u64 {
        let room_beside = |margin: u64| self.room().saturating_sub(SPARE_MARGINS * margin);
        let beside_present = room_beside(self.margin_bytes.load(Relaxed));
        if !Rule::NewReplicaRaisesMargin.holds() {
            return beside_present;
        }
        let beside_raised = beside_present / (ROOM_FACTOR + SPARE_MARGINS) * ROOM_FACTOR;
        beside_raised.max(room_beside(self.margin_max()))
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Relaxed)
    }

    pub(super) fn queued_bytes(&self) -> u64 {
        self.queued_bytes.load(Relaxed)
    }

    pub(super) fn publish_free_bytes(&self, bytes: u64) {
        self.free_bytes.store(bytes, Relaxed);
    }

    /// Takes the estimated size of the next snapshot of each replica.
    pub(crate) fn publish_states(&self, sizes: impl Iterator<Item = u64>) {
        let mut largest = 0;
        let mut total = 0;
        for size in sizes {
            largest = size.max(largest);
            total += size;
        }
        self.snapshot_bytes.store(largest.min(self.volume_bytes / SNAPSHOT_DIVISOR), Relaxed);
        self.margin_bytes.store(total.min(self.margin_max()), Relaxed);
    }

    pub(crate) fn publish_database_room(&self, bytes: u64) {
        self.database_bytes.store(bytes.min(self.volume_bytes / DATABASE_DIVISOR), Relaxed);
    }

    /// A worker calls this before it passes records to the journal.
    pub(crate) fn note_queued(&self, bytes: u64) {
        self.queued_bytes.fetch_add(bytes, Relaxed);
    }

    /// The thread of the own logs calls this when it gets the commit with those records.
    pub(super) fn note_dequeued(&self, bytes: u64) {
        let queued = self.queued_bytes.fetch_sub(bytes, Relaxed);
        assert!(
            queued >= bytes,
            "{bytes} bytes reach the write buffers, but the workers have queued only {queued}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Whether a volume of 1,000 MiB is filling, full and exhausted with these free MiB and these states.
    fn levels(replicas: u8, free: u64, states: &[u64]) -> [bool; 3] {
        let config = Config { replicas, log_bytes: 10 * MIB, ..Config::new("a", "", [""]) };
        let disk = DiskSpace::new(&config, 1_000 * MIB);
        disk.publish_states(states.iter().map(|size| size * MIB));
        disk.publish_free_bytes(free * MIB);
        assert!(!disk.is_filling() || disk.spare_room() == 0);
        [disk.is_filling(), disk.is_full(), disk.is_exhausted()]
    }

    #[test]
    fn a_disk_is_filling_before_it_is_full_and_has_room_for_the_largest_snapshot_then() {
        assert_eq!(levels(3, 170, &[50; 10]), [false, false, false]);
        assert_eq!(levels(3, 160, &[50; 10]), [true, false, false]);
        assert_eq!(levels(3, 65, &[50; 10]), [true, true, false]);
        assert_eq!(levels(3, 5, &[50; 10]), [true, true, true]);
    }

    #[test]
    fn a_replica_that_takes_all_spare_room_leaves_twice_the_margin_that_the_disk_has_with_it() {
        let config = Config { replicas: 3, log_bytes: 10 * MIB, ..Config::new("a", "", [""]) };
        for (free, present) in [(150, 0), (300, 20), (500, 50), (900, 0), (600, 200)] {
            let disk = DiskSpace::new(&config, 1_000 * MIB);
            disk.publish_free_bytes(free * MIB);
            disk.publish_states([present * MIB].into_iter());
            let left = disk.room() - disk.spare_room();
            let new = disk.spare_room() / ROOM_FACTOR;
            disk.publish_states([present * MIB, new].into_iter());
            let margins = SPARE_MARGINS * disk.margin_bytes.load(Relaxed);
            assert_eq!(left / MIB, margins / MIB, "with {free} MiB free and a state of {present} MiB");
        }
    }

    #[test]
    fn the_room_of_a_database_raises_the_levels_in_each_layout() {
        for replicas in [0, 3] {
            let config = Config { replicas, log_bytes: 10 * MIB, ..Config::new("a", "", [""]) };
            let disk = DiskSpace::new(&config, 1_000 * MIB);
            disk.publish_free_bytes(100 * MIB);
            assert!(!disk.is_short() && !disk.is_full());
            disk.publish_database_room(100 * MIB);
            assert!(disk.is_short() && disk.is_full() && !disk.is_exhausted());
            disk.publish_database_room(u64::MAX);
            disk.publish_free_bytes(600 * MIB);
            assert!(!disk.is_full());
        }
    }

    #[test]
    fn small_states_and_shards_on_every_member_keep_no_needless_room() {
        assert_eq!(levels(3, 20, &[1, 1]), [false, false, false]);
        assert_eq!(levels(0, 6, &[50; 10]), [false, false, false]);
        assert_eq!(levels(3, 270, &[700]), [true, false, false]);
    }
}
