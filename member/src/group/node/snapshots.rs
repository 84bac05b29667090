//! The life of a node's snapshots: requested from the applier, sent to followers, received from a leader, and read by backups.
//!
//! [`Checkpoints`] decides when a checkpoint is due. This part carries that out, and keeps the log, the files
//! and the backups in step.

use raft::eraftpb::HardState;
use raftring::SnapshotStatus;
use raftring::raft_rs::{self, SnapshotOutcome};

use crate::apply::progress::Position;
use crate::apply::saving::FREEZE_COPY;
use crate::apply::work::{Report, WithFile, Work};
use crate::group::calls::backups::{Backups, Wanted};
use crate::group::health::state_watch::HANG_TIME;
use crate::group::ports::{Executor, OwnDisk};
use crate::group::raft_state::RaftState;
use crate::group::storage::catch_up;
use crate::group::storage::checkpoints::{Checkpoints, Mark};
use crate::group::warnings::Warning;
use crate::pending::Reply;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::Checkpoint;
use crate::wal::manifest::Manifest;
use crate::wal::segments::{Done, Job};
use crate::wire::hello::Identity;
use crate::{Backup, Failure, StateMachine};

/// The ticks between two checks that the snapshot file exists. The member could not restart without that file.
const FILE_CHECK_TICKS: u64 = 10;

pub(super) struct Snapshots {
    checkpoints: Checkpoints,
    backups: Backups,
    /// True from the installation of a snapshot until the state machine has restored it.
    is_restoring: bool,
}

impl Snapshots {
    pub(super) fn new(log_bytes: u64, volume_bytes: u64) -> Self {
        Self {
            checkpoints: Checkpoints::new(log_bytes, volume_bytes),
            backups: Backups::default(),
            is_restoring: false,
        }
    }

    pub(super) const fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    pub(super) const fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    pub(super) const fn has_backups(&self) -> bool {
        !self.backups.is_empty()
    }

    /// Adds a backup whose read index is confirmed.
    pub(super) fn add_backup(&mut self, state: &RaftState, reply: Reply<Backup>, wanted: Wanted) {
        self.backups.add(reply, wanted, state.applied.index);
    }

    /// The state machine hangs, so the callers should ask another member.
    pub(super) fn refuse_unreached_backups(&mut self, state: &RaftState) {
        self.backups.refuse_after(state.progress.index());
    }

    pub(super) fn note_flush_is_near(&mut self, state: &RaftState) {
        self.checkpoints.note_flush_is_near(state);
    }

    pub(super) fn note_job(&mut self, done: &Done) {
        self.checkpoints.note_job(done);
    }

    pub(super) fn tick<S: StateMachine>(&mut self, state: &mut RaftState, executor: &mut dyn Executor<S>) {
        self.update_withheld(state);
        let written = written_bytes(executor);
        self.checkpoints.tick(state, written, |bytes| executor.free_bytes().is_ok_and(|free| free < bytes));
        if let Some(disk) = executor.own_disk() {
            self.check_files(state, disk);
        }
    }

    fn check_files(&mut self, state: &mut RaftState, disk: &mut dyn OwnDisk) {
        let index = state.log().snapshot_index();
        let is_check_due = state.ticks.is_multiple_of(FILE_CHECK_TICKS) && state.log().file_bytes().is_some();
        if is_check_due && matches!(disk.has_snapshot(index), Ok(false)) {
            self.note_lost_file(state, index);
        }
        if disk.cancel_backups(self.checkpoints.reserve()) {
            let text = "a backup is cancelled, because writes need its space: make room on the disk";
            state.warn(Warning::BackupIsCancelled, || text.to_owned());
        }
    }

    /// The snapshot file at this index is missing or damaged. If the log still needs that file, the state machine writes another.
    pub(super) fn note_lost_file(&mut self, state: &mut RaftState, index: u64) {
        if state.raft.mut_store().lose_file(index) {
            state.warn(Warning::SnapshotIsLost, || {
                format!("snapshot {index} is missing or damaged, so a new one is taken: check the disk")
            });
            self.checkpoints.note_lost();
        }
    }

    // Taking checkpoints.

    /// Adds the requests that are due to the applier's `work`.
    pub(super) fn request_checkpoint<S: StateMachine>(
        &mut self,
        state: &RaftState,
        executor: &mut dyn Executor<S>,
        work: &mut Vec<Work<S>>,
    ) {
        self.backups.refuse_if_withheld(&state.progress);
        if self.checkpoints.await_applier(state) {
            work.push(Work::Notify);
        }
        if let Some(request) =
            self.checkpoints.request(state, self.backups.is_waiting(), || written_bytes(executor))
        {
            if request.file == WithFile::Always {
                self.backups.begin();
            }
            work.push(Work::Checkpoint(Box::new(request)));
        }
    }

    pub(super) fn handle_report<S: StateMachine>(
        &mut self,
        state: &mut RaftState,
        executor: &mut dyn Executor<S>,
        identity: &Identity,
        report: Report,
    ) {
        match report {
            Report::Checkpoint(checkpoint) => self.finish_checkpoint(state, executor, identity, *checkpoint),
            Report::NotSynced => self.checkpoints.note_declined(),
            Report::Notified => self.checkpoints.note_applier_done(),
            Report::SnapshotFailed(cause) => {
                state.warn(Warning::SnapshotFails, || format!("a snapshot has failed: {cause}"));
                if let Some(metrics) = executor.metrics() {
                    metrics.count_snapshot_failure();
                }
                self.backups.refuse(&cause);
                self.checkpoints.note_failed(cause, state.now.elapsed);
            }
            Report::CopyIsNotFrozen => {
                let problem =
                    "writes have changed the copy of the state, so they wait for each snapshot from now on";
                state.warn(Warning::CopyIsNotFrozen, || format!("{problem}: {FREEZE_COPY}"));
                self.checkpoints.note_unfrozen_copy();
                self.backups.retry();
            }
            Report::Restored => self.is_restoring = false,
        }
    }

