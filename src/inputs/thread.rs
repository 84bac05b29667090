//! How a thread waits for its input: with one epoll for its links and its mail.

use std::fmt;
use std::io;
use std::mem::{self, MaybeUninit};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};

use super::intake::Intake;
use super::peers::Flusher;
use super::yields::ThreadYields;
use super::{Input, InputSender, Peers};
use crate::config::Config;
use crate::error::StartError;
use crate::proto::stream::policy::ROUND_MAX;
use crate::requests::LinkReader;
use crate::runtime::clock;

/// The events of one wait. Further ones come with the next.
const EVENTS_MAX: usize = 64;

/// The number in the events of the mail. The others have the number of their link.
const MAIL: u64 = u64::MAX;

/// A longer wait is made in parts, so that no kernel refuses its timeout.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// All input of an engine that runs on its own thread. It takes the place of that thread's channel.
///
/// The thread reads its connections inside [`Inputs::receive`], and writes there what it has sent with [`Peers`]. It may block
/// between two calls for any time: nothing is lost, and no connection closes. Dropping this stops the transport.
///
/// ```no_run
/// use std::time::{Duration, Instant};
/// use raftring::{Config, Input, Inputs, Listen, Priority};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = Config::new(1, 0x1000);
/// config.listen = Listen::Address("10.0.0.1:2380".parse()?);
/// let (peers, mut inputs) = Inputs::<Vec<u8>>::start(config)?;
/// peers.transport().add_peer(2, ["http://10.0.0.2:2380"])?;
/// let mut tick = Instant::now();
/// loop {
///     match inputs.receive(tick) {
///         None => tick = Instant::now() + Duration::from_millis(100),
///         Some(Input::Message { from, bytes, .. }) => println!("{from} has sent {bytes:?}"),
///         Some(Input::Local(write)) => _ = peers.try_send(2, Priority::Bulk, write),
///         Some(Input::Stopped) => return Ok(()),
///         Some(_) => {}
///     }
/// }
/// # }
/// ```
pub struct Inputs<T = ()> {
    intake: Intake<T>,
    links: Links,
    /// Makes the epoll return.
    pub(crate) waker: Waker,
    /// When the thread last wrote its streams and read its links.
    round_began: Instant,
    /// The last call has returned `None` for its deadline.
    has_timed_out: bool,
    yields: ThreadYields,
}

struct Links {
    epoll: OwnedFd,
    /// By the number in their events.
    readers: Vec<Option<LinkReader>>,
    /// The links that are read next. They have had an event, or may have more to read without one.
    readable: Vec<usize>,
}

/// Each write is an edge for the epoll, so the counter is never read.
struct Bell(OwnedFd);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        // This fails only after 2^64 writes.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }
}

impl<T: Send + 'static> Inputs<T> {
    /// Starts a transport, with one I/O thread for dials and heartbeats. It is listening when this returns.
    ///
    /// # Errors
    /// If a setting is invalid, the address cannot be bound, or the system refuses a resource.
    pub fn start(config: Config) -> Result<(Peers, Self), StartError> {
        Self::new(Intake::start(config)?)
    }

    pub(crate) fn new(intake: Intake<T>) -> Result<(Peers, Self), StartError> {
        let (links, bell) = Links::new().map_err(StartError::System)?;
        let peers = intake.peers.clone();
        let waker = Waker::from(Arc::new(bell));
        let now = clock::now();
        let yields = ThreadYields::new(now);
        Ok((peers, Self { intake, links, waker, round_began: now, has_timed_out: false, yields }))
    }
}

impl<T> Inputs<T> {
    /// A handle by which other threads add input.
    #[must_use]
    pub fn sender(&self) -> InputSender<T> {
        self.intake.sender()
    }

    /// Waits for the next input, until `deadline` if that is not `None`. Before it waits, it writes what was sent.
    ///
    /// Returns `None` once the deadline has passed, even if input waits, so that a flood delays no tick. It does not do so twice in
    /// a row while input waits.
    pub fn receive(&mut self, deadline: impl Into<Option<Instant>>) -> Option<Input<T>> {
        let deadline = deadline.into();
        let mut now = clock::now();
        loop {
            let left = deadline.map_or(WAIT_MAX, |at| at.saturating_duration_since(now));
            if left.is_zero() && !mem::replace(&mut self.has_timed_out, true) {
                return None;
            }
            let input = self.next(now, left.is_zero());
            if input.is_some() {
                self.has_timed_out = false;
                self.yields.handle_input();
                return input;
            }
            if left.is_zero() {
                self.intake.peers.flush();
                return None;
            }
            if self.yields.should_yield(now) {
                self.yield_cpu();
            } else {
                self.wait(self.begin_wait().then_some(left.min(WAIT_MAX)));
            }
            now = self.round_began;
        }
    }

