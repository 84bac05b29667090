//! Tuned TCP for a thread: the engine reads its sockets with one epoll, and writes when its input has drained.
//!
//! Its writes block while a peer does not read, and it never redials.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};

use super::framing::{Received, place_of, put_message};
use super::member::{Engine, Input, Network, Peer, has_ended};

/// An engine that always has requests still writes and reads this often, as with raftring.
pub(super) const ROUND_MAX: Duration = Duration::from_micros(500);

/// After an input, the engine polls for this long before it sleeps. It leaves its CPU to other threads meanwhile.
const POLL_TIME: Duration = Duration::from_micros(50);

const BELL: u64 = u64::MAX;

/// Wakes the engine for a request, but only if it sleeps.
struct Bell {
    event: OwnedFd,
    is_asleep: AtomicBool,
}

struct Connection {
    socket: TcpStream,
    received: Received,
    unwritten: Vec<u8>,
}

struct Server {
    epoll: OwnedFd,
    bell: Arc<Bell>,
    requests: Receiver<Input>,
    connections: Vec<Connection>,
    ready: VecDeque<Input>,
}

pub(super) fn start(sockets: Vec<Peer<TcpStream>>) -> Result<Network> {
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    let bell =
        Arc::new(Bell { event: eventfd(0, EventfdFlags::CLOEXEC)?, is_asleep: AtomicBool::new(false) });
    epoll::add(&epoll, &bell.event, EventData::new_u64(BELL), EventFlags::IN | EventFlags::ET)?;
    let mut connections = Vec::new();
    for (place, Peer { id, at: socket }) in (0..).zip(sockets) {
        epoll::add(&epoll, &socket, EventData::new_u64(place), EventFlags::IN)?;
        connections.push(Connection { socket, received: Received::new(id), unwritten: Vec::new() });
    }
    let (inbox, requests) = mpsc::channel();
    let server = Server { epoll, bell: Arc::clone(&bell), requests, connections, ready: VecDeque::new() };
    let post = move |input| {
        inbox.send(input).map_err(|_| has_ended())?;
        if bell.is_asleep.swap(false, SeqCst) {
            rustix::io::write(&bell.event, &1_u64.to_ne_bytes())?;
        }
        Ok(())
    };
    Ok(Network { post: Arc::new(post), run: Box::new(|engine| server.run(engine)), driver: None })
}

impl Server {
    fn run(mut self, mut engine: Engine) -> Result<()> {
        let mut polls_until = Instant::now();
        loop {
            let began = Instant::now();
            while let Some(input) = self.next(began) {
                polls_until = began + POLL_TIME;
                let send = |to, index| {
                    put_message(to, index, &mut self.connections[place_of(to)].unwritten);
                    Ok(())
                };
                if !engine.step(input, send)? {
                    return Ok(());
                }
            }
            for connection in self.connections.iter_mut().filter(|it| !it.unwritten.is_empty()) {
                connection.socket.write_all(&connection.unwritten)?;
                connection.unwritten.clear();
            }
            self.wait(began < polls_until)?;
        }
    }

    /// Returns `None` when the round that `began` is over.
    fn next(&mut self, began: Instant) -> Option<Input> {
        if began.elapsed() >= ROUND_MAX {
            return None;
        }
        self.ready.pop_front().or_else(|| self.requests.try_recv().ok())
    }

    fn wait(&mut self, polls: bool) -> Result<()> {
        self.bell.is_asleep.swap(!polls, SeqCst);
        self.ready.extend(self.requests.try_iter());
        if polls && self.ready.is_empty() {
            thread::yield_now();
        }
        let timeout = (polls || !self.ready.is_empty()).then(Timespec::default);
        let mut events = [MaybeUninit::uninit(); 64];
        let (events, _) = epoll::wait(&self.epoll, &mut events, timeout.as_ref())?;
        self.bell.is_asleep.store(false, SeqCst);
        for event in events {
            let Some(connection) = self.connections.get_mut({ event.data }.u64() as usize) else { continue };
            let count = connection.socket.read(connection.received.room())?;
            connection.received.decode(count, |input| {
                self.ready.push_back(input);
                Ok(())
            })?;
        }
        Ok(())
    }
}
