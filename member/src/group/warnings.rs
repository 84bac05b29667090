//! Logs each kind of trouble when it begins, and once a minute while it lasts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Warning {
    BackupIsCancelled,
    Behind,
    ClockDiffers,
    CopyIsNotFrozen,
    DiskHangs,
    DiskIsBack,
    JoinerIsOutdated,
    JoinerLacksTls,
    NoLink,
    NotReached,
    ProbeFails,
    RemovalIsPending,
    SnapshotFails,
    SnapshotIsLost,
    SnapshotIsNotSent,
    Stalled,
    Superseded,
    TimeIsAhead,
}

pub(super) struct Warnings {
    logger: slog::Logger,
    /// When each warning was last logged. No decision depends on these times, so parts may warn through a shared reference.
    last: RefCell<BTreeMap<Warning, Duration>>,
}

impl Warnings {
    pub(super) fn new(logger: slog::Logger) -> Self {
        Self { logger, last: RefCell::default() }
    }

    pub(super) const fn logger(&self) -> &slog::Logger {
        &self.logger
    }

    pub(super) fn log(&self, warning: Warning, now: Duration, text: impl FnOnce() -> String) {
        let mut last = self.last.borrow_mut();
        if last.get(&warning).is_none_or(|last| now >= *last + INTERVAL) {
            last.insert(warning, now);
            slog::warn!(self.logger, "{}", text());
        }
    }
}
