//! The queue of lines for the log thread.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, PoisonError};
use std::time::Duration;

use super::{Event, LogLine, TransportId};
use crate::sync::Mutex;

/// Limit on queued lines. A new line displaces the oldest, so that the log ends with the current state.
pub(super) const QUEUED_LINES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Queued>,
    is_writing: bool,
    is_closed: bool,
    lost: u64,
}

struct Queued {
    transport: TransportId,
    event: Event,
    left_out: u64,
}

impl LogQueue {
    pub(super) fn push(&self, line: &LogLine<'_>) {
        let queued = Queued { transport: line.transport, event: line.event.clone(), left_out: line.left_out };
        let mut state = self.state.lock();
        if state.lines.len() == QUEUED_LINES_MAX {
            state.lines.pop_front();
            state.lost += 1;
        }
        state.lines.push_back(queued);
        drop(state);
        self.changed.notify_all();
    }

    pub(super) fn lost(&self) -> u64 {
        self.state.lock().lost
    }

    /// Waits until all lines are written. Returns false on timeout.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        let waited = self.changed.wait_timeout_while(self.state.lock(), timeout, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Lets [`LogQueue::write_all`] return after the last line.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// The loop of the thread.
    pub(super) fn write_all(&self, write: impl Fn(&LogLine<'_>)) {
        let mut reported = 0;
        while let Some((Queued { transport, event, left_out }, lost)) = self.next() {
            let line =
                LogLine { level: event.level(), transport, event: &event, left_out, lost: lost - reported };
            // `eprintln!` panics if the reader of a pipe has exited.
            match catch_unwind(AssertUnwindSafe(|| write(&line))) {
                Ok(()) => reported = lost,
                Err(_) => self.state.lock().lost += 1,
            }
        }
    }

    /// Waits for the next line. Also returns the number of all lines that were lost before it.
    fn next(&self) -> Option<(Queued, u64)> {
        let mut state = self.state.lock();
        state.is_writing = false;
        self.changed.notify_all();
        let is_idle = |state: &mut State| state.lines.is_empty() && !state.is_closed;
        state = self.changed.wait_while(state, is_idle).unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front()?;
        state.is_writing = true;
        Some((line, state.lost))
    }
}
