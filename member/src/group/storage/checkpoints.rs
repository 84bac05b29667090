//! When the node makes its state durable, how much of the log it keeps then, and when it accepts no more entries.

use std::mem;
use std::time::Duration;

use super::catch_up;
use super::resource_limits::{DiskTrouble, Footprint, VOLUME_DIVISOR};
use crate::apply::progress::Position;
use crate::apply::work::{CheckpointRequest, WithFile};
use crate::group::raft_state::RaftState;
use crate::limits::limits;
use crate::rules::Rule;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::segments::{Done, Keep};
use crate::wire::membership::Membership;
use crate::{Refusal, disk};

/// A single write takes a whole block, so the log may grow much faster on disk than its entries do. A checkpoint is therefore
/// also due when the log has written a whole interval to the disk, and at least this many bytes.
const DISK_INTERVAL_MIN: u64 = 4 << 20;

/// Entries that fill fewer blocks than this are copied to a shard's own log faster than a checkpoint is made.
const WORTHWHILE_BLOCKS: u64 = 4;

/// The backoff after the first failed snapshot. A backup does not wait for the backoff.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// How many times further failures double that backoff.
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// How far the log was when a checkpoint was requested.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    /// `Position::bytes` of the last applied entry.
    pub(crate) applied_bytes: u64,
    /// `Usage::written` of the log.
    pub(crate) written: u64,
    pub(crate) time: Duration,
}

/// The snapshots that have failed since the last one that was written.
struct Failed {
    cause: String,
    count: u32,
    retry_at: Duration,
}

#[derive(Default)]
pub(crate) struct Checkpoints {
    log_bytes: u64,
    volume_bytes: u64,
    /// The last checkpoint. Its `applied_bytes` never exceed those of `pending` or of the last applied entry.
    last: Mark,
    /// The checkpoint that the applier works on, from its request to its report. There is one at a time.
    pending: Option<Mark>,
    /// How many checkpoints have old files that are not removed yet. The next checkpoint waits, because it may need
    /// their space or name.
    truncations: u32,
    /// The applied bytes when the state machine last declined to sync. `None` if it has not since the last checkpoint.
    declined_at: Option<u64>,
    failed: Option<Failed>,
    /// True if, at the last tick, the log needed a snapshot that keeps failing, and less than half of the disk reserve was free.
    is_out_of_room: bool,
    /// True if a checkpoint is due however little was written. The next finished checkpoint clears this.
    is_due: bool,
    /// The size of the snapshot that is being written, at the last tick.
    saved_bytes: u64,
    /// For how many ticks a snapshot that is requested, or that has failed and is awaited, has not grown.
    idle_ticks: u64,
    /// For how many ticks the thread that reads and truncates the log has had work, and has finished none.
    job_ticks: u64,
    /// True once writes have changed a copy of the state. This process then takes no more copies.
    has_unfrozen_copy: bool,
    /// The size of the last snapshot that this process has taken or installed, even if later checkpoints have none.
    state_bytes: u64,
    /// True while the applier has a `Work::Notify` in its queue.
    is_applier_awaited: bool,
}

impl Checkpoints {
    pub(crate) fn new(log_bytes: u64, volume_bytes: u64) -> Self {
        Self { log_bytes, volume_bytes, ..Self::default() }
    }

    pub(crate) fn reserve(&self) -> u64 {
        disk::reserve(self.log_bytes, self.volume_bytes)
    }

    /// The size of the last snapshot, or 0 if this process has seen none.
    pub(crate) fn snapshot_bytes(&self, state: &RaftState) -> u64 {
        state.log().file_bytes().unwrap_or(self.state_bytes)
    }

    /// The bytes of entries between two snapshots. The interval grows with the state, so that a snapshot costs no more than
    /// the writes before it.
    fn interval(&self, state: &RaftState) -> u64 {
        self.log_bytes.min(state.limits.bytes.logged / 4).max(state.log().file_bytes().unwrap_or(0))
    }

