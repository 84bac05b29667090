//! How a thread waits for its input: with one epoll for its links and its input queue.

use std::fmt;
use std::io;
use std::mem;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, TryRecvError};
use std::task::{Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, EventFlags};
use rustix::event::{EventfdFlags, eventfd};

use super::links::NO_LINK;
use super::ready::ReadyInputs;
use super::{Input, InputSender, Peers};
use crate::config::Config;
use crate::cores::SPIN_DEFAULT;
use crate::error::StartError;
use crate::runtime::clock;
use crate::sync::{Spin, SpinPolicy, available_cpus};

/// A longer wait is made in parts, so that no kernel refuses its timeout.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// All input of an engine that runs on its own thread. It takes the place of that thread's channel.
///
/// The thread reads its connections inside [`Inputs::recv`], and writes there what it has sent with [`Peers`]. It may block
/// between two calls for any time: nothing is lost, and no connection closes. Dropping this stops the transport.
///
/// While input comes often, the thread [polls](crate::manual::runtime#polling) for up to 50 µs before it sleeps.
///
/// ```no_run
/// use std::sync::mpsc::RecvTimeoutError;
/// use std::time::{Duration, Instant};
/// use raftring::{ClusterId, Config, Input, Inputs, Listen, Priority, Tls};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = Config::new(1, ClusterId::from_name("shop-staging"));
/// config.listen = Listen::Address("10.0.0.1:2380".parse()?);
/// config.tls = Some(Tls::from_secret_file("cluster.secret"));
/// let (peers, mut inputs) = Inputs::<Vec<u8>>::start(config)?;
/// peers.add_peer(2, ["https://10.0.0.2:2380"])?;
/// let mut tick = Instant::now();
/// loop {
///     match inputs.recv_deadline(tick) {
///         Ok(Input::Message { from, bytes, .. }) => println!("{from} has sent {bytes:?}"),
///         Ok(Input::Local(write)) => _ = peers.try_send(2, Priority::Bulk, write),
///         Ok(_) => {}
///         Err(RecvTimeoutError::Timeout) => tick = Instant::now() + Duration::from_millis(100),
///         Err(RecvTimeoutError::Disconnected) => return Ok(()),
///     }
/// }
/// # }
/// ```
pub struct Inputs<T = ()> {
    pub(crate) ready: ReadyInputs<T>,
    /// The last call has timed out.
    has_timed_out: bool,
    spin_policy: SpinPolicy,
}

/// Wakes a thread in its epoll. Each write is an edge for the epoll, so the counter is never read.
struct EventFdWaker(OwnedFd);

impl EventFdWaker {
    fn new(epoll: &OwnedFd) -> io::Result<Self> {
        let waker = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(epoll, &waker, NO_LINK, EventFlags::IN | EventFlags::ET)?;
        Ok(Self(waker))
    }
}

impl Wake for EventFdWaker {
    fn wake(self: Arc<Self>) {
        // This fails only after 2^64 writes.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }
}

/// Under the CPU quota of a container, a poll would spend time that the engine lacks later.
fn spin() -> Spin {
    let has_quota = thread::available_parallelism().is_ok_and(|cpus| cpus.get() < available_cpus().len());
    if has_quota { Spin::Never } else { Spin::Adaptive(SPIN_DEFAULT) }
}

impl<T: Send + 'static> Inputs<T> {
    /// Starts a transport, with one I/O thread for dials and heartbeats. It is listening when this returns.
    ///
    /// # Errors
    /// If a setting is invalid, the address cannot be bound, or the system refuses a resource.
    pub fn start(config: Config) -> Result<(Peers, Self), StartError> {
        Self::new(ReadyInputs::start(config)?)
    }

    pub(crate) fn new(ready: ReadyInputs<T>) -> Result<(Peers, Self), StartError> {
        let waker = EventFdWaker::new(&ready.links.epoll).map_err(StartError::System)?;
        ready.set_waker(Waker::from(Arc::new(waker)));
        let spin_policy = SpinPolicy::new(spin(), clock::now());
        Ok((ready.peers.clone(), Self { ready, has_timed_out: false, spin_policy }))
    }
}

impl<T> Inputs<T> {
    /// A handle by which other threads add input.
    #[must_use]
    pub fn sender(&self) -> InputSender<T> {
        self.ready.sender()
    }

    /// Waits for the next input. Before it waits, it writes what was sent.
    ///
    /// Returns `None` once the transport was stopped, and all earlier input was taken.
    pub fn recv(&mut self) -> Option<Input<T>> {
        self.wait_until(None);
        self.ready.next()
    }

