//! Notices a state machine that hangs: it has entries to apply, and neither applies nor saves anything.

use std::time::Duration;

use crate::group::raft_state::RaftState;
use crate::rules::Rule;

/// A state machine, a snapshot or a disk read hangs if it has made no progress for this time.
pub(crate) const HANG_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct StateWatch {
    /// The last entry that the state machine must apply. A received snapshot does not count, because a restore may work for long
    /// without reading.
    due_index: u64,
    last_signs: SignsOfWork,
    idle_ticks: usize,
}

#[derive(Default, PartialEq)]
struct SignsOfWork {
    write_index: u64,
    saved_bytes: u64,
    unrestored_bytes: u64,
}

impl StateWatch {
    pub(crate) fn tick(&mut self, state: &RaftState, is_restoring: bool) {
        if !is_restoring {
            self.due_index = state.applied.index;
        }
        let progress = &state.progress;
        let signs = SignsOfWork {
            write_index: progress.write_index(),
            saved_bytes: progress.saving.bytes(),
            unrestored_bytes: progress.unrestored_bytes(),
        };
        let is_idle = progress.index() < self.due_index && signs == self.last_signs;
        self.idle_ticks = if is_idle { self.idle_ticks + 1 } else { 0 };
        self.last_signs = signs;
    }

    pub(crate) fn hangs(&self, state: &RaftState) -> bool {
        self.idle_ticks >= state.ticks_in(HANG_TIME) && Rule::HungStateIsNoticed.holds()
    }

    /// True while the state machine makes no progress, and it is too early to call that a hang.
    pub(crate) fn is_undecided(&self, state: &RaftState) -> bool {
        (1..state.ticks_in(HANG_TIME)).contains(&self.idle_ticks)
    }
}
