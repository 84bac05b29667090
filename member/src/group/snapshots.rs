//! What the node does when a snapshot cannot be sent.

use raftring::SnapshotStatus;

use super::node::Node;
use super::warnings::Warning;
use crate::StateMachine;
use crate::rules::Rule;

/// The pause after a failed transfer begins at two ticks, and doubles up to 2 to this power.
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// The snapshot file is looked for every so many ticks.
const CHECK_TICKS: u64 = 10;

impl<S: StateMachine> Node<S> {
    /// The file of this snapshot is missing or damaged. The state machine can write another one.
    pub(super) fn lose_snapshot(&mut self, index: u64) {
        let log = self.raft.mut_store();
        if index == log.snapshot_index() && log.file_bytes.is_some() && Rule::LostSnapshotIsReplaced.holds() {
            let text =
                || format!("snapshot {index} is missing or damaged, so a new one is taken: check the disk");
            self.warnings.log(Warning::SnapshotIsLost, self.now, text);
            log.file_bytes = None;
            self.checkpoints.is_due = true;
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
        if self.raft.store().file_bytes.is_some()
            && self.ticks.is_multiple_of(CHECK_TICKS)
            && self.store.has_snapshot(index).is_ok_and(|has| !has)
        {
            self.lose_snapshot(index);
        }
    }
}
