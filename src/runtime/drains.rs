//! Decides which reader of a core may drain its socket: one after another, with time for all other tasks in between.
//!
//! Draining keeps a backlog from building up; it does not raise the rate. Without it the median latency is four times
//! as high in `perf/run.sh push --followers 16 --entry-size 1024 --entries-per-message 16` on two CPUs.
//!
//! Two rules protect heartbeats. Only one socket is drained at a time, so a heartbeat waits for fewer than 50 appends
//! instead of about 700 in `tests/transport/bulk.rs`. A core with few busy sockets does not drain, which halves the
//! median latency of heartbeats in `perf/run.sh snapshot --appends`.
//!
//! A reader does not read while it waits. So after a long pause between two drains several readers drain together, or each would wait
//! for three long turns for every reader before it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// More drains may begin for so long after the first one of a turn, so together they take little longer than one.
const OPEN_TIME: Duration = Duration::from_micros(200);

/// Turns without a drain between two with one. monoio polls its driver only after it has run every ready task twice, and
/// the readers that it wakes then run last.
const TURNS_BETWEEN: u32 = 2;

/// Other work of this length admits one more reader, so the drains of a busy core get about a quarter of its time.
const PAUSE_PER_DRAIN: Duration = Duration::from_millis(3);

#[derive(Default)]
pub(crate) struct Drains {
    /// The numbers of the tickets, the oldest first.
    line: RefCell<VecDeque<u64>>,
    last_number: Cell<u64>,
    /// When the first of the latest drains began, and after how many more turns the next ones may begin.
    latest: Cell<Option<(Instant, u32)>>,
    /// Since then readers have waited, and no drain has begun.
    paused_at: Cell<Option<Instant>>,
    /// The tickets up to this number need not wait any longer.
    admitted: Cell<u64>,
}

/// A place in the line, until it is dropped.
pub(crate) struct Ticket<'a>(&'a Drains, u64);

impl Drains {
    pub(crate) fn ticket(&self) -> Ticket<'_> {
        self.last_number.set(self.last_number.get() + 1);
        self.line.borrow_mut().push_back(self.last_number.get());
        Ticket(self, self.last_number.get())
    }

    pub(super) fn end_turn(&self, now: Instant) {
        self.latest.set(self.latest.get().and_then(|(began, turns)| Some((began, turns.checked_sub(1)?))));
        let line = self.line.borrow();
        let paused_at = self.paused_at.take().unwrap_or(now);
        if line.is_empty() {
            return;
        }
        self.paused_at.set(Some(paused_at));
        let readers = now.saturating_duration_since(paused_at).div_duration_f64(PAUSE_PER_DRAIN) as usize;
        if let Some(last) = line.iter().take(readers).next_back() {
            self.admitted.set(*last);
        }
    }
}

impl Ticket<'_> {
    /// Returns false if the reader must wait for a later turn.
    pub(crate) fn begin(&self, now: Instant) -> bool {
        let Self(drains, number) = self;
        let (first, turns) = drains.latest.get().unwrap_or((now, TURNS_BETWEEN));
        let is_next = drains.line.borrow().front() == Some(number) && now < first + OPEN_TIME;
        let begins = is_next || *number <= drains.admitted.get();
        if begins {
            drains.latest.set(Some((first, turns)));
            drains.paused_at.set(None);
        }
        begins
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
            drains.end_turn(later);
        }
        assert!(!again.begin(later) && second.begin(later));
        drop(second);
        assert!(again.begin(later + OPEN_TIME / 2));
    }

    #[test]
    fn a_reader_waits_for_a_few_turns_and_a_few_milliseconds_for_each_other_reader() {
        const READERS: u32 = 64;
        const DRAIN: Duration = Duration::from_millis(1);
        for other_work in [10, 1_000, 2_900, 10_000, 100_000, 1_000_000].map(Duration::from_micros) {
            let drains = Drains::default();
            let mut now = Instant::now();
            let mut readers = Vec::from_iter((0..READERS).map(|_| (drains.ticket(), now)));
            let wait_max = 4 * other_work + READERS * (3 * PAUSE_PER_DRAIN + DRAIN);
            for _ in 0..1_000 {
                let began = now;
                // The tasks do not run in the order of the line.
                for (ticket, since) in readers.iter_mut().rev() {
                    assert!(now - *since <= wait_max, "{:?} with turns of {other_work:?}", now - *since);
                    if ticket.begin(now) {
                        now += DRAIN;
                        *ticket = drains.ticket();
                        *since = now;
                    }
                }
                assert!(now - began <= DRAIN + other_work, "the drains delay a heartbeat");
                now += other_work;
                drains.end_turn(now);
            }
        }
    }
}
