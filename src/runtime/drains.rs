//! Decides which reader of a core may drain its socket: one after another, with time for all other tasks in between.
//!
//! Draining keeps a backlog from building up; it does not raise the rate. Without it the median latency is four times
//! as high in `perf/run.sh push --followers 16 --entry-size 1024 --entries-per-message 16` on two CPUs.
//!
//! Two rules protect heartbeats. Only one socket is drained at a time, so a heartbeat waits for fewer than 50 appends
//! instead of about 700 in `tests/transport/bulk.rs`. A core with few busy sockets does not drain, which halves the
//! median latency of heartbeats in `perf/run.sh snapshot --appends`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// More drains may begin for so long after the first one of a turn, so together they take little longer than one.
const OPEN_TIME: Duration = Duration::from_micros(200);

/// Turns without a drain between two with one. monoio polls its driver only after it has run every ready task twice, and
/// the readers that it wakes then run last.
const TURNS_BETWEEN: u32 = 2;

#[derive(Default)]
pub(crate) struct Drains {
    /// The numbers of the tickets, the oldest first.
    line: RefCell<VecDeque<u64>>,
    last_number: Cell<u64>,
    /// When the first of the latest drains began, and after how many more turns the next ones may begin.
    latest: Cell<Option<(Instant, u32)>>,
}

/// A place in the line, until it is dropped.
pub(crate) struct Ticket<'a>(&'a Drains, u64);

impl Drains {
    pub(crate) fn ticket(&self) -> Ticket<'_> {
        self.last_number.set(self.last_number.get() + 1);
        self.line.borrow_mut().push_back(self.last_number.get());
        Ticket(self, self.last_number.get())
    }

    pub(super) fn end_turn(&self) {
        self.latest.set(self.latest.get().and_then(|(began, turns)| Some((began, turns.checked_sub(1)?))));
    }
}

impl Ticket<'_> {
    /// Returns false if the reader must wait for a later turn.
    pub(crate) fn begin(&self, now: Instant) -> bool {
        let Self(drains, number) = self;
        if drains.line.borrow().front() != Some(number) {
            return false;
        }
        let (first, turns) = drains.latest.get().unwrap_or((now, TURNS_BETWEEN));
        drains.latest.set(Some((first, turns)));
        now < first + OPEN_TIME
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut line = self.0.line.borrow_mut();
        if let Ok(place) = line.binary_search(&self.1) {
            line.remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_asks_again_at_once_comes_last() {
        let (drains, now) = (Drains::default(), Instant::now());
        let [first, gone, second] = [(); 3].map(|()| drains.ticket());
        assert!(!second.begin(now) && first.begin(now));
        drop((first, gone));
        let (again, later) = (drains.ticket(), now + OPEN_TIME);
        for _ in 0..=TURNS_BETWEEN {
            assert!(!again.begin(later) && !second.begin(later));
            drains.end_turn();
        }
        assert!(!again.begin(later) && second.begin(later));
        drop(second);
        assert!(again.begin(later + OPEN_TIME / 2));
    }
}
