//! The thread-per-core runtime: the I/O threads of the process, shared by any number of transports.

use std::collections::HashSet;
use std::fmt;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::config::SNAPSHOT_RATE_MIN;
use crate::error::{ConfigError, StartError};
use crate::metrics::Latencies;
use crate::net::congestion::{Congestion, CongestionControl};
use crate::net::resolve::{Resolver, look_up};
use crate::runtime::core::Core;
use crate::runtime::driver::{self, Driver};
use crate::runtime::message::CoreShared;
use crate::runtime::stats::CoreStats;
use crate::runtime::stop::StopHandle;
use crate::runtime::thread;
use crate::sync::{CpuUsers, Mutex, PinError, QueueBudget, Spin, available_cpus, available_cpus_from_here};
use crate::transfer::Snapshots;

/// More operations than a core starts in one loop iteration, unless hundreds of connections become ready at
/// once.
const RING_ENTRIES: u32 = 1024;

/// Longer than a wake-up takes, so that two cores that exchange messages both detect that busy polling pays
/// off.
pub(crate) const SPIN_DEFAULT: Duration = Duration::from_micros(50);

/// Linux limits thread names to 15 bytes, of which a dash and the number take up to four.
const NAME_BYTES_MAX: usize = 11;

/// The longest time that a core may busy-poll. More would look like a hang.
const SPIN_MAX: Duration = Duration::from_millis(100);

/// Sixteen full queues. The queues to followers of one leader share their payloads.
const QUEUED_BYTES_MAX: usize = 1 << 30;

/// With a lower limit, one or two messages of ordinary size would reach it.
const QUEUED_BYTES_MAX_MIN: usize = 1 << 20;

/// Each snapshot may use a helper thread.
const SNAPSHOTS_MAX_MAX: usize = 64;

/// Settings of the thread-per-core runtime, whose I/O threads are called cores.
///
/// Most servers need one or two cores. Use [`CoresConfig::here`] if the process has the machine or its cpuset
/// to itself, otherwise [`CoresConfig::unpinned`]. [`CoresConfig::default`] starts a core on every CPU.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoresConfig {
    /// The CPUs to use, with one core each. Default: all CPUs that this process may use, starting with the
    /// current CPU. Processes that share a machine and truncate this list are therefore spread over its CPUs.
    pub cpus: Vec<usize>,
    /// Whether each core is pinned to its CPU. Default: true, which is best if the process has the CPUs to
    /// itself. If other processes compete for them, set `false`, so that the scheduler can move the threads
    /// to idle CPUs.
    pub pinned: bool,
    /// The prefix of the threads' names, which is followed by a number: `raftring-0`. At most 11 bytes.
    pub name: String,
    /// Whether and how long a core busy-polls for new work before it sleeps. Polling lowers latency and keeps
    /// the CPU busy. Default: adaptive, up to 50 us. A core polls only if new work usually arrives within
    /// that time, and not while a sending thread of the application, or another core, runs on the same CPU.
    pub spin: Spin,
    /// How cores wait for sockets. Default: io_uring if this process may use it, otherwise epoll.
    /// [`Cores::driver`] returns the driver in use, and transports report a fallback as `Event::EpollInUse`.
    pub driver: Driver,
    /// Entries of each core's io_uring submission queue; the completion queue has twice as many. Default: 1,024. It does
    /// not limit connections: a full queue is submitted immediately, and the kernel keeps completions that do not fit.
    /// Rings are smaller if the limit on locked memory requires it.
    pub ring_entries: u32,
    /// Limit on the payload bytes in all send queues of all transports on these cores. Default: 1 GiB. A
    /// payload of 1 KiB or more that is queued for several peers counts once. Messages beyond the limit are
    /// dropped as if the queue were full, but an empty queue accepts one message of any valid size.
    pub queued_bytes_max: usize,
    /// Limit on the snapshots that all transports on these cores send concurrently. The same limit applies to
    /// received snapshots, with one per peer. Default: 2, because each transfer reads or writes a file of
    /// gigabytes on its own thread.
    pub snapshots_max: usize,
    /// Rate limit for sending snapshots, in bytes per second for all of them together. Default: none.
    pub snapshot_bytes_per_second_max: Option<u64>,
    /// The TCP congestion control of all sockets. It is set per socket, so the system default does not
    /// change.
    pub congestion_control: CongestionControl,
}

