//! When the node makes its state durable, how much of the log it keeps then, and when it takes no more entries.

use std::mem;
use std::time::Duration;

use raft::ProgressState;

use super::warnings::Warning;
use super::{ELECTION_TICKS, Node};
use crate::StateMachine;
use crate::applier::{FREEZE_COPY, Work};
use crate::rules::Rule;
use crate::store::record::{Checkpoint, Snapshot};
use crate::store::segments::{Job, Keep};

/// A member takes no more entries while twice `Config::log_bytes`, and at least this, wait for its state machine.
const UNAPPLIED_BYTES_MIN: u64 = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// For a member that catches up, a leader keeps four intervals of its log, and at least this.
const CATCH_UP_BYTES_MIN: u64 = if cfg!(test) { 64 << 10 } else { 256 << 20 };

/// That part of the log, and the part after the checkpoint, each take at most this share of the volume.
const VOLUME_DIVISOR: u64 = 4;

/// Single writes take a block each. A checkpoint is also due when they have filled an interval, and at least this, on disk.
const DISK_INTERVAL_MIN: u64 = 4 << 20;

/// The log is kept for a silent member for an election timeout, and a second more for so many bytes of the last snapshot.
const BYTES_PER_SECOND: u64 = 10 << 20;

/// A snapshot hangs if it has not grown for so long. That doubles with each leadership transfer that it causes, because
/// a large state may take long before its first byte, at every member.
const HANG_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Checkpoints {
    /// `Applied::bytes`, and the bytes that were written to the disk, at the last checkpoint.
    applied_bytes: u64,
    written: u64,
    /// The same for the checkpoint that is under way, and when it was requested.
    pending: Option<(u64, u64, Duration)>,
    /// One is due however little was written.
    pub(super) is_due: bool,
    /// The size of that snapshot at the last tick, and for how many ticks it has not grown.
    saved_bytes: u64,
    idle_ticks: u64,
    pub(super) hangs: u32,
    has_unfrozen_copy: bool,
    /// The size of the last snapshot, even if later checkpoints have none.
    state_bytes: u64,
    /// The applier will report when it has done the work so far.
    pub(super) is_applier_awaited: bool,
}

impl<S: StateMachine> Node<S> {
    /// The bytes of entries between two checkpoints. A snapshot costs no more than the writes before it.
    fn interval(&self) -> u64 {
        self.log_bytes.max(self.raft.store().file_bytes.unwrap_or(0))
    }

    /// True if the queue of the state machine is full, or the log on disk because a snapshot does not finish.
    pub(super) fn is_behind(&self) -> bool {
        let unapplied = self.applied.bytes - self.progress.bytes();
        let on_disk = self.applied.bytes - self.checkpoints.applied_bytes;
        let is_full = unapplied >= UNAPPLIED_BYTES_MIN.max(2 * self.log_bytes)
            || on_disk >= (self.volume_bytes / VOLUME_DIVISOR).max(4 * self.interval());
        is_full && Rule::LogIsBounded.holds()
    }

    pub(super) fn checkpoint_if_due(&mut self) {
        if self.is_behind()
            && !self.checkpoints.is_applier_awaited
            && self.progress.bytes() < self.applied.bytes
        {
            self.checkpoints.is_applier_awaited = true;
            self.work.push(Work::Notify);
        }
        let log = self.raft.store();
        let needs_file = log.is_snapshot_wanted.take()
            && (self.applied.index > log.snapshot_index() || log.file_bytes.is_none())
            || !self.backups.waiting.is_empty();
        let has_grown = self.applied.bytes - self.checkpoints.applied_bytes >= self.interval();
        if (needs_file || has_grown || self.checkpoints.is_due) && self.checkpoints.pending.is_none() {
            self.checkpoints.pending =
                Some((self.applied.bytes, self.store.usage().written, self.now.elapsed));
            self.backups.begin();
            let membership = self.membership.clone();
            let snapshot = Snapshot { index: self.applied.index, term: self.applied.term, membership };
            self.work.push(Work::Checkpoint {
                snapshot,
                needs_file,
                may_copy: !self.checkpoints.has_unfrozen_copy,
            });
        }
    }

    /// True if a follower waits for a snapshot that makes no progress.
    pub(super) fn snapshot_hangs(&self) -> bool {
        let first = self.raft.store().entries.first();
        self.checkpoints.idle_ticks >> self.checkpoints.hangs.min(u64::BITS - 1)
            >= self.ticks_in(HANG_TIME) as u64
            && self.followers().any(|(id, next)| next < first && self.responds(id))
    }

