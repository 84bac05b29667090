//! The cases that a check leaves out. Each has a bound on its share, so that it cannot grow until the check means nothing.

use crate::chance::{Tally, count};

/// A reason to leave a case out.
pub(crate) struct Exception {
    /// The name of all cases in the tally.
    all: &'static str,
    /// The name of those that are left out.
    excepted: &'static str,
    /// The greatest share in a sweep, in percent.
    percent_max: usize,
}

/// A request of a process that has exited may be discarded without a report.
pub(crate) const DISCARDED_REQUEST: Exception =
    Exception { all: "accepted requests", excepted: "requests that may be discarded", percent_max: 12 };

/// A connection that follows a corrupt handshake may close without a fault of its own.
pub(crate) const CONNECTION_AFTER_CORRUPT_HANDSHAKE: Exception =
    Exception { all: "connections", excepted: "connections after a corrupt handshake", percent_max: 10 };

impl Exception {
    /// Counts these cases, and returns `applies`.
    pub(crate) fn count(&self, cases: usize, applies: bool) -> bool {
        count(self.all, cases);
        count(self.excepted, if applies { cases } else { 0 });
        applies
    }
}

pub(crate) fn assert_exceptions_are_rare(tally: &Tally) {
    for Exception { all, excepted, percent_max } in [DISCARDED_REQUEST, CONNECTION_AFTER_CORRUPT_HANDSHAKE] {
        let (share, whole) = (tally[excepted], tally[all]);
        assert!(
            share * 100 <= whole * percent_max,
            "{share} {excepted} are over {percent_max} % of {whole} {all}"
        );
    }
}
