//! The application's handle of a snapshot being sent, and the guard that reports its outcome exactly once.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::event::SnapshotError;
use crate::id::MemberId;
use crate::raft::{Raft, SnapshotStatus};
use crate::runtime::core::Core;
use crate::sync::cooperation::cooperate;
use crate::sync::{Completion, Waiter};

/// The handle of an outgoing snapshot or file: reports its progress and outcome, and can cancel it. Clones refer to
/// the same snapshot. Dropping the handle does not cancel the transfer.
///
/// The handle is a future of the outcome, for any runtime. To read the progress meanwhile, await
/// `&mut handle`, or a clone.
#[derive(Clone)]
pub struct SnapshotHandle {
    sending: Arc<Sending>,
    outcome: Waiter<Outcome>,
}

type Outcome = Result<(), SnapshotError>;

pub(crate) struct Sending {
    pub(crate) peer: MemberId,
    pub(crate) index: u64,
    /// `None` if the source does not know it.
    pub(crate) size: Option<u64>,
    pub(crate) sent: AtomicU64,
    cancelled: AtomicBool,
    outcome: Arc<Completion<Outcome>>,
}

impl SnapshotHandle {
    /// Returns the receiver.
    #[must_use]
    pub fn peer(&self) -> MemberId {
        self.sending.peer
    }

    /// Returns the index of the snapshot, or 0 for the file of an engine.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.sending.index
    }

    /// Returns the size of the database in bytes, or 0 if its source does not know it.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.sending.size.unwrap_or(0)
    }

    /// Returns how many bytes of the database were written to the connection. After a resume this includes
    /// the bytes of the interrupted transfer.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sending.sent.load(Ordering::Relaxed)
    }

    /// Cancels the transfer, if it is still running, within 100 ms. It is reported to raft as failed.
    pub fn cancel(&self) {
        self.sending.cancelled.store(true, Ordering::Release);
    }

    /// Returns the outcome, or `None` while the transfer is running. Raft receives its report first.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<(), SnapshotError>> {
        self.wait(Duration::ZERO)
    }

    /// Waits for the outcome, for at most `timeout`; `None` if the transfer is still running then. Do not
    /// call this on a core: the transfer needs the core to continue.
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> Option<Result<(), SnapshotError>> {
        self.outcome.wait(Instant::now().checked_add(timeout))
    }
}

impl Future for SnapshotHandle {
    type Output = Result<(), SnapshotError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        cooperate(cx, |cx| self.outcome.poll(cx))
    }
}

impl std::fmt::Debug for SnapshotHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotHandle")
            .field("peer", &self.sending.peer)
            .field("index", &self.sending.index)
            .field("sent", &self.sent())
            .field("size", &self.size())
            .field("outcome", &self.outcome())
            .finish()
    }
}

impl Sending {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire)
    }
}

/// Reports the outcome of a snapshot to raft and to its handle, exactly once. It does so too when it is dropped, because
/// a task panicked or a core stopped: raft sends that follower nothing until it has the outcome.
pub(crate) struct CompletionGuard {
    pub(crate) sending: Arc<Sending>,
    raft: Option<Arc<dyn Raft>>,
}

impl CompletionGuard {
    pub(crate) fn new(raft: Option<&Arc<dyn Raft>>, peer: MemberId, index: u64, size: Option<u64>) -> Self {
        let sending = Sending {
            peer,
            index,
            size,
            sent: AtomicU64::new(0),
            cancelled: AtomicBool::new(false),
            outcome: Arc::default(),
        };
        Self { sending: Arc::new(sending), raft: raft.cloned() }
    }

    pub(crate) fn handle(&self) -> SnapshotHandle {
        let outcome = Waiter::new(Arc::clone(&self.sending.outcome));
        SnapshotHandle { sending: Arc::clone(&self.sending), outcome }
    }

    pub(crate) fn complete(&self, outcome: Outcome) {
        let status = if outcome.is_ok() { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        let report = || self.raft.iter().for_each(|raft| raft.report_snapshot(self.sending.peer, status));
        // A panic of the application is caught.
        match Core::current() {
            Some(core) => drop(core.guard(report)),
            None => drop(catch_unwind(AssertUnwindSafe(report))),
        }
        self.sending.outcome.complete(outcome);
    }

    /// Reports an error to the handle only, for messages whose outcome raft does not expect.
    pub(crate) fn complete_unreported(&self, error: SnapshotError) {
        self.sending.outcome.complete(Err(error));
    }
}

impl Drop for CompletionGuard {
    fn drop(&mut self) {
        if self.handle().outcome().is_none() {
            let panics = std::thread::panicking();
            self.complete(Err(if panics { SnapshotError::Panicked } else { SnapshotError::Stopped }));
        }
    }
}