impl Default for CoresConfig {
    fn default() -> Self {
        Self {
            cpus: available_cpus_from_here(),
            pinned: true,
            name: "raftring".to_owned(),
            spin: Spin::Adaptive(SPIN_DEFAULT),
            driver: Driver::Auto,
            ring_entries: RING_ENTRIES,
            queued_bytes_max: QUEUED_BYTES_MAX,
            snapshots_max: 2,
            snapshot_bytes_per_second_max: None,
            congestion_control: CongestionControl::Auto,
        }
    }
}

impl CoresConfig {
    /// One core on each of these CPUs.
    #[must_use]
    pub fn on(cpus: impl Into<Vec<usize>>) -> Self {
        Self { cpus: cpus.into(), ..Self::default() }
    }

    /// `count` cores, on the current CPU and the following CPUs; one per CPU if there are fewer CPUs.
    #[must_use]
    pub fn here(count: usize) -> Self {
        let mut config = Self::default();
        config.cpus.truncate(count);
        config
    }

    /// `count` cores that are not pinned, at most one per CPU: for a machine shared with other processes.
    #[must_use]
    pub fn unpinned(count: usize) -> Self {
        Self { pinned: false, ..Self::here(count) }
    }

    /// `count` cores on the first CPUs that this process may use, or one per CPU if there are fewer. Every process that
    /// calls this gets the same CPUs; [`CoresConfig::here`] spreads processes.
    #[must_use]
    pub fn first(count: usize) -> Self {
        Self::on(available_cpus().into_iter().take(count).collect::<Vec<_>>())
    }

    fn validate(&self) -> Result<(), StartError> {
        let (available, mut seen) = (available_cpus(), HashSet::new());
        let (setting, advice) = if self.cpus.is_empty() {
            ("cpus", format!("name at least one of {available:?}"))
        } else if let Some(duplicate) = self.cpus.iter().find(|cpu| !seen.insert(**cpu)) {
            ("cpus", format!("CPU {duplicate} is named twice: there is one core per CPU"))
        } else if let Some(&cpu) = self.cpus.iter().find(|cpu| !available.contains(cpu)) {
            return Err(PinError { cpu, available }.into());
        } else if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) || self.name.contains('\0') {
            ("name", format!("{:?} is not a valid thread name: use 1 to 11 bytes without NUL", self.name))
        } else if self.spin.limit() > SPIN_MAX {
            ("spin", format!("{:?} exceeds {SPIN_MAX:?}: 50 us is usually enough", self.spin.limit()))
        } else if !(driver::ENTRIES_MIN..=driver::ENTRIES_MAX).contains(&self.ring_entries) {
            ("ring_entries", format!("{} is out of range: use 256 to 32,768", self.ring_entries))
        } else if self.queued_bytes_max < QUEUED_BYTES_MAX_MIN {
            ("queued_bytes_max", format!("{} bytes is too low: use 1 MiB at least", self.queued_bytes_max))
        } else if !(1..=SNAPSHOTS_MAX_MAX).contains(&self.snapshots_max) {
            let advice = format!("{} is out of range: use 1 to 64; the default is 2", self.snapshots_max);
            ("snapshots_max", advice)
        } else if let Some(rate) = self.snapshot_bytes_per_second_max.filter(|&rate| rate < SNAPSHOT_RATE_MIN)
        {
            let advice = format!("{rate} bytes per second is too low: use 64 KiB at least, or None");
            ("snapshot_bytes_per_second_max", advice)
        } else {
            return Ok(());
        };
        Err(ConfigError { setting, advice }.into())
    }
}

/// The thread-per-core runtime: the I/O threads of the process, called cores. Start them once, for any number
/// of transports.
///
/// Clones refer to the same threads, and each running transport holds a clone. The threads stop when the last
/// clone is dropped, or on [`Cores::stop`].
#[derive(Clone)]
pub struct Cores {
    inner: Arc<Inner>,
}

