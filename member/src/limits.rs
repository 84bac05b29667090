//! The limits and time scales that several layers share. A limit of one part stands with that part.

/// Members of one cluster.
pub const MEMBERS_MAX: usize = 64;

/// Shards of one cluster.
pub const SHARDS_MAX: u16 = 1_024;

/// The size of one write.
pub const WRITE_BYTES_MAX: usize = 8 << 20;

/// Calls that wait at one member; further ones get [`Refusal::Busy`](crate::Refusal::Busy).
pub const CALLS_MAX: usize = 65_536;

/// The bytes of the writes that wait at one member; further writes get [`Refusal::Busy`](crate::Refusal::Busy).
pub const CALL_BYTES_MAX: usize = 64 << 20;

/// JSON and Prometheus hold every integer below this. Indexes reach it in 2096.
pub(crate) const INDEX_MAX: u64 = 1 << 53;

/// The highest [protocol](crate::wire::version) that this release speaks.
pub(crate) const PROTOCOL: u32 = 3;

/// A tick is the interval of heartbeats, and an election timeout has so many.
pub(crate) const ELECTION_TICKS: usize = 10;

/// For the cause of a refusal and for health, a member counts as reachable if it was heard within so many ticks.
pub(crate) const RECENT_TICKS: usize = 3;

/// Sizes whose production values a short run would never reach. Each seed of the simulator chooses its own, up to those.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// One call of `StateMachine::apply_all` has at most so many writes.
    pub(crate) apply_writes: usize,
    /// A pack has at most so many writes. Members refuse more than the production value.
    pub(crate) pack_writes: usize,
    /// A member takes no more entries while twice `Config::log_bytes`, and at least this, wait for its state machine.
    pub(crate) unapplied_bytes_min: u64,
    /// For a member that catches up, a leader keeps four checkpoint intervals of its log, and at least this.
    pub(crate) catch_up_bytes_min: u64,
    /// What a file system writes at once, and what a disk loses at once. It is part of the log's format.
    pub(crate) block_bytes: u64,
    /// A segment has an eighth of `Config::log_bytes`, and at least this. It is a multiple of `block_bytes`.
    pub(crate) segment_bytes_min: u64,
    /// A new segment is filled with so many zeros at a time. It is a multiple of `block_bytes`.
    pub(crate) growth_bytes: u64,
    /// The log's index points at each segment, and at each so many bytes in it. One read returns as much.
    pub(crate) chunk_bytes: u64,
    /// The migration from format 1 writes so many entries at a time.
    pub(crate) migrated_entries: usize,
    /// Snapshot files are read and written in pieces of this size.
    pub(crate) snapshot_buffer_bytes: usize,
    /// So many shards of a process take or send a snapshot for another member at a time.
    pub(crate) snapshot_permits: u64,
}

impl Limits {
    pub(crate) const PRODUCTION: Self = Self {
        apply_writes: 1_024,
        pack_writes: 1_024,
        unapplied_bytes_min: 1 << 20,
        catch_up_bytes_min: 256 << 20,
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
        /// With these a run of a few seconds reaches each limit.
        pub(crate) const SMALLEST: Self = Self {
            apply_writes: 8,
            pack_writes: 12,
            unapplied_bytes_min: 4 << 10,
            catch_up_bytes_min: 64 << 10,
            block_bytes: 64,
            segment_bytes_min: 512,
            growth_bytes: 512,
            chunk_bytes: 512,
            migrated_entries: 4,
            snapshot_buffer_bytes: 512,
            snapshot_permits: 1,
        };

        /// Doubles each smallest value some times, up to the production value. `random` returns a number below its argument.
        pub(crate) fn pick(mut random: impl FnMut(u64) -> u64) -> Self {
            let mut pick = |field: fn(Self) -> u64| {
                let (least, most) = (field(Self::SMALLEST), field(Self::PRODUCTION));
                let doublings = most.div_ceil(least).next_power_of_two().ilog2();
                most.min(least << random(u64::from(doublings) + 1))
            };
            let block_bytes = pick(|it| it.block_bytes);
            Self {
                apply_writes: pick(|it| it.apply_writes as u64) as usize,
                pack_writes: pick(|it| it.pack_writes as u64) as usize,
                unapplied_bytes_min: pick(|it| it.unapplied_bytes_min),
                catch_up_bytes_min: pick(|it| it.catch_up_bytes_min),
                block_bytes,
                segment_bytes_min: pick(|it| it.segment_bytes_min).max(block_bytes),
                growth_bytes: pick(|it| it.growth_bytes).max(block_bytes),
                chunk_bytes: pick(|it| it.chunk_bytes),
                migrated_entries: pick(|it| it.migrated_entries as u64) as usize,
                snapshot_buffer_bytes: pick(|it| it.snapshot_buffer_bytes as u64) as usize,
                snapshot_permits: block_bytes.div_ceil(256),
            }
        }

        /// They hold for all members that this thread runs from now on.
        pub(crate) fn set(self) {
            CURRENT.set(self);
        }
    }
}
