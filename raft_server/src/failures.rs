//! Logs failures of clients, and repetitions of the same failure once an hour.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::logging;

/// A failure that still repeats after this time is logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(60 * 60);

/// Limit on the distinct failures that are remembered.
const FAILURES_MAX: usize = 1_024;

/// When each failure was logged, by its origin and cause.
#[derive(Default)]
pub(crate) struct Failures(Mutex<HashMap<(String, String), Instant>>);

impl Failures {
    /// Logs a warning, unless the same warning was logged recently.
    pub(crate) fn warn(&self, from: impl Display, cause: &str) {
        if self.is_new(from.to_string(), cause, Instant::now()) {
            logging::warn(format!("{from}: {cause}"));
        }
    }

    fn is_new(&self, from: String, cause: &str, now: Instant) -> bool {
        // Times and ports differ in repetitions.
        let cause = cause.chars().filter(|c| !c.is_ascii_digit()).collect();
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, logged| now.duration_since(*logged) < REPEAT_AFTER);
        if known.contains_key(&(from.clone(), String::clone(&cause))) {
            return false;
        }
        if known.len() >= FAILURES_MAX {
            known.clear();
        }
        known.insert((from, cause), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_logged_once_an_hour_for_each_origin() {
        let (failures, start) = (Failures::default(), Instant::now());
        let is_new = |from: &str, cause, after| failures.is_new(from.to_owned(), cause, start + after);
        let second = Duration::from_secs(1);
        assert!(is_new("a", "expired; it is 12:00:01", Duration::ZERO));
        assert!(!is_new("a", "expired; it is 12:00:02", second));
        assert!(is_new("a", "revoked", second) && is_new("b", "expired; it is 12:00:02", second));
        assert!(is_new("a", "expired; it is 13:00:01", REPEAT_AFTER));
        assert!(!is_new("b", "expired; it is 13:00:00", REPEAT_AFTER));
    }
}
