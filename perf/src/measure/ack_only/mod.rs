//! The followers of `load --ack-only`, which stand for followers on machines of their own.
//!
//! They have no transport. One thread on each of the followers' CPUs reads all their connections into one buffer. It checks the index
//! of each append and the first byte of each entry in place, and writes one ack for each read. Only the [`Wire`] depends on the player,
//! so only the leaders differ.

pub(crate) mod link;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use raftring::Spin;
use raftring::raftpb::Message;
use rustc_hash::FxHashMap;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::{Errno, retry_on_intr};

use crate::affinity;
use crate::measure::message::{Messages, is_intact};
use crate::measure::plan::Plan;

/// A thread polls for so long after a read, unless `--spin` is `never`. On loopback the leader would pay for waking it.
const POLL_TIME: Duration = Duration::from_micros(200);

/// A sleeping thread notices the end of the run within this time.
const SLEEP_MAX: Duration = Duration::from_millis(20);

const EVENTS_MAX: usize = 256;

/// Room for one read.
const READ_BYTES: usize = 256 << 10;

/// The longest incomplete frame that is copied to the shared buffer. A longer one would be copied after each of many reads.
const COPIED_BYTES_MAX: usize = 32 << 10;

/// A player's format on one connection.
pub trait Wire: Send {
    /// Passes the appends among the whole frames at the front of `bytes` to `received`, and returns the size of these frames. What the
    /// protocol itself must respond goes to `out`.
    fn read(&mut self, bytes: &[u8], received: &mut Received, out: &mut Vec<u8>) -> Result<usize>;

    /// Appends the frame of an ack to `out`.
    fn write_ack(&self, ack: &Message, out: &mut Vec<u8>) -> Result<()>;
}

/// The appends of one read, as ranges of consecutive indexes. Each range gets an ack, so the leader notices gaps and repeats.
#[derive(Debug, Default)]
pub struct Received(Vec<Range<u64>>);

impl Received {
    /// Adds an append, whose so many entries follow `index`.
    #[inline]
    pub fn append(&mut self, index: u64, entries: u64) {
        match self.0.last_mut() {
            Some(last) if last.end == index => last.end += entries,
            _ => self.0.push(index..index + entries),
        }
    }
}

/// Counts the intact ones of encoded entries. The data of each follows `HEAD` bytes, which have its size as a `u32` at `SIZE_AT`.
///
/// # Errors
/// If an entry is cut.
#[inline]
pub fn count_entries<const HEAD: usize, const SIZE_AT: usize>(mut entries: &[u8]) -> Result<u64> {
    let mut count = 0;
    while !entries.is_empty() {
        let (head, rest) = entries.split_first_chunk::<HEAD>().context("the head of an entry is cut")?;
        let size = u32::from_le_bytes(std::array::from_fn(|at| head[SIZE_AT + at]));
        let data;
        (data, entries) = rest.split_at_checked(size as usize).context("an entry is cut")?;
        count += u64::from(is_intact(data));
    }
    Ok(count)
}

/// All followers of a run. Their threads end when this is dropped.
pub struct AckOnly {
    plan: Plan,
    /// By the position of their CPU in the plan.
    threads: BTreeMap<usize, Thread>,
}

struct Thread {
    poller: Arc<OwnedFd>,
    added: Sender<Connection>,
    handle: JoinHandle<Result<()>>,
}

struct Connection {
    socket: Arc<TcpStream>,
    follower: usize,
    wire: Box<dyn Wire>,
    /// An incomplete frame waits here for the next read.
    incomplete: Vec<u8>,
}

impl AckOnly {
    /// The followers of `plan`, without connections.
    #[must_use]
    pub fn new(plan: &Plan) -> Self {
        Self { plan: plan.clone(), threads: BTreeMap::new() }
    }

    /// Serves a connection of `follower` (0..) until the leader closes it. The socket must be in blocking mode.
    pub fn add(&mut self, follower: usize, socket: TcpStream, wire: impl Wire + 'static) -> Result<()> {
        let core = self.plan.core_of(follower + 1);
        let thread = match self.threads.entry(core) {
            Entry::Occupied(running) => running.into_mut(),
            Entry::Vacant(place) => place.insert(Thread::start(&self.plan, core)?),
        };
        let socket = Arc::new(socket);
        let connection = Connection {
            socket: Arc::clone(&socket),
            follower,
            wire: Box::new(wire),
            incomplete: Vec::new(),
        };
        // The thread has the connection before it gets an event for it.
        thread.added.send(connection).map_err(|_| anyhow!("the followers' thread has ended"))?;
        Ok(epoll::add(
            &thread.poller,
            &socket,
            epoll::EventData::new_u64(key(&socket)),
            epoll::EventFlags::IN,
        )?)
    }

