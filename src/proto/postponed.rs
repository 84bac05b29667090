//! Reports that are delayed briefly, because they may turn out to be unnecessary.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Members that dial each other at the same time have their link within this time.
const DELAY: Duration = Duration::from_secs(2);

const REPORTS_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Postponed<T>(VecDeque<(Instant, T)>);

impl<T> Default for Postponed<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Postponed<T> {
    /// Adds a report. If too many wait, returns the oldest, which is due early.
    #[must_use]
    pub(crate) fn push(&mut self, report: T, now: Instant) -> Option<T> {
        let oldest = if self.0.len() == REPORTS_MAX { self.0.pop_front() } else { None };
        self.0.push_back((now + DELAY, report));
        oldest.map(|(_, report)| report)
    }

    /// The next report that is due.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<T> {
        self.0.pop_front_if(|(due, _)| *due <= now).map(|(_, report)| report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_due_after_the_delay_or_when_too_many_wait() {
        let mut postponed = Postponed::default();
        let now = Instant::now();
        let early: Vec<_> = (0..=REPORTS_MAX).filter_map(|report| postponed.push(report, now)).collect();
        assert_eq!(early, [0]);
        assert_eq!(postponed.poll(now + DELAY / 2), None);
        assert!(std::iter::from_fn(|| postponed.poll(now + DELAY)).eq(1..=REPORTS_MAX));
    }
}
