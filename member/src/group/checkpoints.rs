//! When the node makes its state durable, how much of the log it keeps then, and when it takes no more entries.

use std::mem;
use std::time::Duration;

use raft::ProgressState;
use raftring::metrics::MemberMetrics;

use super::node::Node;
use super::warnings::Warning;
use crate::StateMachine;
use crate::apply::saving::FREEZE_COPY;
use crate::apply::work::{CheckpointRequest, WithFile, Work};
use crate::disk::reserve;
use crate::limits::{ELECTION_TICKS, limits};
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::segments::{Job, Keep};

/// That part of the log, and the part after the checkpoint, each take at most this share of the volume.
const VOLUME_DIVISOR: u64 = 4;

/// Single writes take a block each. A checkpoint is also due when they have filled an interval, and at least this, on disk.
const DISK_INTERVAL_MIN: u64 = 4 << 20;

/// The log is kept for a silent member for an election timeout, and a second more for so many bytes of the last snapshot.
const BYTES_PER_SECOND: u64 = 10 << 20;

/// A snapshot hangs if it has not grown for so long. That doubles with each leadership transfer that it causes, because
/// a large state may take long before its first byte, at every member.
const HANG_TIME: Duration = Duration::from_secs(10);

/// The pause after a failed snapshot, which doubles so often. A backup does not wait for it.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// The snapshots that have failed since the last one that was written.
struct Failed {
    cause: String,
    count: u32,
    retry_at: Duration,
}

#[derive(Default)]
pub(super) struct Checkpoints {
    /// `Applied::bytes`, and the bytes that were written to the disk, at the last checkpoint.
    applied_bytes: u64,
    written: u64,
    /// The same for the checkpoint that is under way, and when it was requested.
    pending: Option<(u64, u64, Duration)>,
    /// The checkpoints whose old files are not yet removed. The next one waits for that, because it may need their room or name.
    truncations: u32,
    /// `Applied::bytes` when the state machine last declined to sync. `None` if it has not since the last checkpoint.
    declined_at: Option<u64>,
    failed: Option<Failed>,
    /// The log needs a snapshot that fails, and has used half of the reserve.
    is_out_of_room: bool,
    /// One is due however little was written.
    pub(super) is_due: bool,
    /// The size of that snapshot at the last tick, and for how many ticks it has not grown.
    saved_bytes: u64,
    idle_ticks: u64,
    /// For how many ticks the thread that reads and truncates the log has had work, and has finished none.
    pub(super) job_ticks: u64,
    pub(super) hangs: u32,
    has_unfrozen_copy: bool,
    /// The size of the last snapshot, even if later checkpoints have none.
    pub(super) state_bytes: u64,
    /// The applier will report when it has done the work so far.
    pub(super) is_applier_awaited: bool,
}

impl Checkpoints {
    /// Why the last snapshot has failed, if it has.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failed.as_ref().map(|failed| &*failed.cause)
    }
}

impl<S: StateMachine> Node<S> {
    /// The bytes of entries between two snapshots. A snapshot costs no more than the writes before it.
    fn interval(&self) -> u64 {
        self.log_bytes.max(self.raft.store().file_bytes.unwrap_or(0))
    }

    /// True if the queue of the state machine is full, or the log on disk.
    pub(super) fn is_behind(&self) -> bool {
        let unapplied = self.applied.bytes - self.progress.bytes();
        let is_full = unapplied >= limits().unapplied_bytes_min.max(2 * self.log_bytes) || self.is_log_full();
        is_full && Rule::LogIsBounded.holds()
    }

    /// That happens if a snapshot fails, or does not finish.
    pub(super) fn is_log_full(&self) -> bool {
        self.grown_bytes() >= (self.volume_bytes / VOLUME_DIVISOR).max(4 * self.interval())
            || self.checkpoints.is_out_of_room
    }

