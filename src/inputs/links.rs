//! The links that an engine reads, in one edge-triggered epoll.

use std::io;
use std::mem::{self, MaybeUninit};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;

use rustix::event::{PollFd, PollFlags};

use crate::data_path::receive::half::{Progress, ReceiveHalf};

/// The events of one system call.
const EVENTS_MAX: usize = 64;

/// The number in an event that belongs to no link.
pub(super) const NO_LINK: EventData = EventData::new_u64(u64::MAX);

const ENDING: EventFlags = EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR);

pub(super) struct Links {
    pub(super) epoll: Arc<OwnedFd>,
    /// By the number in their events. A socket leaves the epoll when it is closed, and a late event only costs a read.
    links: Vec<Link>,
    /// The links that are read next. They have had an event, or may have more to read without one.
    readable: Vec<usize>,
}

#[derive(Default)]
struct Link {
    half: Weak<ReceiveHalf>,
    is_readable: bool,
    /// The end of the connection follows its data, without another event.
    is_ending: bool,
}

impl Links {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            epoll: Arc::new(epoll::create(CreateFlags::CLOEXEC)?),
            links: Vec::new(),
            readable: Vec::new(),
        })
    }

    /// The engine reads this link, for the first time or again. If the kernel refuses the link, its core finds the data at a tick.
    pub(super) fn add(&mut self, half: &Arc<ReceiveHalf>) {
        let known = self.links.iter().position(|link| link.half.as_ptr() == Arc::as_ptr(half));
        if let Ok(number) = known.map_or_else(|| self.register(half), Ok) {
            self.note_readable(number, false);
        }
    }

    fn register(&mut self, half: &Arc<ReceiveHalf>) -> Result<usize, Errno> {
        let free = self.links.iter().position(|link| link.half.strong_count() == 0 && !link.is_readable);
        let number = free.unwrap_or_else(|| {
            self.links.push(Link::default());
            self.links.len() - 1
        });
        let socket = half.socket.as_ref().ok_or(Errno::BADF)?.view();
        let mut flags = EventFlags::IN | EventFlags::RDHUP;
        // A simulated socket has no edges.
        flags.set(EventFlags::ET, socket.stand_in.get().is_none());
        epoll::add(&self.epoll, socket.descriptor, EventData::new_u64(number as u64), flags)?;
        self.links[number] = Link { half: Arc::downgrade(half), ..Link::default() };
        Ok(number)
    }

    #[inline]
    fn note_readable(&mut self, number: usize, is_ending: bool) {
        let Some(link) = self.links.get_mut(number) else { return };
        link.is_ending |= is_ending;
        if !mem::replace(&mut link.is_readable, true) {
            self.readable.push(number);
        }
    }

    pub(super) const fn has_readable(&self) -> bool {
        !self.readable.is_empty()
    }

    /// Waits for at most `timeout`, and notes all links that have new data. It may return up to a millisecond early.
    #[inline]
    pub(super) fn poll(&mut self, mut timeout: Duration) {
        let mut events = [MaybeUninit::uninit(); EVENTS_MAX];
        loop {
            let time = mem::take(&mut timeout);
            // `epoll_wait` would round up to whole milliseconds.
            let whole = Timespec {
                tv_sec: time.as_secs() as i64,
                tv_nsec: (time.subsec_millis() * 1_000_000).into(),
            };
            if !time.is_zero() && time < Duration::from_millis(1) {
                self.wait_briefly(time);
            }
            // A signal ends the wait with an error, and the caller waits again.
            let Ok((events, unused)) = epoll::wait(&self.epoll, &mut events, Some(&whole)) else { return };
            for event in events {
                self.note_readable({ event.data }.u64() as usize, { event.flags }.intersects(ENDING));
            }
            if !unused.is_empty() {
                return;
            }
        }
    }

    #[cold]
    fn wait_briefly(&self, time: Duration) {
        let time = Timespec { tv_sec: 0, tv_nsec: time.subsec_nanos().into() };
        // After a signal the caller waits again.
        let _ = rustix::event::poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&time));
    }

    /// Calls `read` once for each readable link.
    #[inline]
    pub(super) fn read(&mut self, mut read: impl FnMut(&ReceiveHalf) -> Progress) {
        self.readable.retain(|&number| {
            let link = &mut self.links[number];
            link.is_readable = match link.half.upgrade().map(|half| read(&half)) {
                Some(Progress::More) => true,
                Some(Progress::Drained) => link.is_ending,
                _ => false,
            };
            link.is_readable
        });
    }
}
