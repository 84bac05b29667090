//! The limits of a cluster and of its calls.

// This file also has the limits and time scales that several layers share. One that only one module uses is defined there.

/// The most members in one cluster.
pub const MEMBERS_MAX: usize = 64;

/// The most shards in one cluster.
pub const SHARDS_MAX: u16 = 1_024;

/// The largest size of one write, or of one query to a shard, in bytes.
pub const WRITE_BYTES_MAX: usize = 8 << 20;

/// The most calls that wait at one member; further calls get [`Refusal::Busy`](crate::Refusal::Busy). One shard gets about half
/// of what the other shards leave, so that a shard which hangs does not block the others.
pub const CALLS_MAX: usize = 65_536;

/// The most bytes of writes that wait at one member; further writes get [`Refusal::Busy`](crate::Refusal::Busy). One shard gets
/// about half of what the other shards leave.
pub const CALL_BYTES_MAX: usize = 64 << 20;

/// The most clients that a cluster knows. A further client evicts the one that has been idle longest.
///
/// With shards, each shard has its own table, for 2^20 clients divided by the number of shards: at least 4,096, and at most this
/// number. A shard cannot tell a client that it has evicted from an older one that has never written to it. So it refuses every
/// unknown client whose id is not above the highest id that it has evicted.
// All members must evict the same client, so no release can change this number.
pub const CLIENTS_MAX: usize = 65_536;

/// The largest answer that is kept for a repetition of [`Member::submit`](crate::Member::submit) or
/// [`Shard::submit`](crate::Shard::submit), in bytes.
pub const KEPT_ANSWER_BYTES_MAX: usize = 64 << 10;

/// After a [`restore`](crate::restore), a [`recover`](crate::recover) or the [recovery of a shard](crate::Shard::recover), the
/// [index](crate::Entry::index) of the first write exceeds the index of the previous write by more than this. A state machine
/// that counts its own revisions should let them jump then, too.
pub const INDEX_GAP_MIN: u64 = 1 << 16;

/// The bound on indexes: JSON and Prometheus represent every lower integer exactly. The indexes of a restored cluster follow the
/// wall clock, and reach the bound in the year 2096.
pub(crate) const INDEX_MAX: u64 = 1 << 53;

/// The highest [protocol](crate::wire::version) that this release speaks.
pub(crate) const PROTOCOL: u32 = 4;

/// The number of ticks in an election timeout. A tick is the heartbeat interval.
pub(crate) const ELECTION_TICKS: usize = 10;

/// A member counts as reachable if it was heard within this number of ticks. Health and the causes of refusals use that.
pub(crate) const RECENT_TICKS: usize = 3;

/// A write that waits behind other writes is refused when only `Config::timeout` divided by this is left. If it were sent that late, it
/// would probably end with an unknown outcome.
pub(crate) const LAST_CHANCE_DIVISOR: u32 = 5;

/// Sizes whose production values a short run would never reach. Each seed of the simulator chooses its own values, up to the
/// production values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The most writes in one call of `StateMachine::apply_all`.
    pub(crate) apply_writes: usize,
    /// The most writes in a pack. Members refuse a pack with more writes than the production value.
    pub(crate) pack_writes: usize,
    /// A member accepts no more entries while twice `Config::log_bytes`, and at least these bytes, wait for its state machine.
    pub(crate) unapplied_bytes_min: u64,
    /// For a member that catches up, a leader keeps four checkpoint intervals of its log, and at least these bytes.
    pub(crate) catch_up_bytes_min: u64,
    /// An append ends with the entry that reaches this size. A leader may always have as many bytes uncommitted.
    pub(crate) append_bytes: u64,
    /// The size of a block, which a file system writes and a disk loses as a whole. The size is part of the log's format.
    pub(crate) block_bytes: u64,
    /// The smallest size of a segment, a multiple of `block_bytes`. A segment otherwise has an eighth of `Config::log_bytes`.
    pub(crate) segment_bytes_min: u64,
    /// The bytes of a new segment that one write preallocates with zeros, a multiple of `block_bytes`.
    pub(crate) growth_bytes: u64,
    /// The distance between two points of the log's index within a segment. One read of old entries returns about as many bytes.
    pub(crate) chunk_bytes: u64,
    /// The number of entries in each write of the migration from format 1.
    pub(crate) migrated_entries: usize,
    /// Snapshot files are read and written in pieces of this size.
    pub(crate) snapshot_buffer_bytes: usize,
    /// The most shards of a process that take or send a snapshot for another member at the same time.
    pub(crate) snapshot_permits: u64,
}

impl Limits {
    pub(crate) const PRODUCTION: Self = Self {
        apply_writes: 1_024,
        pack_writes: 1_024,
        unapplied_bytes_min: 1 << 20,
        catch_up_bytes_min: 256 << 20,
        append_bytes: 256 << 10,
        block_bytes: 4 << 10,
        segment_bytes_min: 32 << 10,
        growth_bytes: 256 << 10,
        chunk_bytes: 1 << 20,
        migrated_entries: 256,
        snapshot_buffer_bytes: 256 << 10,
        snapshot_permits: 16,
    };
}

#[cfg(not(test))]
pub(crate) const fn limits() -> Limits {
    Limits::PRODUCTION
}

#[cfg(test)]
pub(crate) use tests::limits;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        static CURRENT: Cell<Limits> = const { Cell::new(Limits::PRODUCTION) };
    }

    pub(crate) fn limits() -> Limits {
        CURRENT.get()
    }

    impl Limits {
        /// Limits that a run of a few seconds reaches.
        pub(crate) const SMALLEST: Self = Self {
            apply_writes: 8,
            pack_writes: 12,
            unapplied_bytes_min: 4 << 10,
            catch_up_bytes_min: 64 << 10,
            append_bytes: 2 << 10,
            block_bytes: 64,
            segment_bytes_min: 512,
            growth_bytes: 512,
            chunk_bytes: 512,
            migrated_entries: 4,
            snapshot_buffer_bytes: 512,
            snapshot_permits: 1,
        };

        /// Doubles each smallest value a random number of times, up to the production value. `random` returns a number below its
        /// argument.
        pub(crate) fn pick(mut random: impl FnMut(u64) -> u64) -> Self {
            let mut pick = |field: fn(Self) -> u64| {
                let least = field(Self::SMALLEST);
                let most = field(Self::PRODUCTION);
                let doublings = most.div_ceil(least).next_power_of_two().ilog2();
                most.min(least << random(u64::from(doublings) + 1))
            };
            let block_bytes = pick(|it| it.block_bytes);
            Self {
                apply_writes: pick(|it| it.apply_writes as u64) as usize,
                pack_writes: pick(|it| it.pack_writes as u64) as usize,
                unapplied_bytes_min: pick(|it| it.unapplied_bytes_min),
                catch_up_bytes_min: pick(|it| it.catch_up_bytes_min),
                append_bytes: block_bytes * 32,
                block_bytes,
                segment_bytes_min: pick(|it| it.segment_bytes_min).max(block_bytes),
                growth_bytes: pick(|it| it.growth_bytes).max(block_bytes),
                chunk_bytes: pick(|it| it.chunk_bytes),
                migrated_entries: pick(|it| it.migrated_entries as u64) as usize,
                snapshot_buffer_bytes: pick(|it| it.snapshot_buffer_bytes as u64) as usize,
                snapshot_permits: block_bytes.div_ceil(256),
            }
        }

        /// Sets the limits for all members that this thread runs from now on.
        pub(crate) fn set(self) {
            CURRENT.set(self);
        }
    }
}
