//! Sends snapshots to other members, and installs received snapshots.

use anyhow::{Context, Result};
use raft::eraftpb::{HardState, Snapshot};
use raftring::raftpb::Message;
use raftring::{MemberId, Raft, SnapshotStatus};

use super::Node;
use crate::inbox::Task;
use crate::logging;
use crate::state::State;

impl Node {
    /// Sends a MsgSnap of raft-rs with the file that it refers to. The transport reports the outcome to raft.
    pub(super) fn send_snapshot(&self, message: Message) {
        let (to, index) = (message.to(), message.snapshot_index());
        match self.snapshots.source(index) {
            Ok(source) => drop(self.transport.send_snapshot(message, source)),
            Err(error) => {
                logging::warn(format!("the snapshot {index} for {to:x} cannot be read: {error}"));
                self.inbox.report_snapshot(MemberId(to), SnapshotStatus::Failure);
            }
        }
    }

    /// Reads the file of a MsgSnap on the snapshot thread, before raft-rs gets the message.
    pub(super) fn snapshot_received(&mut self, message: Message) -> Result<()> {
        let index = message.snapshot_index();
        if index <= self.raft.raft.raft_log.committed {
            // raft-rs only reports to the sender which entries it has.
            self.snapshots.discard(&message);
            return self.step_raft(message);
        }
        if let Some(accepting) = self.accepting {
            // The sender resends the snapshot if it is still needed. A file of the same index is in use.
            if accepting != index {
                self.snapshots.discard(&message);
            }
            return Ok(());
        }
        logging::info(format!("a snapshot at {index} came from {:x}", message.from()));
        let snapshots = self.snapshots.clone();
        let accept = move || Ok(Box::new((snapshots.accept(&message)?, message)));
        self.accepting = self.snapshot_worker.run(accept, Task::SnapshotAccepted).then_some(index);
        Ok(())
    }

    pub(super) fn snapshot_accepted(&mut self, accepted: Result<Box<(State, Message)>>) -> Result<()> {
        let index = self.accepting.take().unwrap_or_default();
        match accepted {
            Ok(accepted) => {
                let (state, message) = *accepted;
                self.accepted = Some(state);
                self.step_raft(message)?;
                self.handle_ready()?;
                if self.accepted.take().is_none() {
                    return Ok(());
                }
                logging::info("raft ignored the snapshot");
            }
            Err(error) => logging::warn(format!("the snapshot at {index} is invalid: {error:#}")),
        }
        self.remove_old_snapshots()
    }

    /// Replaces the state with the accepted snapshot, when raft-rs asks for that.
    pub(super) fn install_snapshot(
        &mut self,
        snapshot: &Snapshot,
        hard_state: Option<&HardState>,
    ) -> Result<()> {
        let metadata = snapshot.get_metadata().clone();
        let index = metadata.index;
        let accepted = self.accepted.take().filter(|state| state.applied() == index);
        self.state = accepted.context("raft wants a snapshot that did not come")?;
        self.state.set_limits(super::lease_ttl_s_min(&self.flags), self.flags.max_learners);
        self.raft.mut_store().install(metadata, hard_state)?;
        self.snapshots.keep_only(index)?;
        logging::info(format!("installed the snapshot at {index}"));
        self.state.check()?;
        self.set_peers();
        Ok(())
    }
}
