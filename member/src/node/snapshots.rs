//! When the node takes a snapshot, and what it does when one cannot be sent.

use raftring::SnapshotStatus;

use super::warnings::Warning;
use super::{BEHIND_FACTOR, CATCH_UP_BYTES_MIN, Node};
use crate::applier::{FREEZE_COPY, Work};
use crate::rules::Rule;
use crate::store::record::Snapshot;
use crate::{Failure, StateMachine};

/// The pause after a failed transfer begins at two ticks, and doubles up to 2 to this power.
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// The snapshot file is looked for every so many ticks.
const CHECK_TICKS: u64 = 10;

impl<S: StateMachine> Node<S> {
    /// A snapshot request passes through the applier's queue, so this bounds both that queue and the log.
    pub(super) fn is_behind(&self) -> bool {
        self.applied.bytes - self.snapshot_bytes >= BEHIND_FACTOR * self.log_bytes
            && Rule::LogIsBounded.holds()
    }

    pub(super) fn snapshot_if_due(&mut self) {
        let log = self.raft.store();
        let is_wanted =
            log.is_snapshot_wanted.take() || self.applied.bytes - self.snapshot_bytes >= self.log_bytes;
        let is_due = log.is_snapshot_lost || is_wanted && self.applied.index > log.snapshot_index();
        if is_due && self.pending_snapshot_bytes.is_none() {
            self.pending_snapshot_bytes = Some(self.applied.bytes);
            let membership = self.membership.clone();
            let snapshot = Snapshot { index: self.applied.index, term: self.applied.term, membership };
            self.work.push(Work::Snapshot { snapshot, may_copy: self.may_copy });
        }
    }

    pub(super) fn stop_copying(&mut self) {
        let problem = "writes have changed the copy of the state, so they wait for each snapshot from now on";
        self.warnings.log(Warning::CopyIsNotFrozen, self.now, || format!("{problem}: {FREEZE_COPY}"));
        self.may_copy = false;
        self.pending_snapshot_bytes = None;
    }

    /// Shortens the log after a snapshot was taken, unless a later snapshot was installed meanwhile.
    pub(super) fn compact(&mut self, snapshot: Snapshot) -> Result<(), Failure> {
        let bytes = self.pending_snapshot_bytes.take().expect("a snapshot was requested");
        let current = self.raft.store().snapshot_index();
        if snapshot.index == current {
            self.raft.mut_store().is_snapshot_lost = false;
        } else if snapshot.index > current {
            self.snapshot_bytes = bytes;
            // A member that is receiving a large state would otherwise need another one afterwards, again and again.
            let lags = |id: &u64| self.matched(*id) < snapshot.index && self.responds(*id);
            let is_needed = self.is_leader() && self.peers.keys().any(lags);
            let kept_bytes = match is_needed {
                true => CATCH_UP_BYTES_MIN.max(BEHIND_FACTOR * self.log_bytes),
                false => self.log_bytes / 4,
            };
            let record = self.raft.mut_store().compact(snapshot, kept_bytes);
            self.compactions.push(self.store.begin_persist(record)?);
            self.compactions_begun += 1;
        }
        Ok(())
    }

    /// The file of this snapshot is missing or damaged. The state machine can write another one.
    pub(super) fn lose_snapshot(&mut self, index: u64) {
        if index == self.raft.store().snapshot_index() && Rule::LostSnapshotIsReplaced.holds() {
            let text =
                || format!("snapshot {index} is missing or damaged, so a new one is taken: check the disk");
            self.warnings.log(Warning::SnapshotIsLost, self.now, text);
            self.raft.mut_store().is_snapshot_lost = true;
        }
    }

    /// raft-rs would send the next snapshot at the next heartbeat, however often the transfer fails.
    pub(super) fn note_transfer(&mut self, to: u64, status: SnapshotStatus) {
        let Some(contact) = self.peers.get_mut(&to).map(|peer| &mut peer.contact) else { return };
        if status == SnapshotStatus::Finish {
            contact.snapshot_failures = 0;
            return;
        }
        contact.snapshot_failures = PAUSE_DOUBLINGS_MAX.min(contact.snapshot_failures + 1);
        contact.snapshot_pause = 1 << contact.snapshot_failures;
        self.raft.mut_store().withheld.insert(to);
        if contact.snapshot_failures == PAUSE_DOUBLINGS_MAX {
            let url = &self.membership.members[&to].url;
            let text =
                || format!("{url} needs a snapshot, and the transfers fail: see its log, and the events");
            self.warnings.log(Warning::SnapshotIsNotSent, self.now, text);
        }
    }

    pub(super) fn tick_snapshots(&mut self) {
        self.raft.mut_store().withheld.retain(|id| {
            let pause = self.peers.get_mut(id).map(|peer| &mut peer.contact.snapshot_pause);
            pause.is_some_and(|pause| {
                *pause = pause.saturating_sub(1);
                *pause > 0
            })
        });
        // Without the file this member could not start again.
        let index = self.raft.store().snapshot_index();
        if index > 0
            && self.ticks.is_multiple_of(CHECK_TICKS)
            && self.store.has_snapshot(index).is_ok_and(|has| !has)
        {
            self.lose_snapshot(index);
        }
    }
}
