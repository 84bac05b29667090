//! Logs each kind of trouble when it begins, and once a minute while it lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::node::Now;

const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Warning {
    BackupIsCancelled,
    Behind,
    ClockDiffers,
    CopyIsNotFrozen,
    DiskIsBroken,
    JoinerIsOutdated,
    NoLink,
    RemovalIsPending,
    SnapshotFails,
    SnapshotIsLost,
    SnapshotIsNotSent,
    Stalled,
    Superseded,
    TimeIsAhead,
}

pub(super) struct Warnings {
    pub(super) logger: slog::Logger,
    last: BTreeMap<Warning, Duration>,
}

impl Warnings {
    pub(super) const fn new(logger: slog::Logger) -> Self {
        Self { logger, last: BTreeMap::new() }
    }

    pub(super) fn log(&mut self, warning: Warning, now: Now, text: impl FnOnce() -> String) {
        if self.last.get(&warning).is_none_or(|last| now.elapsed >= *last + INTERVAL) {
            self.last.insert(warning, now.elapsed);
            slog::warn!(self.logger, "{}", text());
        }
    }
}
