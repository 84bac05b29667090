//! Counts what a stream has accepted, and what has become of it. `StopHandle::is_delivered` follows from these counts.
//!
//! An accepted message is in doubt until its peer has confirmed it, or the application has taken a report that it may be lost. So a
//! path that drops a message need not say so here: the message simply stays in doubt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Account {
    counts: Mutex<Counts>,
    /// True while `reported` exceeds `known`. Each message of an engine reads this.
    has_untaken_report: AtomicBool,
}

#[derive(Debug, Default)]
struct Counts {
    accepted: u64,
    settled: u64,
    /// Reports of losses cover so many of the other messages.
    reported: u64,
    /// The reports that the application has taken cover so many.
    known: u64,
    /// The peer was removed, or the transport was stopped. The application need not take later reports.
    is_final: bool,
}

/// A report of a loss on its way to the application.
#[must_use = "the stream refuses an engine's messages until the report is taken"]
pub(crate) struct LossReport {
    account: Arc<Account>,
    covered: u64,
}

impl Account {
    fn update<T>(&self, change: impl FnOnce(&mut Counts) -> T) -> T {
        let mut counts = self.counts.lock();
        let result = change(&mut counts);
        debug_assert!(counts.known <= counts.reported, "the application takes only reports that were made");
        debug_assert!(
            counts.settled + counts.reported <= counts.accepted,
            "a message has one fate: {counts:?}"
        );
        self.has_untaken_report.store(counts.known < counts.reported, Ordering::Release);
        result
    }

    pub(crate) fn accept(&self, messages: u64) {
        self.update(|counts| counts.accepted += messages);
    }

    /// These messages are confirmed, or their sender has learned of their loss.
    pub(crate) fn settle(&self, messages: u64) {
        self.update(|counts| counts.settled += messages);
    }

    /// Begins a report that covers all messages in doubt.
    pub(crate) fn report(self: &Arc<Self>) -> LossReport {
        let covered = self.update(|counts| {
            counts.reported = counts.accepted - counts.settled;
            counts.reported
        });
        LossReport { account: Arc::clone(self), covered }
    }

    #[inline]
    pub(crate) fn has_untaken_report(&self) -> bool {
        self.has_untaken_report.load(Ordering::Acquire)
    }

    pub(crate) fn make_final(&self) {
        self.update(|counts| counts.is_final = true);
    }

    pub(crate) fn is_final(&self) -> bool {
        self.counts.lock().is_final
    }

    /// True if no message is in doubt.
    pub(crate) fn is_balanced(&self) -> bool {
        let counts = self.counts.lock();
        counts.accepted == counts.settled + counts.known
    }
}

impl LossReport {
    pub(crate) fn mark_taken(self) {
        self.account.update(|counts| {
            if !counts.is_final {
                counts.known = counts.known.max(self.covered);
            }
        });
    }
}
