//! Takes periodic snapshots, and compacts the log up to what other members may need.

use std::time::{Duration, Instant};

use anyhow::Result;
use raft::eraftpb::SnapshotMetadata;

use super::Node;
use super::members::Kind;
use crate::inbox::Task;
use crate::logging;

/// Entries below a snapshot that are kept for members that lag behind a little: as many as in etcd.
const CATCH_UP_ENTRIES: u64 = 5_000;

/// A leader keeps entries that an etcd member lacks, because that member cannot read our snapshots. Beyond
/// this number they are compacted, and the member waits until an etcd member is the leader.
const KEPT_ENTRIES_MAX: u64 = 2_000_000;

/// The same limit in bytes on disk.
const KEPT_BYTES_MAX: u64 = 2 << 30;

/// Beyond this fraction of either limit, leadership is transferred to an etcd member.
const HAND_OVER_PART: u64 = 4;

/// The pause after a snapshot could not be written.
const RETRY: Duration = Duration::from_secs(10);

impl Node {
    pub(super) fn save_if_due(&mut self, now: Instant) {
        let index = self.state.applied();
        let is_due = index - self.raft.store().snapshot_metadata().index >= self.flags.snapshot_count;
        if !is_due || self.saving || self.accepting.is_some() || now < self.save_after {
            return;
        }
        let conf_state = Some(self.raft.raft.prs().conf().to_conf_state());
        let metadata = SnapshotMetadata {
            conf_state: conf_state.into(),
            index,
            term: self.state.applied_term(),
            ..SnapshotMetadata::default()
        };
        // Copies the map; keys and values are shared.
        let (snapshots, state) = (self.snapshots.clone(), self.state.clone());
        let save = move || snapshots.save(&state).map(|()| metadata);
        self.saving = self.snapshot_worker.run(save, Task::SnapshotSaved);
    }

    pub(super) fn snapshot_saved(&mut self, saved: Result<SnapshotMetadata>, now: Instant) -> Result<()> {
        self.saving = false;
        let metadata = match saved {
            Ok(metadata) => metadata,
            Err(error) => {
                logging::warn(format!("the snapshot could not be written: {error:#}"));
                self.save_after = now + RETRY;
                return Ok(());
            }
        };
        let index = metadata.index;
        // Otherwise a newer snapshot from another member was installed meanwhile.
        if index > self.raft.store().snapshot_metadata().index {
            let compact = self.compact_to(index);
            logging::info(format!("snapshot of the state at {index}; entries up to {compact} are compacted"));
            self.raft.mut_store().set_snapshot(metadata, compact)?;
            let purge = self.raft.store().purge();
            self.snapshot_worker.run(move || purge.run(), Task::LogPurged);
        }
        self.remove_old_snapshots()
    }

    /// Does nothing while a received snapshot is read: its file may exist already, and the log does not refer to it yet.
    pub(super) fn remove_old_snapshots(&self) -> Result<()> {
        if self.accepting.is_some() {
            return Ok(());
        }
        self.snapshots.keep_only(self.raft.store().snapshot_metadata().index)
    }

    /// The last entry that can be compacted below a snapshot.
    fn compact_to(&self, snapshot: u64) -> u64 {
        let wanted = snapshot.saturating_sub(CATCH_UP_ENTRIES);
        let needed = self.needed();
        if needed < wanted && self.exceeds_part(1) {
            logging::warn(format!(
                "the log is too long: compacting entries from {needed} on, which a member lacks"
            ));
            return wanted;
        }
        wanted.min(needed)
    }

    /// Entries beyond this index may be needed by another member.
    fn needed(&self) -> u64 {
        let leader = self.leader();
        if self.is_leader() {
            return self.needed_beyond().unwrap_or(u64::MAX);
        }
        match self.kinds.get(&leader) {
            // An etcd leader makes snapshots for all members.
            Some(Kind::Etcd(_)) => u64::MAX,
            Some(Kind::Ours) => {
                self.leader_needs.filter(|(id, _)| *id == leader).map_or(0, |(_, needed)| needed)
            }
            None => 0,
        }
    }

    pub(super) fn keeps_too_much(&self) -> bool {
        self.needed_beyond().is_some() && self.exceeds_part(HAND_OVER_PART)
    }

    /// Whether the log exceeds this fraction of its limits.
    fn exceeds_part(&self, part: u64) -> bool {
        let store = self.raft.store();
        store.len() > KEPT_ENTRIES_MAX / part || store.bytes() as u64 > KEPT_BYTES_MAX / part
    }
}