    /// The bytes of the entries since the last checkpoint.
    const fn grown_bytes(&self) -> u64 {
        self.applied.bytes - self.checkpoints.applied_bytes
    }

    fn is_checkpoint_due(&self) -> bool {
        self.grown_bytes() >= self.interval() || self.checkpoints.is_due
    }

    pub(super) fn checkpoint_if_due(&mut self) {
        if self.is_behind()
            && !self.checkpoints.is_applier_awaited
            && self.progress.bytes() < self.applied.bytes
        {
            self.checkpoints.is_applier_awaited = true;
            self.work.push(Work::Notify);
        }
        let is_wanted = self.raft.store().is_snapshot_wanted.take();
        if self.checkpoints.pending.is_none()
            && self.checkpoints.truncations == 0
            && let Some(file) = self.next_checkpoint(is_wanted)
        {
            self.checkpoints.pending =
                Some((self.applied.bytes, self.store.usage().written, self.now.elapsed));
            if file == WithFile::Always {
                self.backups.begin();
            }
            let membership = self.membership.clone();
            self.work.push(Work::Checkpoint(CheckpointRequest {
                snapshot: SnapshotMeta { index: self.applied.index, term: self.applied.term, membership },
                file,
                may_copy: !self.checkpoints.has_unfrozen_copy,
                reserve: reserve(self.log_bytes, self.volume_bytes),
            }));
        }
    }

    /// The checkpoint to request now. `is_wanted` says that raft has asked for a snapshot in vain.
    fn next_checkpoint(&self, is_wanted: bool) -> Option<WithFile> {
        let (log, Checkpoints { declined_at, failed, is_due, .. }) = (self.raft.store(), &self.checkpoints);
        let has_file = log.file_bytes.is_some();
        let may_write = failed.as_ref().is_none_or(|failed| self.now.elapsed >= failed.retry_at);
        // A checkpoint without a file removes the last file.
        let may_sync = || !(has_file && self.is_snapshot_needed());
        let is_sync_due = declined_at.map_or(*is_due || self.grown_bytes() >= self.log_bytes, |at| {
            self.applied.bytes - at >= self.log_bytes
        });
        if has_file && declined_at.is_none() && may_sync() && Rule::UnneededSnapshotIsRemoved.holds() {
            Some(WithFile::Never)
        } else if !self.backups.waiting.is_empty()
            || may_write && is_wanted && (self.applied.index > log.snapshot_index() || !has_file)
        {
            Some(WithFile::Always)
        } else if may_write && self.is_checkpoint_due() {
            Some(WithFile::UnlessSynced)
        } else {
            (is_sync_due && may_sync()).then_some(WithFile::Never)
        }
    }

    /// True if a follower receives a snapshot, or waits for one.
    fn is_snapshot_needed(&self) -> bool {
        let receives = |(id, progress): (&u64, &raft::Progress)| {
            progress.state == ProgressState::Snapshot && self.responds(*id)
        };
        self.is_leader() && self.raft.raft.prs().iter().any(receives) || self.is_snapshot_awaited()
    }

    fn is_snapshot_awaited(&self) -> bool {
        let first = self.raft.store().entries.first();
        self.followers().any(|(id, next)| next < first && self.responds(id))
    }

    /// True if a follower waits for a snapshot that fails or makes no progress, or for entries that the disk does not return.
    pub(super) fn catch_up_hangs(&self) -> bool {
        let Checkpoints { idle_ticks, job_ticks, hangs, .. } = self.checkpoints;
        let is_long = |ticks: u64| ticks >> hangs.min(u64::BITS - 1) >= self.ticks_in(HANG_TIME) as u64;
        is_long(idle_ticks.max(job_ticks)) && self.is_snapshot_awaited()
            || is_long(job_ticks) && self.is_fetching()
    }

    /// True if the file of the snapshot at this index may be this member's own.
    pub(super) fn may_own_snapshot(&self, index: u64) -> bool {
        let log = self.raft.store();
        let is_changing = self.checkpoints.pending.is_some() || self.checkpoints.truncations > 0;
        is_changing || index == log.snapshot_index() && log.file_bytes.is_some()
    }