    /// Returns an input that has arrived, for an engine that collects a batch. It neither waits nor flushes.
    pub fn try_receive(&mut self) -> Option<Input<T>> {
        self.next(clock::now(), true)
    }

    /// `is_thorough` is true if no wait follows, which would find what the sockets have.
    #[inline]
    pub(crate) fn next(&mut self, now: Instant, is_thorough: bool) -> Option<Input<T>> {
        let is_round_over = now.saturating_duration_since(self.round_began) >= ROUND_MAX;
        if is_round_over && self.intake.peers.has_unflushed() {
            self.intake.peers.flush();
        }
        if is_round_over || !self.intake.has_ready() {
            self.intake.take_mail(|link| self.links.add(link));
            // The links get their turn, however much mail there is.
            if is_round_over || is_thorough && !self.intake.has_ready() {
                self.round_began = now;
                self.links.poll(Duration::ZERO);
            }
            self.links.read(&mut self.intake);
        }
        self.intake.next()
    }

    /// The input has drained: writes what was sent, and lets other threads run.
    fn yield_cpu(&mut self) {
        self.intake.peers.flush();
        let began = clock::now();
        std::thread::yield_now();
        self.links.poll(Duration::ZERO);
        self.round_began = clock::now();
        self.yields.handle_yield(began, self.round_began);
    }

    /// The input has drained: writes what was sent. Returns true if the thread may sleep, and its mail then wakes it.
    pub(crate) fn begin_wait(&self) -> bool {
        self.intake.peers.flush_and_leave_to(Flusher::Sender);
        self.links.readable.is_empty() && self.intake.begin_wait(&self.waker)
    }

    /// Sleeps until there may be input, if `timeout` is not `None`, and notes which links have data.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) {
        self.links.poll(timeout.unwrap_or_default());
        if timeout.is_some() {
            self.intake.end_wait();
        }
        self.intake.peers.leave_to_engine();
        self.round_began = clock::now();
    }
}

impl Links {
    fn new() -> io::Result<(Self, Bell)> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let bell = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &bell, EventData::new_u64(MAIL), EventFlags::IN | EventFlags::ET)?;
        Ok((Self { epoll, readers: Vec::new(), readable: Vec::new() }, Bell(bell)))
    }

    /// If the kernel refuses the link, it is dropped, and its core reads it.
    fn add(&mut self, link: LinkReader) {
        let number = self.readers.iter().position(Option::is_none).unwrap_or(self.readers.len());
        if epoll::add(&self.epoll, &link, EventData::new_u64(number as u64), EventFlags::IN).is_err() {
            return;
        }
        if number == self.readers.len() {
            self.readers.push(None);
        }
        self.readers[number] = Some(link);
        self.readable.push(number);
    }

    /// Waits for at most `timeout`, and notes which links have data.
    fn poll(&mut self, timeout: Duration) {
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        let mut events = [MaybeUninit::uninit(); EVENTS_MAX];
        // A signal ends the wait with an error, and the caller waits again.
        let Ok((events, _)) = epoll::wait(&self.epoll, &mut events, Some(&timeout)) else { return };
        for event in events {
            let number = { event.data }.u64();
            if number != MAIL && !self.readable.contains(&(number as usize)) {
                self.readable.push(number as usize);
            }
        }
    }

    /// Reads each readable link once.
    fn read<T>(&mut self, intake: &mut Intake<T>) {
        self.readable.retain(|&number| {
            let Some(link) = &mut self.readers[number] else { return false };
            let Ok(has_more) = intake.read(link) else {
                // The core has the socket open too, so closing ours would leave it in the epoll.
                let _ = epoll::delete(&self.epoll, &*link);
                self.readers[number] = None;
                return false;
            };
            has_more
        });
    }
}

impl<T> fmt::Debug for Inputs<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inputs").field(self.intake.peers.transport()).finish()
    }
}