    /// Like [`Inputs::recv`], until a deadline.
    ///
    /// # Errors
    /// `Timeout` comes once the deadline has passed, even if input waits, so that a flood delays no tick. It does not come twice in a
    /// row while input waits. `Disconnected` follows a stop.
    pub fn recv_deadline(&mut self, deadline: Instant) -> Result<Input<T>, RecvTimeoutError> {
        self.recv_until(Some(deadline))
    }

    /// Like [`Inputs::recv`], for at most this time.
    ///
    /// # Errors
    /// `Timeout` if there is no input, and `Disconnected` after a stop.
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Input<T>, RecvTimeoutError> {
        // A timeout is no tick, so it never precedes input that waits.
        self.has_timed_out = true;
        self.recv_until(clock::now().checked_add(timeout))
    }

    /// Returns an input that has arrived, for an engine that collects a batch. It does not wait, and may leave messages unwritten.
    ///
    /// # Errors
    /// `Empty` if there is no input, and `Disconnected` after a stop.
    pub fn try_recv(&mut self) -> Result<Input<T>, TryRecvError> {
        self.poll_input(clock::now(), false);
        self.ready.try_next()
    }

    #[inline]
    fn recv_until(&mut self, deadline: Option<Instant>) -> Result<Input<T>, RecvTimeoutError> {
        if !self.wait_until(deadline) {
            return Err(RecvTimeoutError::Timeout);
        }
        self.ready.next().ok_or(RecvTimeoutError::Disconnected)
    }

    /// Returns true when an input is ready or the transport has stopped, and false at the deadline.
    fn wait_until(&mut self, deadline: Option<Instant>) -> bool {
        let mut now = clock::now();
        let mut is_idle = false;
        let has_input = loop {
            let is_late = deadline.is_some_and(|at| now >= at);
            if is_late && !mem::replace(&mut self.has_timed_out, true) {
                break false;
            }
            if self.poll_input(now, is_late) {
                self.has_timed_out = false;
                break true;
            }
            if is_late {
                self.ready.peers.flush();
                break false;
            }
            if self.ready.peers.write_slice() || self.ready.links.has_readable() {
                now = self.wait(Duration::ZERO);
                continue;
            }
            if !mem::replace(&mut is_idle, true) {
                now = clock::now();
                self.spin_policy.end_work(now);
            }
            let left = deadline.map_or(WAIT_MAX, |at| at.saturating_duration_since(now).min(WAIT_MAX));
            now = self.poll_or_sleep(now, left);
        };
        if is_idle {
            self.spin_policy.begin_work(now);
        }
        has_input
    }

    /// Polls the links once, or sleeps for at most `left`. Returns the time.
    fn poll_or_sleep(&mut self, now: Instant, left: Duration) -> Instant {
        // The thread need not know who shares its CPU, because it lets any such thread go first.
        if self.spin_policy.spins(now, || false) {
            thread::yield_now();
            let polled_at = self.wait(Duration::ZERO);
            self.spin_policy.handle_yield(now, polled_at);
            return polled_at;
        }
        self.wait(if self.begin_wait() { left } else { Duration::ZERO })
    }

    /// Returns true if input is ready. `is_thorough` is true if no wait follows, which would find what the sockets have.
    #[inline]
    pub(crate) fn poll_input(&mut self, now: Instant, is_thorough: bool) -> bool {
        let is_round_over = self.ready.is_round_over(now);
        if is_round_over {
            self.ready.begin_round(now);
            self.ready.peers.write_slice();
        } else if self.ready.has_ready() {
            return true;
        }
        // The links get their turn, however much input is queued.
        if is_round_over || is_thorough {
            self.ready.links.poll(Duration::ZERO);
        }
        self.ready.refill(now);
        self.ready.has_ready()
    }

    /// The input has drained: writes what was sent. Returns true if the thread may sleep, and its input queue then wakes it.
    pub(crate) fn begin_wait(&self) -> bool {
        let may_sleep = self.ready.begin_wait();
        !self.ready.peers.write_slice() && may_sleep
    }

    /// Sleeps until there may be input, and notes which links have data. Returns the time.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Instant {
        self.ready.links.poll(timeout);
        self.ready.end_wait();
        let now = clock::now();
        self.ready.begin_round(now);
        now
    }
}

impl<T> fmt::Debug for Inputs<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inputs").field(self.ready.peers.transport()).finish()
    }
}