    pub(super) fn tick_checkpoints(&mut self) {
        let (saved, has_failed) = (self.progress.saving.bytes(), self.checkpoints.failed.is_some());
        let is_idle = mem::replace(&mut self.checkpoints.saved_bytes, saved) == saved;
        // An attempt that grows and then fails is no progress.
        if has_failed && self.is_snapshot_awaited() || is_idle && self.checkpoints.pending.is_some() {
            self.checkpoints.idle_ticks += u64::from(is_idle);
        } else {
            self.checkpoints.idle_ticks = 0;
        }

        self.checkpoints.job_ticks += u64::from(self.checkpoints.truncations > 0 || self.is_fetching());

        let written = self.store.usage().written.saturating_sub(self.checkpoints.written);
        self.checkpoints.is_due |= written >= DISK_INTERVAL_MIN.max(self.interval())
            && self.applied.index > self.raft.store().snapshot_index();

        // A state machine that syncs needs no snapshot to truncate the log.
        self.checkpoints.is_out_of_room = has_failed
            && self.checkpoints.declined_at.is_some()
            && self.is_checkpoint_due()
            && self
                .store
                .free_bytes()
                .is_ok_and(|free| free < reserve(self.log_bytes, self.volume_bytes) / 2);
    }

    pub(super) fn sync_was_declined(&mut self) {
        self.checkpoints.declined_at =
            self.checkpoints.pending.take().map(|(applied_bytes, ..)| applied_bytes);
    }

    pub(super) fn snapshot_has_failed(&mut self, cause: String) {
        self.warnings.log(Warning::SnapshotFails, self.now, || format!("a snapshot has failed: {cause}"));
        self.network.metrics().into_iter().for_each(MemberMetrics::count_snapshot_failure);
        self.backups.refuse(&cause);
        let count = self.checkpoints.failed.as_ref().map_or(0, |failed| failed.count);
        let retry_at = self.now.elapsed + FAILURE_PAUSE * (1 << count.min(PAUSE_DOUBLINGS_MAX));
        self.checkpoints.failed = Some(Failed { cause, count: count.saturating_add(1), retry_at });
        self.checkpoints.pending = None;
    }

    /// The files before a checkpoint are removed, and the log on disk begins with entry `first` or an earlier one.
    pub(super) fn finish_truncation(&mut self, first: u64) {
        self.checkpoints.truncations -= 1;
        self.raft.mut_store().entries.truncate_disk(first);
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
            self.checkpoints.failed = None;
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
        let last = mem::take(&mut self.checkpoints);
        let state_bytes = checkpoint.file_bytes.unwrap_or(last.state_bytes);
        self.checkpoints = Checkpoints {
            applied_bytes,
            written,
            truncations: last.truncations + 1,
            declined_at: None,
            is_out_of_room: false,
            is_due: false,
            state_bytes,
            ..last
        };
        // A member that is receiving a large snapshot would otherwise need another one afterwards, again and again.
        let ticks = ELECTION_TICKS + self.ticks_in(Duration::from_secs(state_bytes / BYTES_PER_SECOND));
        let first = self.raft.store().entries.first();
        let needed =
            self.followers().filter(|(id, next)| *next >= first && self.was_heard_within(*id, ticks));
        let keep = Keep {
            from: needed.map(|(_, next)| next).min().unwrap_or(u64::MAX),
            bytes_min: self.log_bytes / 4,
            bytes_max: limits()
                .catch_up_bytes_min
                .max(4 * self.log_bytes.max(state_bytes))
                .min(self.volume_bytes / VOLUME_DIVISOR),
        };
        self.store.submit(Job::Truncate(
            Box::new(MemberBase { identity: self.identity.clone(), checkpoint }),
            keep,
        ));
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
