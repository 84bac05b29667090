//! Helper threads for blocking work, such as file I/O and name lookups. They start on demand and exit when
//! they are idle.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, PoisonError};
use std::time::Duration;

use crate::sync::{Completion, Mutex, Waiter, available_cpus, unpin_current_thread};

/// The lowest priority, for long copies, so that heartbeats on the same CPUs are not delayed.
pub(crate) const NICE_MAX: i32 = 19;

type Job = Box<dyn FnOnce() + Send>;

const IDLE_TIME: Duration = Duration::from_secs(10);

/// Queued jobs per thread in normal operation, also if threads of the lowest priority do not run for a while.
const JOBS_PER_THREAD_MAX: usize = 4;

/// Runs blocking work on a new thread, for a task of any runtime. If the future is dropped, that thread drops the result.
pub(crate) async fn on_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let completion = Arc::new(Completion::default());
    let mut done = Waiter::new(Arc::clone(&completion));
    let run = move || {
        let result = catch_unwind(AssertUnwindSafe(work));
        completion.complete(());
        result
    };
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
    poll_fn(|cx| done.poll(cx)).await;
    Ok(thread.join().flatten().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// A pool of helper threads. Its callers limit the number of jobs.
pub(crate) struct Helpers {
    shared: Arc<Shared>,
    name: &'static str,
    threads_max: usize,
}

struct Shared {
    nice: i32,
    state: Mutex<State>,
    work: Condvar,
    /// The CPUs of the process: threads that are started by pinned cores must not inherit their affinity.
    cpus: Vec<usize>,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    stopped: bool,
}

impl Helpers {
    /// `nice` is the priority of the threads. The caller must not be pinned, because the threads inherit its
    /// CPU affinity.
    pub(crate) fn new(name: &'static str, threads_max: usize, nice: i32) -> Self {
        let (state, work) = (Mutex::default(), Condvar::new());
        Self { shared: Arc::new(Shared { nice, state, work, cpus: available_cpus() }), name, threads_max }
    }

    /// Queues a job for a helper thread. If there is none and none can be started, the job is dropped.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.run_boxed(Box::new(job))
    }

    fn run_boxed(&self, job: Job) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.jobs.push_back(job);
        if state.idle >= state.jobs.len() || state.threads >= self.threads_max {
            self.shared.work.notify_one();
            return Ok(());
        }
        state.threads += 1;
        drop(state);
        let of_thread = Arc::clone(&self.shared);
        let started = std::thread::Builder::new().name(self.name.to_owned()).spawn(move || of_thread.work());
        let Err(error) = started else { return Ok(()) };
        let mut state = self.shared.state.lock();
        state.threads -= 1;
        if state.threads > 0 {
            return Ok(());
        }
        let dropped = std::mem::take(&mut state.jobs);
        drop(state);
        drop(dropped);
        Err(error)
    }

    /// True if so many jobs are queued that the disks must be blocked: callers that time out leave their jobs in the
    /// queue. No more work may be started then.
    pub(crate) fn are_stuck(&self) -> bool {
        self.shared.state.lock().jobs.len() >= JOBS_PER_THREAD_MAX * self.threads_max
    }
}

impl Drop for Helpers {
    fn drop(&mut self) {
        self.shared.state.lock().stopped = true;
        self.shared.work.notify_all();
    }
}

impl Shared {
    fn work(&self) {
        unpin_current_thread(&self.cpus);
        // On Linux this affects only the calling thread. If it fails, the priority stays as it is.
        let _ = rustix::process::nice(self.nice);
        while let Some(job) = self.next() {
            // A source or sink may panic. The job's values report that when they are dropped.
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    }

    /// Waits for the next job. `None` if this thread must exit; it is then no longer counted.
    fn next(&self) -> Option<Job> {
        let mut state = self.state.lock();
        state.idle += 1;
        let is_idle = |state: &mut State| state.jobs.is_empty() && !state.stopped;
        let waited = self.work.wait_timeout_while(state, IDLE_TIME, is_idle);
        state = waited.unwrap_or_else(PoisonError::into_inner).0;
        state.idle -= 1;
        let job = state.jobs.pop_front();
        state.threads -= usize::from(job.is_none());
        job
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Threads of a lower priority hardly run on a busy machine.
    const NICE: i32 = 0;

    fn run(helpers: &Helpers) -> Receiver<()> {
        let (done, is_done) = channel();
        helpers.run(move || done.send(()).unwrap_or_default()).expect("a thread");
        is_done
    }

    #[test]
    fn a_blocked_job_does_not_delay_others_and_a_panic_ends_no_thread() {
        let helpers = Helpers::new("helper", 2, NICE);
        let (unblock, blocked) = channel::<()>();
        helpers.run(move || blocked.recv().unwrap_or_default()).expect("a thread");
        helpers.run(|| panic!("planted")).expect("a thread");
        for _ in 0..100 {
            run(&helpers).recv_timeout(TIMEOUT).expect("done");
        }
        assert!(helpers.shared.state.lock().threads <= 2);
        drop(unblock);
    }

    #[test]
    fn a_helper_of_a_pinned_thread_is_not_pinned() {
        let helpers = Helpers::new("helper", 1, NICE);
        let (sender, receiver) = channel();
        let all = available_cpus();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                crate::sync::pin_current_thread(all[0]).expect("it is one of ours");
                helpers.run(move || sender.send(available_cpus()).unwrap_or_default()).expect("a thread");
            });
        });
        assert_eq!(receiver.recv_timeout(TIMEOUT).expect("done"), all);
    }

    #[test]
    fn threads_start_on_demand_up_to_the_limit() {
        let helpers = Helpers::new("helper", 2, NICE);
        assert_eq!(helpers.shared.state.lock().threads, 0);
        let (unblock, blocked) = channel::<()>();
        let blocked = Arc::new(Mutex::new(blocked));
        for _ in 0..5 {
            let blocked = Arc::clone(&blocked);
            helpers.run(move || _ = blocked.lock().recv()).expect("a thread");
        }
        assert_eq!(helpers.shared.state.lock().threads, 2);
        drop(unblock);
        run(&helpers).recv_timeout(TIMEOUT).expect("queued jobs are done");
    }

    #[test]
    fn threads_end_with_the_pool() {
        let helpers = Helpers::new("helper", 1, NICE);
        run(&helpers).recv_timeout(TIMEOUT).expect("done");
        let shared = Arc::clone(&helpers.shared);
        drop(helpers);
        let until = std::time::Instant::now() + IDLE_TIME / 2;
        while shared.state.lock().threads > 0 {
            assert!(std::time::Instant::now() < until, "a thread is still running");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