    pub(super) fn tick_checkpoints(&mut self) {
        let (checkpoints, saved) = (&mut self.checkpoints, self.progress.saved_bytes());
        let is_idle =
            mem::replace(&mut checkpoints.saved_bytes, saved) == saved && checkpoints.pending.is_some();
        checkpoints.idle_ticks = if is_idle { checkpoints.idle_ticks + 1 } else { 0 };

        let written = self.store.usage().written.saturating_sub(self.checkpoints.written);
        self.checkpoints.is_due |= written >= DISK_INTERVAL_MIN.max(self.interval())
            && self.applied.index > self.raft.store().snapshot_index();
    }

    pub(super) fn stop_copying(&mut self) {
        let problem = "writes have changed the copy of the state, so they wait for each snapshot from now on";
        self.warnings.log(Warning::CopyIsNotFrozen, self.now, || format!("{problem}: {FREEZE_COPY}"));
        self.checkpoints.has_unfrozen_copy = true;
        self.checkpoints.pending = None;
        self.backups.retry();
    }

    /// The applier has finished a checkpoint. It counts unless a later snapshot was installed meanwhile.
    pub(super) fn finish_checkpoint(&mut self, checkpoint: Checkpoint) {
        let (applied_bytes, written, began) =
            self.checkpoints.pending.take().expect("a checkpoint was requested");
        let index = checkpoint.snapshot.index;
        if let Some(bytes) = checkpoint.file_bytes {
            let took = self.now.elapsed - began;
            slog::info!(
                self.warnings.logger,
                "snapshot {} has {} bytes, and took {:.1?}",
                index,
                bytes,
                took
            );
            self.network.metrics().into_iter().for_each(|metrics| metrics.observe_snapshot(took, bytes));
        }
        if index < self.raft.store().snapshot_index() {
            return self.backups.retry();
        }
        self.answer_backups(&checkpoint);
        self.raft.mut_store().set_checkpoint(&checkpoint);
        self.truncate_log(checkpoint, applied_bytes, written);
        // The file must be open for its transfer before the next checkpoint can remove it.
        let first = self.raft.store().entries.first();
        let waiting: Vec<_> = self.followers().filter(|(_, next)| *next < first).map(|(id, _)| id).collect();
        waiting.into_iter().for_each(|id| self.raft.raft.send_append(id));
    }

    /// Has the checkpoint written to the manifest, and the files before it removed.
    pub(super) fn truncate_log(&mut self, checkpoint: Checkpoint, applied_bytes: u64, written: u64) {
        let state_bytes = checkpoint.file_bytes.unwrap_or(self.checkpoints.state_bytes);
        self.checkpoints =
            Checkpoints { applied_bytes, written, is_due: false, state_bytes, ..self.checkpoints };
        // A member that is receiving a large snapshot would otherwise need another one afterwards, again and again.
        let ticks = ELECTION_TICKS + self.ticks_in(Duration::from_secs(state_bytes / BYTES_PER_SECOND));
        let first = self.raft.store().entries.first();
        let needed =
            self.followers().filter(|(id, next)| *next >= first && self.was_heard_within(*id, ticks));
        let keep = Keep {
            from: needed.map(|(_, next)| next).min().unwrap_or(u64::MAX),
            bytes_min: self.log_bytes / 4,
            bytes_max: CATCH_UP_BYTES_MIN
                .max(4 * self.log_bytes.max(state_bytes))
                .min(self.volume_bytes / VOLUME_DIVISOR),
        };
        self.store.submit(Job::Checkpoint(checkpoint, keep));
    }

    /// At the leader, each other member with the first entry that it may need.
    fn followers(&self) -> impl Iterator<Item = (u64, u64)> {
        let others = self.raft.raft.prs().iter().filter(|(id, _)| self.is_leader() && **id != self.id());
        let mut followers: Vec<_> = others
            .map(|(id, progress)| match progress.state {
                ProgressState::Probe => (*id, progress.next_idx),
                ProgressState::Replicate => (*id, progress.matched + 1),
                ProgressState::Snapshot => (*id, progress.pending_snapshot + 1),
            })
            .collect();
        followers.sort_unstable();
        followers.into_iter()
    }
}