    /// The bytes of the entries since the last checkpoint.
    const fn grown_bytes(&self, state: &RaftState) -> u64 {
        state.applied.bytes - self.last.applied_bytes
    }

    fn is_due(&self, state: &RaftState) -> bool {
        self.grown_bytes(state) >= self.interval(state) || self.is_due
    }

    pub(crate) fn footprint(&self, state: &RaftState) -> Footprint {
        Footprint {
            unapplied: state.applied.bytes - state.progress.bytes(),
            uncommitted: if state.is_leader() { state.raft.raft.uncommitted_size() as u64 } else { 0 },
            cached: state.log().entries.bytes_in_memory(),
            logged: self.grown_bytes(state),
        }
    }

    /// True if the node accepts no writes, because of its state machine, its log or the disk.
    pub(crate) fn is_behind(&self, state: &RaftState) -> bool {
        self.is_state_behind(state) || state.limits.disk.is_some()
    }

    /// True if the queue of the state machine is full, or the log on disk.
    pub(crate) fn is_state_behind(&self, state: &RaftState) -> bool {
        let is_full = self.footprint(state).unapplied >= state.limits.bytes.unapplied;
        (is_full || self.is_log_full(state)) && Rule::LogIsBounded.holds()
    }

    /// The log fills up if a snapshot fails, or does not finish.
    fn is_log_full(&self, state: &RaftState) -> bool {
        let bytes_max = state.limits.bytes.logged.max(4 * self.interval(state));
        self.grown_bytes(state) >= bytes_max || self.is_out_of_room
    }

    /// The reason why this member accepts no more entries, or `None` if it accepts them.
    pub(crate) fn obstacle(&self, state: &RaftState) -> Option<Refusal> {
        match &self.failed {
            Some(failed) if self.is_log_full(state) => Some(Refusal::Snapshot(failed.cause.clone())),
            _ if state.limits.disk.is_some() => state.limits.disk.map(DiskTrouble::refusal),
            _ => self.is_behind(state).then_some(Refusal::Behind),
        }
    }

    /// Returns true if the applier must report when it has done the work so far, so that the node accepts entries again at once.
    pub(crate) fn await_applier(&mut self, state: &RaftState) -> bool {
        let is_needed = self.is_behind(state) && state.progress.bytes() < state.applied.bytes;
        is_needed && !mem::replace(&mut self.is_applier_awaited, true)
    }

    pub(crate) const fn note_applier_done(&mut self) {
        self.is_applier_awaited = false;
    }

    /// Returns the checkpoint to request now.
    pub(crate) fn request(
        &mut self,
        state: &RaftState,
        has_backups: bool,
        written: impl FnOnce() -> u64,
    ) -> Option<CheckpointRequest> {
        let is_wanted = state.log().take_snapshot_wanted();
        if self.is_changing() {
            return None;
        }
        let file = self.next(state, has_backups, is_wanted)?;
        let Position { index, term, bytes, .. } = state.applied;
        self.pending = Some(Mark { applied_bytes: bytes, written: written(), time: state.now.elapsed });
        let snapshot = SnapshotMeta { index, term, membership: Membership::clone(&state.membership) };
        let may_copy = !self.has_unfrozen_copy;
        Some(CheckpointRequest { snapshot, file, may_copy, reserve: self.reserve(), kept_replica: None })
    }

