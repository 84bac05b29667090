//! The settings that the judge passes in environment variables.

use std::env;
use std::time::Duration;

use raftring_member::Layout;

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// The member has shards.
    pub(crate) layout: Option<Layout>,
    pub(crate) log_bytes: Option<u64>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) replace_after: Option<Duration>,
    /// Snapshots are taken from a copy of the state, on another thread.
    pub(crate) copy: bool,
    /// The state has its own storage, and a frozen view where another state has a copy.
    pub(crate) database: bool,
    pub(crate) replica: bool,
    /// Makes each snapshot larger by so many bytes.
    pub(crate) snapshot_padding: usize,
    /// Makes each restore slower by this time.
    pub(crate) restore_delay: Duration,
    /// The server calls `recover` for every shard as soon as `Shards::open` has returned.
    pub(crate) recover_at_start: bool,
    /// A deliberate bug, which the judge must find: without a leader, a read returns the last result for its key.
    pub(crate) stale_reads: bool,
}

impl Settings {
    /// The settings of the commands that only print a state.
    pub(crate) fn offline() -> Self {
        Self { restore_delay: Duration::ZERO, ..Self::from_environment() }
    }

    pub(crate) fn from_environment() -> Self {
        let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
        Self {
            layout: number("SHARDS").zip(number("RAFT_THREADS")).map(|(shards, threads)| {
                let layout = match number("SHARD_REPLICAS") {
                    Some(replicas) => Layout::spread(shards as u16, replicas as u8),
                    None => Layout::everywhere(shards as u16),
                };
                layout.with_raft_threads(threads as usize)
            }),
            log_bytes: number("LOG_BYTES"),
            timeout: number("TIMEOUT_MS").map(Duration::from_millis),
            replace_after: number("REPLACE_AFTER_MS").map(Duration::from_millis),
            copy: number("COPY") == Some(1),
            database: number("DATABASE") == Some(1),
            replica: number("REPLICA") == Some(1),
            snapshot_padding: number("SNAPSHOT_PADDING").unwrap_or(0) as usize,
            restore_delay: Duration::from_millis(number("RESTORE_DELAY_MS").unwrap_or(0)),
            recover_at_start: number("RECOVER_AT_START") == Some(1),
            stale_reads: number("STALE_READS") == Some(1),
        }
    }
}