    /// Makes the applier's checkpoint the base of the log, unless a later snapshot was installed meanwhile.
    fn finish_checkpoint<S: StateMachine>(
        &mut self,
        state: &mut RaftState,
        executor: &mut dyn Executor<S>,
        identity: &Identity,
        checkpoint: Checkpoint,
    ) {
        let mark = self.checkpoints.note_finished(&checkpoint);
        let index = checkpoint.snapshot.index;
        if let Some(bytes) = checkpoint.file_bytes {
            let took = state.now.elapsed - mark.time;
            slog::info!(state.logger(), "snapshot {} has {} bytes, and took {:.1?}", index, bytes, took);
            if let Some(metrics) = executor.metrics() {
                metrics.observe_snapshot(took, bytes);
            }
        }
        if index < state.log().snapshot_index() {
            self.backups.retry();
            return;
        }
        self.backups.answer(identity, &checkpoint, &state.progress, || executor.open_snapshot(index));
        state.raft.mut_store().set_checkpoint(&checkpoint);
        self.truncate_log(state, executor, MemberBase { identity: identity.clone(), checkpoint }, mark);
        // The transfers begin now, because the file must be open before the next checkpoint can remove it.
        let waiting: Vec<_> = catch_up::beyond_log(state).collect();
        for follower in waiting {
            state.raft.raft.send_append(follower);
        }
    }

    /// Submits the job that writes the log's new base to the manifest, and removes the files before it.
    fn truncate_log<S: StateMachine>(
        &mut self,
        state: &RaftState,
        executor: &mut dyn Executor<S>,
        base: MemberBase,
        mark: Mark,
    ) {
        let keep = self.checkpoints.truncate(state, mark);
        executor.submit(Job::Truncate(Box::new(base), keep));
    }

    // Receiving snapshots.

    /// Replaces the log by a received snapshot. The caller must then have the applier restore the checkpoint.
    pub(super) fn install<S: StateMachine>(
        &mut self,
        state: &mut RaftState,
        executor: &mut dyn Executor<S>,
        base: MemberBase,
        hard_state: Option<&HardState>,
    ) -> Result<(), Failure> {
        state.raft.mut_store().install(&base.checkpoint, hard_state);
        executor.install_with_barrier(Manifest::new(base.clone(), state.log().hard_state()))?;
        let applied_bytes = state.applied.bytes;
        let applied = Position::of(&base.checkpoint, applied_bytes);
        self.truncate_log(state, executor, base, Mark { applied_bytes, ..Mark::default() });
        state.applied = applied;
        self.is_restoring = true;
        Ok(())
    }

    /// True if the received snapshot file at this index can be removed, after Raft has seen or missed its MsgSnap.
    pub(super) fn is_received_file_unused(&self, state: &RaftState, index: u64) -> bool {
        let is_base_of_log = index == state.log().snapshot_index() && state.log().file_bytes().is_some();
        match raft_rs::snapshot_outcome(&state.raft, index) {
            SnapshotOutcome::Accepted => false,
            // The file may be this member's own. The next checkpoint removes it.
            SnapshotOutcome::Applied => !is_base_of_log && !self.checkpoints.is_changing(),
            _ => true,
        }
    }

    // Sending snapshots.

    pub(super) fn has_snapshot_to_send(&self, state: &RaftState) -> bool {
        catch_up::is_snapshot_due(state) && !self.hangs(state) && !state.log().is_different()
    }

    /// True if a follower has waited for `HANG_TIME` for a snapshot or for old entries, without any progress.
    fn hangs(&self, state: &RaftState) -> bool {
        self.checkpoints.hang_ticks(state) >= state.ticks_in(HANG_TIME) as u64
    }

    /// Records the outcome of a snapshot transfer.
    pub(super) fn note_transfer(&self, state: &mut RaftState, to: u64, status: SnapshotStatus) {
        let keeps_failing = state.contacts.note_snapshot(to, status != SnapshotStatus::Finish);
        if keeps_failing {
            let url = state.membership.url_of(to);
            state.warn(Warning::SnapshotIsNotSent, || {
                format!("{url} needs a snapshot, and the transfers fail: see its log, and this one")
            });
        }
        self.update_withheld(state);
    }

    /// Tells the log which followers get no snapshot for now: those whose last transfer has failed, or all without a permit.
    pub(super) fn update_withheld(&self, state: &mut RaftState) {
        // A shard whose snapshot hangs holds no permit, and must still try again.
        let may_send = state.limits.may_send_snapshots || self.hangs(state);
        let RaftState { raft, contacts, .. } = state;
        let withheld = contacts.others().filter(|id| !may_send || contacts.contact(*id).snapshot_pause > 0);
        raft.mut_store().withhold_snapshots(withheld);
    }
}

/// The bytes that the node's log has written since the start. The writes of a shard go to the journal, and do not count.
fn written_bytes<S: StateMachine>(executor: &mut dyn Executor<S>) -> u64 {
    executor.own_disk().map_or(0, |disk| disk.usage().written)
}