    /// The kind of checkpoint that is due, if any. `is_wanted` is true if raft-rs has asked for a snapshot and got none.
    fn next(&self, state: &RaftState, has_backups: bool, is_wanted: bool) -> Option<WithFile> {
        let has_file = state.log().file_bytes().is_some();
        let is_later = state.applied.index > state.log().snapshot_index();
        let may_write = self.failed.as_ref().is_none_or(|failed| state.now.elapsed >= failed.retry_at);
        // A checkpoint without a file removes the last file.
        let may_sync = || !(has_file && catch_up::is_snapshot_needed(state));
        let is_sync_due = match self.declined_at {
            Some(bytes) => state.applied.bytes - bytes >= self.log_bytes,
            None => self.is_due || self.grown_bytes(state) >= self.log_bytes,
        };
        if has_file && self.declined_at.is_none() && may_sync() && Rule::UnneededSnapshotIsRemoved.holds() {
            Some(WithFile::Never)
        } else if has_backups || may_write && is_wanted && (is_later || !has_file) {
            Some(WithFile::Always)
        } else if may_write && self.is_due(state) {
            Some(WithFile::UnlessSynced)
        } else {
            (is_sync_due && may_sync()).then_some(WithFile::Never)
        }
    }

    /// True from a snapshot that has failed until one succeeds.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// True while a snapshot file may be written or removed.
    pub(crate) const fn is_changing(&self) -> bool {
        self.pending.is_some() || self.truncations > 0
    }

    /// For how many ticks a follower has waited for a snapshot that fails or does not grow, or for entries from the disk.
    pub(crate) fn hang_ticks(&self, state: &RaftState) -> u64 {
        if catch_up::is_snapshot_awaited(state) {
            self.idle_ticks.max(self.job_ticks)
        } else if state.log().is_fetching() {
            self.job_ticks
        } else {
            0
        }
    }

    /// `written` is `Usage::written` of the log. `has_less_free(n)` returns true if the volume has less than `n` bytes free.
    pub(crate) fn tick(&mut self, state: &RaftState, written: u64, has_less_free: impl FnOnce(u64) -> bool) {
        let saved = state.progress.saving.bytes();
        let has_failed = self.failed.is_some();
        let is_idle = mem::replace(&mut self.saved_bytes, saved) == saved;
        // An attempt that grows and then fails is no progress.
        let hangs = has_failed && catch_up::is_snapshot_awaited(state) || is_idle && self.pending.is_some();
        self.idle_ticks = if hangs { self.idle_ticks + u64::from(is_idle) } else { 0 };
        self.job_ticks += u64::from(self.truncations > 0 || state.log().is_fetching());
        let written_since = written.saturating_sub(self.last.written);
        let has_new_entries = state.applied.index > state.log().snapshot_index();
        self.is_due |= written_since >= DISK_INTERVAL_MIN.max(self.interval(state)) && has_new_entries;
        // A state machine that syncs needs no snapshot to truncate the log.
        self.is_out_of_room = has_failed
            && self.declined_at.is_some()
            && self.is_due(state)
            && has_less_free(self.reserve() / 2);
    }

    /// The entries since the checkpoint will soon be flushed to this shard's own log, unless a checkpoint covers them.
    pub(crate) fn note_flush_is_near(&mut self, state: &RaftState) {
        let cost = state.log().file_bytes().unwrap_or(0).max(WORTHWHILE_BLOCKS * limits().block_bytes);
        self.is_due |= self.grown_bytes(state) >= cost;
    }

    /// The file of the last checkpoint is missing or damaged.
    pub(crate) const fn note_lost(&mut self) {
        self.is_due = true;
    }

    /// The applier has reported on the pending checkpoint. Returns the mark of its request.
    const fn take_pending(&mut self) -> Mark {
        self.pending.take().expect("the applier reports on a checkpoint that was requested")
    }

    /// The state machine cannot sync, and the request wanted no file.
    pub(crate) const fn note_declined(&mut self) {
        self.declined_at = Some(self.take_pending().applied_bytes);
    }

    pub(crate) fn note_failed(&mut self, cause: String, now: Duration) {
        let count = self.failed.as_ref().map_or(0, |failed| failed.count);
        let retry_at = now + FAILURE_PAUSE * (1 << count.min(PAUSE_DOUBLINGS_MAX));
        self.failed = Some(Failed { cause, count: count.saturating_add(1), retry_at });
        self.take_pending();
    }