struct Inner {
    cores: Vec<Arc<CoreShared>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    resolver: Resolver,
    congestion: Congestion,
    snapshots: Arc<Snapshots>,
    driver_advice: Option<String>,
    stopped: AtomicBool,
    /// Completes when all threads have exited.
    ended: StopHandle,
}

impl Cores {
    /// Starts the threads, with io_uring or epoll ([`CoresConfig::driver`]). Returns when all of them are
    /// running.
    ///
    /// # Errors
    /// If a setting is invalid, a CPU is not available, io_uring is required and not available, or the system refuses a
    /// resource. The error says how to fix it.
    pub fn start(config: &CoresConfig) -> Result<Self, StartError> {
        config.validate()?;
        if config.driver == Driver::Epoll {
            return Self::start_with(config, Driver::Epoll, config.ring_entries, None);
        }
        match driver::check().and_then(|()| Self::start_with_rings(config)) {
            Err(StartError::RingUnavailable { error, advice }) if config.driver == Driver::Auto => {
                let advice = format!("{error}: {advice}");
                Self::start_with(config, Driver::Epoll, config.ring_entries, Some(advice))
            }
            result => result,
        }
    }

    /// Retries with smaller rings if memory is scarce. Some kernels count rings against `RLIMIT_MEMLOCK`.
    fn start_with_rings(config: &CoresConfig) -> Result<Self, StartError> {
        let mut entries = config.ring_entries;
        loop {
            match Self::start_with(config, Driver::IoUring, entries, None) {
                Err(StartError::RingUnavailable { error, .. })
                    if driver::is_out_of_memory(&error) && entries > driver::ENTRIES_MIN =>
                {
                    entries = (entries / 2).max(driver::ENTRIES_MIN);
                }
                result => return result,
            }
        }
    }

