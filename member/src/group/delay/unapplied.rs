//! How long the committed entries of one group have waited for its state machine.

use std::collections::VecDeque;
use std::time::Duration;

use super::DelayMeter;
use super::recent_waits::STALL_SLOTS_MAX;
use crate::group::health::readiness::PATIENCE_TICKS;
use crate::group::raft_state::RaftState;
use crate::rules::Rule;

/// Commits that follow each other more closely share one time.
const RESOLUTION: Duration = Duration::from_millis(5);

/// Further commits share the last time, so their age is overstated. That takes a lag of several seconds.
const COMMITS_MAX: usize = 1_024;

#[derive(Default)]
pub(in crate::group) struct Unapplied {
    /// The commits that may not be applied yet, the oldest first.
    commits: VecDeque<Commit>,
    committed: u64,
    /// True if an entry was committed since the last tick.
    has_committed: bool,
    /// The write index at the last tick, and the ticks for which entries have waited without a change of it.
    write_index: u64,
    idle_ticks: u32,
    /// A replica counts as caught up before it has applied all of its backlog. The rest is excused for this many ticks.
    backlog_ticks: usize,
}

struct Commit {
    index: u64,
    time: Duration,
}

impl Unapplied {
    /// The node calls this at the end of each turn.
    pub(in crate::group) fn note_commit(&mut self, state: &RaftState) {
        let index = state.raft.raft.raft_log.committed;
        if index == self.committed {
            return;
        }
        self.committed = index;
        self.has_committed = true;
        let time = state.now.elapsed;
        let is_full = self.commits.len() >= COMMITS_MAX;
        match self.commits.back_mut() {
            Some(last) if is_full || time < last.time + RESOLUTION => last.index = index,
            _ => self.commits.push_back(Commit { index, time }),
        }
    }

    /// Returns the age of the oldest entry that waits. That also counts for the whole member, unless this replica only catches
    /// up, or hangs: one write that hangs at all replicas must not hide every other delay.
    pub(in crate::group) fn tick(
        &mut self,
        state: &RaftState,
        has_caught_up: bool,
        meter: &mut DelayMeter,
    ) -> Duration {
        while self.commits.front().is_some_and(|first| first.index <= state.progress.index()) {
            self.commits.pop_front();
        }
        let age = self.commits.front().map_or(Duration::ZERO, |first| state.now.elapsed - first.time);
        let write_index = state.progress.write_index();
        let is_idle = !age.is_zero() && write_index == self.write_index;
        self.idle_ticks = if is_idle { self.idle_ticks.saturating_add(1) } else { 0 };
        self.write_index = write_index;
        let has_backlog = !age.is_zero() && Rule::BacklogIsNoFault.holds();
        let ticks_left = if has_backlog { self.backlog_ticks.saturating_sub(1) } else { 0 };
        self.backlog_ticks = if has_caught_up { ticks_left } else { PATIENCE_TICKS };
        if self.backlog_ticks == 0 && self.idle_ticks < STALL_SLOTS_MAX {
            meter.note_state_wait(age);
        }
        if std::mem::take(&mut self.has_committed) {
            meter.note_load();
        }
        age
    }

    /// A received snapshot replaces the entries that have waited, and a restore may take long without a fault.
    pub(in crate::group) fn clear(&mut self) {
        self.commits.clear();
    }
}
