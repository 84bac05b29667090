//! Runs the jobs of bulk work on threads, when the [`Admission`] lets them begin.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use super::pool::{Pool, PoolSize, Task};
use crate::Failure;
use crate::error::{catching, lock};
use crate::shards::worker::admission::{Admission, JobId, JobKind};
use crate::system::directory::ByteMeter;

/// So many jobs run at once: one for each CPU, within these bounds.
const PLACES_MIN: usize = 2;
const PLACES_MAX: usize = 4;

/// A job reports the bytes that it reads and writes to its meter.
pub(super) type Job = Box<dyn FnOnce(ByteMeter) + Send>;

pub(super) struct BulkWork {
    state: Mutex<Jobs>,
    ended: Condvar,
    threads: Arc<Pool>,
}

struct Jobs {
    admission: Admission<Job>,
    /// For each job that runs, whether it has moved a byte since the last tick.
    has_moved: BTreeMap<JobId, Arc<AtomicBool>>,
}

impl BulkWork {
    pub(super) fn new(cpus: usize) -> Arc<Self> {
        let places = cpus.clamp(PLACES_MIN, PLACES_MAX);
        Arc::new(Self {
            state: Mutex::new(Jobs { admission: Admission::new(places), has_moved: BTreeMap::new() }),
            ended: Condvar::new(),
            // The admission bounds the number of tasks, and so that of the threads.
            threads: Pool::new("raft-snapshot", PoolSize { usual: places, most: usize::MAX }),
        })
    }

    pub(super) fn run(self: &Arc<Self>, kind: JobKind, job: Job) {
        self.change(|jobs| jobs.admission.push(kind, job));
    }

    pub(super) fn start(&self) -> Result<(), Failure> {
        self.threads.start()
    }

    /// Returns the same as [`Pool::tick`].
    pub(super) fn tick(self: &Arc<Self>) -> Option<Failure> {
        self.change(|Jobs { admission, has_moved }| admission.tick(|id| has_moved[&id].swap(false, Relaxed)));
        self.threads.tick()
    }

    /// Returns when all jobs have run, and their threads have exited.
    pub(super) fn finish(self: &Arc<Self>, tick: Duration) {
        while !self.wait_until_idle(tick) {
            self.tick();
        }
        self.threads.finish_all(tick);
    }

    pub(super) fn is_idle(&self) -> bool {
        lock(&self.state).admission.is_idle()
    }

    fn wait_until_idle(&self, timeout: Duration) -> bool {
        drop(self.ended.wait_timeout_while(lock(&self.state), timeout, |jobs| !jobs.admission.is_idle()));
        self.is_idle()
    }

    /// Changes the state, and begins the jobs that may run then.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut Jobs)) {
        let mut jobs = lock(&self.state);
        change(&mut jobs);
        while let Some((id, job)) = jobs.admission.admit() {
            let has_moved = Arc::clone(jobs.has_moved.entry(id).or_default());
            self.threads.run([self.task(id, job, Arc::new(move |_| has_moved.store(true, Relaxed)))]);
        }
    }

    fn task(self: &Arc<Self>, id: JobId, job: Job, meter: ByteMeter) -> Task {
        let this = Arc::clone(self);
        Box::new(move || {
            // Jobs report their own failures. What is left is a panic in the `Drop` of a state or a view.
            let _ = catching(|| {
                job(meter);
                Ok(())
            });
            this.change(|jobs| {
                jobs.admission.finish(id);
                jobs.has_moved.remove(&id);
            });
            this.ended.notify_all();
        })
    }
}