    /// Closes all connections.
    ///
    /// # Errors
    /// If a follower has received what is no frame.
    pub fn stop(self) -> Result<()> {
        self.threads.into_values().try_for_each(|Thread { added, handle, .. }| {
            drop(added);
            handle.join().map_err(|_| anyhow!("the followers' thread panicked"))?
        })
    }
}

fn key(socket: &TcpStream) -> u64 {
    socket.as_raw_fd() as u64
}

impl Thread {
    fn start(plan: &Plan, core: usize) -> Result<Self> {
        let poller = Arc::new(epoll::create(epoll::CreateFlags::CLOEXEC)?);
        let (added, receiver) = mpsc::channel();
        let mut server = Server {
            poller: Arc::clone(&poller),
            added: receiver,
            poll_time: if plan.spin == Spin::Never { Duration::ZERO } else { POLL_TIME },
            messages: Messages::of(0, plan.entries_per_message),
            buffer: Vec::new(),
            received: Received::default(),
            out: Vec::new(),
        };
        let cpu = plan.cores[core];
        let handle = thread::spawn(move || affinity::pin(cpu).and_then(|()| server.run()));
        Ok(Self { poller, added, handle })
    }
}

/// What the connections of one thread share.
struct Server {
    poller: Arc<OwnedFd>,
    added: Receiver<Connection>,
    poll_time: Duration,
    messages: Messages,
    buffer: Vec<u8>,
    received: Received,
    out: Vec<u8>,
}

impl Server {
    fn run(&mut self) -> Result<()> {
        let mut connections = FxHashMap::default();
        let mut events = Vec::with_capacity(EVENTS_MAX);
        let mut polls_until = Instant::now();
        loop {
            let timeout = if Instant::now() < polls_until { Duration::ZERO } else { SLEEP_MAX };
            let timeout = Timespec::try_from(timeout)?;
            retry_on_intr(|| epoll::wait(&self.poller, spare_capacity(&mut events), Some(&timeout)))?;
            loop {
                match self.added.try_recv() {
                    Ok(connection) => _ = connections.insert(key(&connection.socket), connection),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return Ok(()),
                }
            }
            if events.is_empty() {
                // The pacer shares this CPU.
                thread::yield_now();
                continue;
            }
            for key in events.drain(..).map(|event| event.data.u64()) {
                if let Some(connection) = connections.get_mut(&key)
                    && !self.serve(connection)?
                {
                    connections.remove(&key);
                }
            }
            polls_until = Instant::now() + self.poll_time;
        }
    }

    /// Reads once, and responds. Returns false if the connection has closed; the meter counts what is missing then.
    fn serve(&mut self, connection: &mut Connection) -> Result<bool> {
        let Connection { socket, follower, wire, incomplete } = connection;
        let is_large = incomplete.len() > COPIED_BYTES_MAX;
        let bytes = if is_large {
            &mut *incomplete
        } else {
            self.buffer.clear();
            self.buffer.append(incomplete);
            &mut self.buffer
        };
        bytes.reserve(READ_BYTES);
        match rustix::io::read(&*socket, spare_capacity(bytes)) {
            Ok(1..) | Err(Errno::INTR) => {}
            Ok(0) | Err(_) => return Ok(false),
        }
        self.out.clear();
        let whole = wire.read(bytes, &mut self.received, &mut self.out)?;
        if is_large {
            incomplete.drain(..whole);
        } else {
            incomplete.extend_from_slice(&self.buffer[whole..]);
        }
        for indexes in self.received.0.drain(..) {
            wire.write_ack(&self.messages.ack_of(*follower, indexes), &mut self.out)?;
        }
        Ok((&**socket).write_all(&self.out).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_or_a_repeat_begins_another_ack() {
        let mut received = Received::default();
        for (index, entries) in [(10, 2), (12, 3), (16, 1), (16, 1)] {
            received.append(index, entries);
        }
        assert_eq!(received.0, [10..15, 16..17, 16..17]);
    }

    #[test]
    fn only_intact_entries_count() {
        let count = count_entries::<5, 1>;
        assert_eq!(count(&[9, 2, 0, 0, 0, 7, 38, 9, 1, 0, 0, 0, 8, 9, 0, 0, 0, 0]).ok(), Some(2));
        assert!(count(&[9, 2, 0, 0, 0, 7]).is_err() && count(&[9, 0]).is_err());
    }
}
