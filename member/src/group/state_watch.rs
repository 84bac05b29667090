//! Notices a state machine that hangs: it has entries to apply, and neither applies nor saves anything.

use super::leadership::HANG_TIME;
use super::raft_state::RaftState;
use crate::rules::Rule;

#[derive(Default)]
pub(super) struct StateWatch {
    /// The last applied write and the saved bytes, at the last tick.
    write_index: u64,
    saved_bytes: u64,
    idle_ticks: usize,
}

impl StateWatch {
    /// A restore does not count, because it may work for long without reading.
    pub(super) fn tick(&mut self, state: &RaftState, is_restoring: bool) {
        let progress = &state.progress;
        let write_index = progress.write_index();
        let saved_bytes = progress.saving.bytes();
        let has_work = progress.index() < state.applied.index && !is_restoring;
        let is_idle = has_work && write_index == self.write_index && saved_bytes == self.saved_bytes;
        *self = Self { write_index, saved_bytes, idle_ticks: if is_idle { self.idle_ticks + 1 } else { 0 } };
    }

    pub(super) fn hangs(&self, state: &RaftState) -> bool {
        self.idle_ticks >= state.ticks_in(HANG_TIME) && Rule::HungStateIsNoticed.holds()
    }
}
