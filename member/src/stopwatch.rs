//! Times calls and state machines, for the metrics and the delay. Only real threads read these times, so they come from the real
//! clock.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use crate::Error;
use crate::error::lock;
use crate::work_metrics::{CallKind, CallOutcome, WorkMetrics};

/// While more calls than this wait at a member, it times only one in this many, because reading the clock would slow it down.
const SAMPLING: u8 = 32;

thread_local! {
    /// The calls of this thread since its last sample.
    static UNTIMED: Cell<u8> = const { Cell::new(0) };
}

/// Returns the microseconds since the first call in this process.
fn micros() -> u64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_micros() as u64
}

/// A call of the application, from its beginning to its answer.
#[derive(Clone, Copy)]
pub(crate) struct TimedCall {
    kind: CallKind,
    outcome: CallOutcome,
    /// The number of calls for which this one stands in the histogram. It is 0 if this one is not timed.
    weight: u8,
    began_micros: u64,
}

impl TimedCall {
    /// `waiting` is the number of calls at the member. Without an answer the call ends with `if_dropped`.
    pub(crate) fn begin(kind: CallKind, waiting: usize, if_dropped: &Error) -> Self {
        let weight = if waiting <= SAMPLING.into() {
            1
        } else {
            UNTIMED.set((UNTIMED.get() + 1) % SAMPLING);
            if UNTIMED.get() == 0 { SAMPLING } else { 0 }
        };
        let began_micros = if weight > 0 { micros() } else { 0 };
        Self { kind, outcome: outcome_of(Some(if_dropped)), weight, began_micros }
    }

    pub(crate) const fn note_answer(&mut self, error: Option<&Error>) {
        self.outcome = outcome_of(error);
    }

    pub(crate) fn end(self, metrics: &WorkMetrics) {
        metrics.count_call(self.kind, self.outcome);
        if self.weight > 0 {
            let took = Duration::from_micros(micros().saturating_sub(self.began_micros));
            metrics.observe_call(self.kind, took, self.weight.into());
        }
    }
}

const fn outcome_of(error: Option<&Error>) -> CallOutcome {
    match error {
        None | Some(Error::AppliedBefore | Error::AnswerWithheld) => CallOutcome::Ok,
        Some(Error::Refused(_)) => CallOutcome::Refused,
        Some(Error::Unknown | Error::WouldDeadlock) => CallOutcome::Unknown,
    }
}

/// What a state machine does at one moment.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Activity {
    /// It is idle, or it saves or restores.
    #[default]
    Other,
    Applying,
    Reading,
}

/// What state machines have done since they were opened.
#[derive(Clone, Copy, Default)]
pub(crate) struct WorkDone {
    pub(crate) writes: u64,
    pub(crate) reads: u64,
    pub(crate) apply_time: Duration,
    pub(crate) read_time: Duration,
}

impl WorkDone {
    /// Adds what one state machine has done between two readings.
    pub(crate) fn add_change(&mut self, former: Self, later: Self) {
        self.writes += later.writes.saturating_sub(former.writes);
        self.reads += later.reads.saturating_sub(former.reads);
        self.apply_time += later.apply_time.saturating_sub(former.apply_time);
        self.read_time += later.read_time.saturating_sub(former.read_time);
    }
}

/// Counts and times the work of one state machine. Only its applier writes, and it reads the clock only when its activity changes.
#[derive(Default)]
pub(crate) struct StateStopwatch {
    writes: AtomicU64,
    reads: AtomicU64,
    times: Mutex<Times>,
}

#[derive(Clone, Copy, Default)]
struct Times {
    /// The present activity, and since when it lasts.
    present: Option<(Activity, Instant)>,
    applying: Duration,
    reading: Duration,
}

impl Times {
    fn switch(&mut self, next: Activity) {
        let now = Instant::now();
        match self.present.replace((next, now)) {
            Some((Activity::Applying, since)) => self.applying += now - since,
            Some((Activity::Reading, since)) => self.reading += now - since,
            Some((Activity::Other, _)) | None => {}
        }
    }
}

impl StateStopwatch {
    pub(crate) fn switch(&self, next: Activity) {
        lock(&self.times).switch(next);
    }

    pub(crate) fn count_writes(&self, count: usize) {
        self.writes.store(self.writes.load(Relaxed) + count as u64, Relaxed);
    }

    pub(crate) fn count_read(&self) {
        self.reads.store(self.reads.load(Relaxed) + 1, Relaxed);
    }

    /// The times include the present activity, so a long query shows before it has ended.
    pub(crate) fn work_done(&self) -> WorkDone {
        let shared = lock(&self.times);
        let mut times = *shared;
        times.switch(Activity::Other);
        drop(shared);
        WorkDone {
            writes: self.writes.load(Relaxed),
            reads: self.reads.load(Relaxed),
            apply_time: times.applying,
            read_time: times.reading,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_samples_of_a_busy_member_stand_for_all_its_calls() {
        let metrics = WorkMetrics::default();
        let sampling = usize::from(SAMPLING);
        for waiting in 1..=sampling * 11 {
            TimedCall::begin(CallKind::Write, waiting, &Error::Unknown).end(&metrics);
        }
        assert_eq!(metrics.calls(CallOutcome::Unknown), sampling as u64 * 11);
        assert_eq!(metrics.timed_calls().0, sampling as u64 * 11);
    }

    #[test]
    fn a_query_counts_while_it_runs() {
        let stopwatch = StateStopwatch::default();
        stopwatch.switch(Activity::Reading);
        std::thread::sleep(Duration::from_millis(2));
        let done = stopwatch.work_done();
        assert!(done.read_time >= Duration::from_millis(2) && done.apply_time.is_zero());

        stopwatch.switch(Activity::Other);
        assert_eq!(stopwatch.work_done().read_time, stopwatch.work_done().read_time);
    }
}
