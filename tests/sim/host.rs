//! What the tasks of one member share, and how they read a handshake.

use std::cell::Cell;
use std::time::{Duration, Instant};

use raftring::MemberId;
use raftring::proto::codec::link::{Greeting, parse_greeting};
use raftring::proto::handshake::Identity;
use raftring::proto::http::head::HeadSearch;
use raftring::simulation::{Member, Socket, now};

use crate::plan::Plan;
use crate::wire::{End, network};

/// No flipped bit turns one of these into another.
pub(crate) const IDS: [MemberId; 3] = [MemberId(0x11), MemberId(0x22), MemberId(0x44)];

pub(crate) fn index_of(id: MemberId) -> Option<usize> {
    IDS.iter().position(|other| *other == id)
}

pub(crate) struct Host {
    pub(crate) index: usize,
    pub(crate) plan: Plan,
    pub(crate) member: Member,
    pub(crate) identity: Identity,
    pub(crate) is_stopping: Cell<bool>,
}

impl Host {
    pub(crate) fn wake(&self, at: Instant) {
        network(|network| network.wake(self.index, at));
    }

    /// Waits until `at`, or until the wait is over for another reason.
    pub(crate) async fn sleep(&self, at: Instant, is_over: impl Fn() -> bool) {
        self.wake(at);
        self.member.until(|| now() >= at || is_over()).await;
    }
}

/// A connection before it carries frames.
pub(crate) struct Handshake<'a> {
    host: &'a Host,
    pub(crate) end: End,
    /// The bytes that are received and not parsed.
    pub(crate) rest: Vec<u8>,
    deadline: Instant,
}

impl<'a> Handshake<'a> {
    pub(crate) fn new(host: &'a Host, end: End, timeout: Duration) -> Self {
        Self { host, end, rest: Vec::new(), deadline: now() + timeout }
    }

    pub(crate) fn is_late(&self) -> bool {
        now() >= self.deadline
    }

    pub(crate) fn write(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        write(&mut bytes);
        self.end.put(bytes);
    }

    /// Returns `None` if the connection has closed, or the time is over.
    pub(crate) async fn read_more(&mut self) -> Option<()> {
        self.host.member.until(|| self.end.is_readable() || self.is_late()).await;
        if self.is_late() || self.end.is_shut_down() || self.host.is_stopping.get() {
            return None;
        }
        let mut bytes = [0; 1_024];
        let count = self.end.receive(&mut bytes).ok().filter(|count| *count > 0)?;
        self.rest.extend_from_slice(&bytes[..count]);
        Some(())
    }

    pub(crate) async fn read_head(&mut self, mut search: HeadSearch) -> Option<Vec<u8>> {
        loop {
            self.read_more().await?;
            if let Some(length) = search.find(&self.rest).ok()?.map(|head| head.len()) {
                return Some(self.rest.drain(..length).collect());
            }
        }
    }

    pub(crate) async fn read_greeting(&mut self) -> Option<Greeting> {
        loop {
            if let Some((greeting, length)) = parse_greeting(&self.rest).ok()? {
                self.rest.drain(..length);
                return Some(greeting);
            }
            self.read_more().await?;
        }
    }
}