    fn start_with(
        config: &CoresConfig,
        driver: Driver,
        ring_entries: u32,
        driver_advice: Option<String>,
    ) -> Result<Self, StartError> {
        let (ended, guard) = StopHandle::new();
        let mut inner = Inner {
            cores: Vec::new(),
            threads: Mutex::default(),
            resolver: Resolver::new(look_up),
            congestion: Congestion::choose(&config.congestion_control)?,
            snapshots: Snapshots::new(config.snapshots_max, config.snapshot_bytes_per_second_max),
            driver_advice,
            stopped: AtomicBool::new(false),
            ended,
        };
        let (cpu_users, budget) =
            (Arc::<CpuUsers>::default(), Arc::new(QueueBudget::new(config.queued_bytes_max)));
        for (index, &cpu) in config.cpus.iter().enumerate() {
            // On an error `inner` is dropped, which stops the threads that run already.
            let core = CoreShared::new(index, driver, Arc::clone(&cpu_users), Arc::clone(&budget));
            let core = Arc::new(core.map_err(StartError::System)?);
            let (name, cpu) = (format!("{}-{index}", config.name), config.pinned.then_some(cpu));
            let thread = thread::start(&core, name, cpu, config.spin, ring_entries, guard.clone())?;
            inner.cores.push(core);
            inner.threads.lock().push(thread);
        }
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the number of cores.
    #[must_use]
    pub fn count(&self) -> usize {
        self.inner.cores.len()
    }

    /// Returns how the cores wait for sockets: never [`Driver::Auto`].
    #[must_use]
    pub fn driver(&self) -> Driver {
        self.inner.cores[0].driver
    }

    /// Returns why the cores use epoll although io_uring was preferred, and how to change that.
    #[must_use]
    pub fn driver_advice(&self) -> Option<&str> {
        self.inner.driver_advice.as_deref()
    }

    /// Runs an application task on a core. The task can send without a thread switch, and must not block.
    ///
    /// A task that is always ready does not starve the transports, which run in between. Whatever the task awaits, such as
    /// a channel, may wake it from any thread.
    ///
    /// # Errors
    /// If `core` is not below [`Cores::count`].
    pub fn spawn<F>(&self, core: usize, make: impl FnOnce() -> F + Send + 'static) -> Result<(), ConfigError>
    where
        F: Future<Output = ()> + 'static,
    {
        self.core(core)?.run(move |core| {
            core.spawn(Rc::clone(core).run_fairly(make()), |_| ());
        });
        Ok(())
    }

    /// Returns the statistics of one core. All are zero if the core has stopped, or does not respond within 1
    /// s.
    ///
    /// Do not call it on that core, which would wait for itself.
    ///
    /// # Errors
    /// If `core` is not below [`Cores::count`].
    pub fn stats(&self, core: usize) -> Result<CoreStats, ConfigError> {
        let shared = self.core(core)?;
        let (sender, receiver) = mpsc::sync_channel(1);
        shared.run(move |core| {
            core.publish_stats();
            let _ = sender.send(core.shared.stats());
        });
        Ok(receiver.recv_timeout(Duration::from_secs(1)).unwrap_or_default())
    }

    /// Returns how long messages took in each stage since the cores were started, for all transports together.
    #[must_use]
    pub fn latencies(&self) -> Latencies {
        Latencies::of(self.inner.cores.iter().map(|core| &*core.stages))
    }

    /// Returns the payload bytes in all queues, counted as for [`CoresConfig::queued_bytes_max`].
    /// `Transport::queued` reports the queues of one peer.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.inner.cores[0].budget.bytes()
    }

    /// Stops the cores once their tasks have finished, and joins the threads. Stop all transports first. When
    /// called on a core, it does not wait.
    pub fn stop(&self) {
        self.inner.stop();
        // An earlier call took the join handles. That call may still be waiting, or may not have waited
        // because it ran on a core.
        if Core::current().is_none() {
            let _ = self.inner.ended.wait(Duration::MAX);
        }
    }

    /// Like [`Cores::stop`], but does not wait. The returned handle completes when the threads have exited,
    /// and can be awaited on any async runtime.
    pub fn begin_stop(&self) -> StopHandle {
        self.inner.begin_stop();
        self.inner.ended.clone()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.inner.stopped.load(Ordering::Acquire)
    }

    /// One core without a thread, whose turns the simulator runs.
    #[cfg(feature = "test-support")]
    pub(crate) fn simulated(queued_bytes_max: Option<usize>) -> Result<Self, StartError> {
        let config = CoresConfig { cpus: Vec::new(), ..CoresConfig::default() };
        let mut cores = Self::start_with(&config, Driver::Epoll, 0, None)?;
        let budget = Arc::new(QueueBudget::new(queued_bytes_max.unwrap_or(config.queued_bytes_max)));
        let core = CoreShared::new(0, Driver::Epoll, Arc::default(), budget).map_err(StartError::System)?;
        Arc::get_mut(&mut cores.inner).expect("it is not shared yet").cores.push(Arc::new(core));
        Ok(cores)
    }

    pub(crate) fn all(&self) -> &[Arc<CoreShared>] {
        &self.inner.cores
    }

    pub(crate) fn core(&self, index: usize) -> Result<&Arc<CoreShared>, ConfigError> {
        self.inner.cores.get(index).ok_or_else(|| ConfigError {
            setting: "placement",
            advice: format!("there is no core {index}; choose from 0 to {}", self.count() - 1),
        })
    }

    pub(crate) fn resolver(&self) -> &Resolver {
        &self.inner.resolver
    }

    pub(crate) fn congestion(&self) -> &Congestion {
        &self.inner.congestion
    }

    pub(crate) fn snapshots(&self) -> &Arc<Snapshots> {
        &self.inner.snapshots
    }
}

impl fmt::Debug for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cores").field("count", &self.count()).finish()
    }
}

impl Inner {
    fn begin_stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for core in &self.cores {
            core.run(|core| core.stop());
        }
    }

    fn stop(&self) {
        self.begin_stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            // A core cannot join itself. It stops when its last task has finished.
            if thread.thread().id() != std::thread::current().id() && Core::current().is_none() {
                let _ = thread.join();
            }
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A thread destroys its thread-local values in the reverse order of their first use.
    #[test]
    fn cores_can_be_dropped_while_a_thread_ends() {
        thread_local! {
            static HELD: RefCell<Option<Cores>> = const { RefCell::new(None) };
        }
        let thread = std::thread::spawn(|| {
            HELD.set(None);
            assert!(Core::current().is_none());
            HELD.set(Some(Cores::start(&CoresConfig::first(1)).expect("cores start")));
        });
        thread.join().expect("it ends well");
    }
}