    pub(crate) const fn note_unfrozen_copy(&mut self) {
        self.has_unfrozen_copy = true;
        self.take_pending();
    }

    /// The applier has finished the checkpoint. Returns its request's mark.
    pub(crate) fn note_finished(&mut self, checkpoint: &Checkpoint) -> Mark {
        if checkpoint.file_bytes.is_some() {
            self.failed = None;
        }
        self.take_pending()
    }

    /// The log has a new checkpoint, taken or installed. Returns what its truncation keeps.
    pub(crate) fn truncate(&mut self, state: &RaftState, mark: Mark) -> Keep {
        self.last = mark;
        self.truncations += 1;
        self.declined_at = None;
        self.is_out_of_room = false;
        self.is_due = false;
        self.state_bytes = self.snapshot_bytes(state);
        let bytes_max = limits().catch_up_bytes_min.max(4 * self.log_bytes.max(self.state_bytes));
        Keep {
            from: catch_up::first_to_keep(state, self.state_bytes),
            bytes_min: self.log_bytes / 4,
            bytes_max: bytes_max.min(self.volume_bytes / VOLUME_DIVISOR).min(state.limits.bytes.logged),
        }
    }

    pub(crate) fn note_job(&mut self, done: &Done) {
        self.job_ticks = 0;
        if matches!(done, Done::Truncated(_)) {
            assert!(self.truncations > 0, "a truncation has finished that was not submitted");
            self.truncations -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG_BYTES: u64 = 1_000;

    fn request(checkpoints: &mut Checkpoints, state: &RaftState, has_backups: bool) -> Option<WithFile> {
        checkpoints.request(state, has_backups, || 0).map(|request| request.file)
    }

    #[test]
    fn one_checkpoint_follows_each_interval_and_waits_for_the_last_truncation() {
        let mut checkpoints = Checkpoints::new(LOG_BYTES, 1 << 30);
        let mut state = RaftState::follower();
        state.applied.bytes = LOG_BYTES - 1;
        assert!(request(&mut checkpoints, &state, false).is_none());
        state.applied.bytes += 1;
        assert!(request(&mut checkpoints, &state, false) == Some(WithFile::UnlessSynced));
        assert!(request(&mut checkpoints, &state, true).is_none());
        let mark = checkpoints.note_finished(&Checkpoint::default());
        assert_eq!(checkpoints.truncate(&state, mark).from, u64::MAX);
        assert!(request(&mut checkpoints, &state, true).is_none());
        checkpoints.note_job(&Done::Truncated(1));
        assert!(request(&mut checkpoints, &state, false).is_none());
        assert!(request(&mut checkpoints, &state, true) == Some(WithFile::Always));
    }

    #[test]
    fn a_failed_snapshot_is_retried_after_a_pause_and_named_once_the_log_is_full() {
        let mut checkpoints = Checkpoints::new(LOG_BYTES, 0);
        let mut state = RaftState::follower();
        state.limits.bytes.logged = 4 * LOG_BYTES;
        state.applied.bytes = LOG_BYTES;
        for pause in [10, 20] {
            assert!(request(&mut checkpoints, &state, false) == Some(WithFile::UnlessSynced));
            checkpoints.note_failed("no room".to_owned(), state.now.elapsed);
            state.pass(pause - 1);
            if request(&mut checkpoints, &state, false) == Some(WithFile::Never) {
                checkpoints.note_declined();
            }
            assert!(!checkpoints.is_changing());
            state.pass(1);
        }
        assert_eq!(checkpoints.obstacle(&state), None);
        state.applied.bytes = 4 * LOG_BYTES;
        assert_eq!(checkpoints.obstacle(&state), Some(Refusal::Snapshot("no room".to_owned())));
        assert!(checkpoints.await_applier(&state) && !checkpoints.await_applier(&state));
    }
}
