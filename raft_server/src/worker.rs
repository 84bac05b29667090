//! Threads for work that would block the raft loop.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::Builder;

use anyhow::{Context, Result, anyhow};

use crate::inbox::{Inbox, Task};

/// Starts a thread.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<()> {
    let thread = Builder::new().name(name.to_owned()).spawn(run);
    thread.map(drop).with_context(|| format!("cannot start the thread `{name}`"))
}

/// Briefly starts this many threads, to check the system's limit. If a thread cannot be started later, a
/// library may panic or not name the cause.
///
/// # Errors
/// If the system does not allow so many.
pub(crate) fn check_threads(count: usize) -> Result<()> {
    let gate = Mutex::new(());
    std::thread::scope(|scope| {
        let _closed = gate.lock();
        let wait = || drop(gate.lock());
        (0..count).try_for_each(|_| Builder::new().spawn_scoped(scope, wait).map(drop))
    })
    .with_context(|| {
        format!(
            "this server needs {count} threads, which the system does not allow: raise the limit of processes, as by \
             `ulimit -u` or `--pids-limit` of a container"
        )
    })
}

/// A thread that runs one job after another. It exits when this is dropped.
pub(crate) struct Worker(SyncSender<Job>);

type Job = Box<dyn FnOnce() -> Task + Send>;

impl Worker {
    /// At most `jobs_max` jobs wait.
    pub(crate) fn start(name: &str, jobs_max: usize, inbox: Arc<Inbox>) -> Result<Self> {
        let (sender, jobs) = sync_channel::<Job>(jobs_max);
        let run = move || jobs.into_iter().for_each(|job| inbox.push_report(job()));
        spawn(name, run)?;
        Ok(Self(sender))
    }

    /// Runs a job, and passes its result to the raft loop as the task that `report` makes of it. A panic is an error,
    /// because the loop waits for the result. Returns false if too many jobs wait.
    pub(crate) fn run<T>(
        &self,
        job: impl FnOnce() -> Result<T> + Send + 'static,
        report: impl FnOnce(Result<T>) -> Task + Send + 'static,
    ) -> bool {
        let job = move || {
            let result = catch_unwind(AssertUnwindSafe(job));
            report(result.unwrap_or_else(|_| Err(anyhow!("it panicked"))))
        };
        self.0.try_send(Box::new(job)).is_ok()
    }
}
