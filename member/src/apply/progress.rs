//! How far the log is applied.
//!
//! There are two kinds of index. The Raft index counts entries. The write index, which the application sees as `Entry::index`,
//! counts each write of a pack as if it had its own entry.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::checks::Checks;
use crate::snapshot::checkpoint::Checkpoint;
use crate::stopwatch::StateStopwatch;
use crate::wal::record::StoredEntry;
use crate::wire::command::Command;

/// The last entry that the node has passed to the applier.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    /// The Raft index of the entry, which is committed. The index grows by 1, or jumps to the index of a received snapshot.
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// Write index minus Raft index. An entry of n writes adds n - 1, so the shift never decreases.
    pub(crate) shift: u64,
    /// The bytes of the entries since the checkpoint from which this member started.
    pub(crate) bytes: u64,
}

impl Position {
    pub(crate) const fn of(checkpoint: &Checkpoint, bytes: u64) -> Self {
        Self {
            index: checkpoint.snapshot.index,
            term: checkpoint.snapshot.term,
            shift: checkpoint.head.shift,
            bytes,
        }
    }

    pub(crate) fn advance(&mut self, entry: &StoredEntry, command: Option<&Command>) {
        assert_eq!(entry.index, self.index + 1, "entries are applied in order, and once");
        let shift = self.shift + command.map_or(0, |command| command.count() - 1);
        *self = Self { index: entry.index, term: entry.term, shift, bytes: self.bytes + entry.bytes() };
    }

    /// The write index of the entry, or of its last write.
    pub(crate) const fn write_index(&self) -> u64 {
        self.index + self.shift
    }
}

/// How far the state machine has applied the log. Other threads read these values, also while the state machine is busy or hangs.
#[derive(Default)]
pub(crate) struct Progress {
    index: AtomicU64,
    write_index: AtomicU64,
    pub(super) bytes: AtomicU64,
    pub(super) time: AtomicU64,
    pub(crate) saving: Arc<Saving>,
    pub(super) unrestored: Arc<AtomicU64>,
    pub(crate) checks: Checks,
    pub(crate) stopwatch: StateStopwatch,
    /// The node sets these two values, for the callers and for the queries.
    app_version: AtomicU32,
    query_time: AtomicU64,
}

impl Progress {
    /// The Raft index of the last entry that is wholly applied. It never decreases, and is at most the node's
    /// [`Position::index`].
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Relaxed)
    }

    /// The write index of the applied state: at least `index`, and possibly within a pack. Each applied write raises it.
    pub(crate) fn write_index(&self) -> u64 {
        self.write_index.load(Relaxed)
    }

    /// The bytes of the entries that were applied since the start. It is updated after each batch.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The time of the last write, in microseconds since 1970. It is updated after each batch.
    pub(crate) fn time(&self) -> u64 {
        self.time.load(Relaxed)
    }

    /// The bytes of a snapshot that `StateMachine::restore` has still to read. It is 0 between restores.
    pub(crate) fn unrestored_bytes(&self) -> u64 {
        self.unrestored.load(Relaxed)
    }

    /// The version of the application in the node's membership. The state machine may not have reached the switch.
    pub(crate) fn app_version(&self) -> u32 {
        self.app_version.load(Relaxed)
    }

    pub(crate) fn publish_app_version(&self, version: u32) {
        self.app_version.store(version, Relaxed);
    }

    /// The time for a query that runs now.
    pub(crate) fn query_time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(self.query_time.load(Relaxed).max(self.time()))
    }

    pub(crate) fn publish_query_time(&self, time: u64) {
        self.query_time.store(time, Relaxed);
    }

    pub(crate) fn advance(&self, index: u64, write_index: u64) {
        assert!(
            index >= self.index() && write_index >= self.write_index(),
            "the state goes back to entry {index}"
        );
        self.index.store(index, Relaxed);
        self.write_index.store(write_index, Relaxed);
    }
}

/// The progress and the cancellation of a member's snapshots, shared between threads.
#[derive(Default)]
pub(crate) struct Saving {
    /// The size of the file that is being written, or was written last.
    pub(super) bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Saving {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Makes the current snapshot fail at its next write, and every later snapshot before it begins.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Fails if snapshots are cancelled.
    pub(crate) fn check(&self) -> io::Result<()> {
        if self.is_cancelled.load(Relaxed) { Err(io::Error::other("the member is stopping")) } else { Ok(()) }
    }
}
