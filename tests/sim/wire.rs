//! The network: connections that split, delay, cut, swallow and corrupt bytes.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use raftring::buf::{BLOCK_BYTES, Chain};
use raftring::proto::connection::Retransmitting;
use raftring::simulation::{Socket, advance, now};

use crate::chance::{chance, count, elapsed, ms, note, one_of, random, us};
use crate::plan::Plan;

/// The time that a write takes.
const WRITE_TIME: Duration = us(10);

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
    /// What other threads do during the next write, while its sender holds the encoder's lock.
    pub(crate) static DURING_WRITE: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

pub(crate) fn network<T>(work: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(work)
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) plan: Plan,
    pub(crate) connections: Vec<Connection>,
    /// For each member, the connections that it has not accepted yet.
    pub(crate) backlogs: [Vec<End>; 3],
    events: BinaryHeap<Reverse<(Instant, Event)>>,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Event {
    Wake(usize),
    Fault(usize, Fault),
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Fault {
    /// Both ends get an error, and data in flight is lost.
    Reset,
    /// A middlebox closes both directions: data in flight arrives, and then the end.
    Close,
    /// From now on the bytes of one direction or of both are lost without an error.
    Vanish,
    /// The same for both directions, behind a proxy that still acknowledges them.
    Swallow,
    /// A bit of the next bytes flips. Plain HTTP has no checksum to detect it.
    Corrupt,
    /// Nothing arrives for this long.
    Pause(Duration),
}

/// The arrays are indexed by side, and the dialler is side 0.
#[derive(Default)]
pub(crate) struct Connection {
    pub(crate) members: [usize; 2],
    /// What each side has written.
    pub(crate) pipes: [Pipe; 2],
    is_shut_down: [bool; 2],
    is_reset: bool,
    pub(crate) is_corrupt: bool,
    /// A fault or a handshake justifies that the transport closes this connection.
    pub(crate) may_close: bool,
}

/// One direction of a connection.
#[derive(Default)]
pub(crate) struct Pipe {
    /// The bytes that are not read yet, with their time of arrival.
    segments: VecDeque<(Instant, Bytes)>,
    /// Bytes that were written and not read, including the lost ones.
    pub(crate) unacked: usize,
    pub(crate) written: usize,
    closes_at: Option<Instant>,
    paused_until: Option<Instant>,
    vanishes: bool,
    /// The time of the last fault that loses packets.
    lossy_since: Option<Instant>,
    corrupts_next: bool,
    /// The writer waits for room.
    pub(crate) is_blocked: bool,
    /// The writer's last bytes were those of an orderly end, or could not be told from one.
    pub(crate) may_end_in_order: bool,
    /// The reader has decoded all that it has read.
    pub(crate) is_decoded: bool,
    /// The writer's process has exited, and could not report what it lost.
    pub(crate) is_abandoned: bool,
    /// The writer's stop has said that all was delivered.
    pub(crate) is_confirmed: bool,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct End {
    pub(crate) connection: usize,
    pub(crate) side: usize,
}

impl Pipe {
    fn has_arrived(&self, at: Instant) -> bool {
        at <= now() && self.paused_until.is_none_or(|until| until <= now())
    }

    fn next_arrival(&self, delay: Duration) -> Instant {
        let at = now() + delay;
        self.segments.back().map_or(at, |(last, _)| at.max(*last))
    }
}

impl Network {
    pub(crate) fn wake(&mut self, member: usize, at: Instant) {
        self.events.push(Reverse((at, Event::Wake(member))));
    }

    pub(crate) fn next_event_at(&self) -> Option<Instant> {
        self.events.peek().map(|Reverse((at, _))| *at)
    }

    /// Handles the next event. Returns the member that it wakes.
    pub(crate) fn handle_event(&mut self) -> Option<usize> {
        match self.events.pop()?.0.1 {
            Event::Wake(member) => return Some(member),
            Event::Fault(connection, fault) if !self.plan.is_calm() => self.inject(connection, fault),
            Event::Fault(..) => {}
        }
        None
    }

    /// Opens a connection, and decides what will happen to it.
    pub(crate) fn connect(&mut self, from: usize, to: usize) -> End {
        let connection = self.connections.len();
        self.connections.push(Connection { members: [from, to], ..Connection::default() });
        self.backlogs[to].push(End { connection, side: 1 });
        let plan = self.plan;
        let pause = random(ms(1)..ms(1_500));
        for (fault, probability) in [
            (Fault::Reset, plan.reset),
            (Fault::Close, plan.close),
            (one_of(&[Fault::Vanish, Fault::Swallow]), plan.vanish),
            (Fault::Corrupt, plan.corrupt),
            (Fault::Pause(pause), plan.pause),
        ] {
            if chance(probability) {
                let within = ms(one_of(&[0, 5, 100, 1_000, 3_000]));
                self.events.push(Reverse((now() + random(ms(0)..=within), Event::Fault(connection, fault))));
            }
        }
        if plan.is_storm {
            self.events
                .push(Reverse((now() + random(ms(0)..ms(150)), Event::Fault(connection, Fault::Reset))));
        }
        End { connection, side: 0 }
    }

    pub(crate) fn inject(&mut self, connection: usize, fault: Fault) {
        let it = &mut self.connections[connection];
        it.may_close = true;
        let mut wake_at = now();
        match fault {
            Fault::Reset => {
                note("reset", connection);
                it.is_reset = true;
            }
            Fault::Close => {
                note("closed by a middlebox", connection);
                self.close(End { connection, side: 0 });
                self.close(End { connection, side: 1 });
            }
            Fault::Vanish => {
                note("half open", connection);
                for side in one_of(&[&[0, 1][..], &[0], &[1]]) {
                    it.pipes[*side].vanishes = true;
                    it.pipes[*side].lossy_since = Some(now());
                }
            }
            Fault::Swallow => {
                note("half open", connection);
                for pipe in &mut it.pipes {
                    pipe.vanishes = true;
                }
            }
            Fault::Corrupt => it.pipes[random(0..2)].corrupts_next = true,
            Fault::Pause(time) => {
                note("paused", (connection, time));
                wake_at += if self.plan.is_calm() { time } else { time.min(self.plan.calm_at - elapsed()) };
                for pipe in &mut it.pipes {
                    pipe.paused_until = Some(wake_at);
                    pipe.lossy_since = Some(now());
                }
            }
        }
        for member in self.connections[connection].members {
            self.wake(member, wake_at);
        }
    }

    /// The other end reads the end of the stream after the last byte.
    fn close(&mut self, end: End) {
        let connection = &mut self.connections[end.connection];
        let reader = connection.members[1 - end.side];
        let pipe = &mut connection.pipes[end.side];
        if !pipe.vanishes && pipe.closes_at.is_none() {
            let at = pipe.next_arrival(self.plan.delay_max);
            pipe.closes_at = Some(at);
            self.wake(reader, at);
        }
    }

    /// Sends bytes with a delay, maybe in two segments or with a flipped bit.
    fn put(&mut self, end: End, mut bytes: Vec<u8>) {
        count("bytes on the wire", bytes.len());
        let connection = &mut self.connections[end.connection];
        if std::mem::take(&mut connection.pipes[end.side].corrupts_next) && !self.plan.is_calm() {
            // The lengths are at the front, and have the largest effect.
            let at = random(0..bytes.len().min(one_of(&[24, usize::MAX])));
            bytes[at] ^= 1 << random(0..8);
            connection.is_corrupt = true;
            note("flipped bit", (end, at));
        }
        let mut bytes = Bytes::from(bytes);
        if bytes.len() > 1 && self.plan.strikes(0.2) {
            self.put_segment(end, bytes.split_to(random(1..bytes.len())));
        }
        self.put_segment(end, bytes);
    }

    fn put_segment(&mut self, end: End, bytes: Bytes) {
        let connection = &mut self.connections[end.connection];
        let reader = connection.members[1 - end.side];
        let pipe = &mut connection.pipes[end.side];
        pipe.written += bytes.len();
        pipe.unacked += bytes.len();
        if !pipe.vanishes && pipe.closes_at.is_none() {
            let at = pipe.next_arrival(random(ms(0)..=self.plan.delay_max));
            pipe.segments.push_back((at, bytes));
            self.wake(reader, at);
        }
    }

    fn room(&mut self, end: End) -> io::Result<usize> {
        let connection = &mut self.connections[end.connection];
        if connection.is_reset || connection.is_shut_down[end.side] {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let pipe = &mut connection.pipes[end.side];
        let room = self.plan.socket_bytes_max.unwrap_or(usize::MAX).saturating_sub(pipe.unacked);
        pipe.is_blocked = room == 0;
        if room == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(room) }
    }

    /// How many of these bytes one system call moves.
    fn transferred(&self, bytes: usize) -> usize {
        match self.plan.transfer_bytes_max {
            Some(most) if most < bytes && chance(0.2) => {
                count("short reads and writes", 1);
                random(1..=most)
            }
            _ => bytes,
        }
    }
}

impl End {
    pub(crate) const fn other(self) -> Self {
        Self { connection: self.connection, side: 1 - self.side }
    }

    pub(crate) fn with<T>(self, work: impl FnOnce(&mut Connection) -> T) -> T {
        network(|network| work(&mut network.connections[self.connection]))
    }

    /// Works on the direction in which this end writes.
    pub(crate) fn with_pipe<T>(self, work: impl FnOnce(&mut Pipe) -> T) -> T {
        self.with(|connection| work(&mut connection.pipes[self.side]))
    }

    pub(crate) fn inject(self, fault: Fault) {
        network(|network| network.inject(self.connection, fault));
    }

    /// Writes a part of a handshake, for which there is always room.
    pub(crate) fn put(self, bytes: Vec<u8>) {
        network(|network| network.put(self, bytes));
    }

    /// True if what this end writes may not arrive. It may not have noticed that yet.
    pub(crate) fn is_cut(self) -> bool {
        self.with(|it| {
            it.is_reset
                || it.pipes[self.side].vanishes
                || it.pipes.iter().any(|pipe| pipe.closes_at.is_some())
        })
    }

    pub(crate) fn is_shut_down(self) -> bool {
        self.with(|connection| connection.is_shut_down[self.side])
    }

    /// Closes the connection for a reason that the simulator knows.
    pub(crate) fn hang_up(self) {
        self.with(|connection| connection.may_close = true);
        self.shutdown();
    }
}

impl Socket for End {
    fn send(&self, chain: &Chain) -> io::Result<usize> {
        if let Some(other_threads) = DURING_WRITE.take() {
            other_threads();
        }
        advance(WRITE_TIME, 0);
        network(|network| {
            let room = network.room(*self)?;
            let length = network.transferred(room.min(chain.len()));
            let mut bytes = Vec::with_capacity(length);
            for slice in chain.slices() {
                bytes.extend_from_slice(&slice[..slice.len().min(length - bytes.len())]);
            }
            count("writes", 1);
            network.put(*self, bytes);
            Ok(length)
        })
    }

    fn receive(&self, to: &mut [u8]) -> io::Result<usize> {
        if !self.is_readable() {
            return Err(ErrorKind::WouldBlock.into());
        }
        network(|network| {
            let most = network.transferred(to.len());
            let connection = &mut network.connections[self.connection];
            if connection.is_reset {
                return Err(ErrorKind::ConnectionReset.into());
            }
            let writer = connection.members[1 - self.side];
            let pipe = &mut connection.pipes[1 - self.side];
            // This holds for any length that the bytes declare, also if it is corrupt.
            let bytes_max = BLOCK_BYTES[2].max(2 * pipe.written + BLOCK_BYTES[1]);
            assert!(
                (1..=bytes_max).contains(&to.len()),
                "a buffer of {} for {} bytes",
                to.len(),
                pipe.written
            );
            let mut filled = 0;
            while filled < most && pipe.segments.front().is_some_and(|(at, _)| pipe.has_arrived(*at)) {
                let segment = &mut pipe.segments[0].1;
                let length = segment.len().min(most - filled);
                segment.copy_to_slice(&mut to[filled..filled + length]);
                filled += length;
                if segment.is_empty() {
                    pipe.segments.pop_front();
                }
            }
            pipe.unacked -= filled;
            if pipe.is_blocked {
                network.wake(writer, now());
            }
            Ok(filled)
        })
    }

    fn is_writable(&self) -> bool {
        !network(|network| network.room(*self)).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    fn peek(&self) -> Option<usize> {
        self.with(|connection| {
            let pipe = &connection.pipes[1 - self.side];
            let is_over =
                connection.is_shut_down[self.side] || pipe.closes_at.is_some_and(|at| pipe.has_arrived(at));
            match pipe.segments.front() {
                _ if connection.is_reset => Some(0),
                Some((at, bytes)) if pipe.has_arrived(*at) => Some(bytes.len()),
                _ => is_over.then_some(0),
            }
        })
    }

    fn retransmitting(&self) -> Option<Retransmitting> {
        let round_trip = 2 * network(|network| network.plan.delay_max);
        self.with_pipe(|pipe| {
            let is_losing = pipe.unacked > 0 && (pipe.vanishes || !pipe.has_arrived(now()));
            let since = pipe.lossy_since.filter(|_| is_losing)?;
            Some(Retransmitting { unacknowledged_for: now() - since, round_trip })
        })
    }

    /// A pause stands for an outage of the path.
    fn can_connect_again(&self) -> bool {
        self.with_pipe(|pipe| pipe.has_arrived(now()))
    }

    fn shutdown(&self) {
        network(|network| {
            let connection = &mut network.connections[self.connection];
            assert!(connection.may_close, "{self:?} is closed, but nothing has happened to it");
            connection.is_shut_down[self.side] = true;
            let member = connection.members[self.side];
            network.wake(member, now());
            network.close(*self);
        });
    }
}
