//! The network: connections that split, delay, cut, swallow and corrupt bytes.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use raftring::internals::BLOCK_BYTES;
use raftring::internals::simulation::now;
use raftring::proto::stream::Chain;

use crate::chance::{chance, count, elapsed, ms, note, one_of, random};
use crate::exceptions::CONNECTION_AFTER_CORRUPT_HANDSHAKE;
use crate::ledger::Pair;
use crate::plan::Plan;

/// A member of the world has the host with its index, and the other hosts are for twins.
pub(crate) const HOSTS: usize = 6;

/// A process is admitted or refused within this time: the limit of its handshake, and the longest wait for a probe.
const CLAIM_TIME: Duration = ms(3_500);

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
}

pub(crate) fn network<T>(work: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(work)
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) plan: Plan,
    pub(crate) connections: Vec<Connection>,
    /// For each member, the connections that it has not accepted yet.
    pub(crate) backlogs: [Vec<End>; HOSTS],
    /// For each member, the tasks that wait for a socket.
    pub(crate) waiting: [Vec<Waker>; HOSTS],
    /// For each host, true if nothing listens there.
    pub(crate) refuses: [bool; HOSTS],
    /// For each host, true if it drops all attempts to connect.
    pub(crate) is_silent: [bool; HOSTS],
    /// For each host, the further delay of its segments.
    pub(crate) distances: [Duration; HOSTS],
    /// The hosts to which any name resolves, and the time that a lookup takes.
    pub(crate) named: Vec<usize>,
    pub(crate) lookup_time: Duration,
    /// Each request for the `message` stream is reset.
    pub(crate) is_urgent_blocked: bool,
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
    is_read_shut_down: [bool; 2],
    pub(crate) closed_first: Option<usize>,
    /// This side has used the connection as a stream or a link.
    pub(crate) is_established: [bool; 2],
    is_reset: bool,
    pub(crate) is_corrupt: bool,
    /// When a bit of the handshake has flipped.
    handshake_corrupted_at: Option<Instant>,
    /// A fault, a stop or a newer connection justifies that the transport closes this connection.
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
    /// The first bytes that were written.
    pub(crate) recorded: Vec<u8>,
    writable_at: Option<Instant>,
    closes_at: Option<Instant>,
    paused_until: Option<Instant>,
    vanishes: bool,
    /// The time of the last fault that loses packets.
    lossy_since: Option<Instant>,
    corrupts_next: bool,
    /// The next frame of a link declares 64 KiB more than it has.
    pub(crate) lengthens_next: bool,
    /// The writer waits for room.
    pub(crate) is_blocked: bool,
    /// The writer's last bytes were those of an orderly end, or could not be told from one.
    pub(crate) may_end_in_order: bool,
    /// The reader has decoded all that it has read.
    pub(crate) is_decoded: bool,
    /// The writer's process has exited, and could not report what it lost.
    pub(crate) is_abandoned: bool,
    /// The writer's process has exited, maybe after a close that the reader has not noticed.
    pub(crate) has_exited: bool,
    /// The writer's stop has said that all was delivered.
    pub(crate) is_confirmed: bool,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct End {
    pub(crate) connection: usize,
    pub(crate) side: usize,
}

impl Connection {
    pub(crate) fn is_waiting_to_write(&self, side: usize) -> bool {
        self.pipes[side].is_blocked && !self.is_reset && !self.is_shut_down[side]
    }
}

impl Pipe {
    fn has_arrived(&self, at: Instant) -> bool {
        at <= now() && self.paused_until.is_none_or(|until| until <= now())
    }

    fn has_bytes(&self) -> bool {
        self.segments.front().is_some_and(|(at, _)| self.has_arrived(*at))
    }

    /// Since when the writer's kernel has been retransmitting.
    pub(crate) fn losing_since(&self) -> Option<Instant> {
        self.lossy_since.filter(|_| self.unacked > 0 && (self.vanishes || !self.has_arrived(now())))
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

    fn between(&self, pair: Pair) -> impl Iterator<Item = &Connection> {
        self.connections.iter().filter(move |it| pair.iter().all(|member| it.members.contains(member)))
    }

    fn latency(&self, connection: usize) -> Duration {
        let [one, other] = self.connections[connection].members;
        self.plan.latency + self.distances[one] + self.distances[other]
    }

    pub(crate) fn has_corrupt(&self, pair: Pair) -> bool {
        self.between(pair).any(|connection| connection.is_corrupt)
    }

    pub(crate) fn delay_writes(&mut self, end: End, until: Instant) {
        let connection = &mut self.connections[end.connection];
        connection.pipes[end.side].writable_at = Some(until);
        let member = connection.members[end.side];
        self.wake(member, until);
    }

    /// Opens a connection, and decides what will happen to it.
    pub(crate) fn connect(&mut self, from: usize, to: usize) -> End {
        let connection = self.connections.len();
        let corrupted_at = self.between([from, to]).filter_map(|it| it.handshake_corrupted_at).max();
        let follows_corrupt = corrupted_at.is_some_and(|at| now() < at + CLAIM_TIME);
        let may_close = CONNECTION_AFTER_CORRUPT_HANDSHAKE.count(1, follows_corrupt);
        self.connections.push(Connection { members: [from, to], may_close, ..Connection::default() });
        if self.is_silent[to] {
            self.connections[connection].pipes[0].writable_at = Some(now() + Duration::from_hours(1));
            return End { connection, side: 0 };
        }
        self.backlogs[to].push(End { connection, side: 1 });
        self.wake(to, now());
        if self.plan.has_slow_connects {
            self.delay_writes(End { connection, side: 0 }, now() + 2 * self.latency(connection));
        }
        // A pause stands for an outage of the path, so no connect completes meanwhile.
        let outage = self.between([from, to]).filter_map(|it| it.pipes[0].paused_until).max();
        if let Some(until) = outage.filter(|until| *until > now()) {
            self.delay_writes(End { connection, side: 0 }, until);
        }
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
        let latency = self.latency(end.connection);
        let connection = &mut self.connections[end.connection];
        let reader = connection.members[1 - end.side];
        let pipe = &mut connection.pipes[end.side];
        if !pipe.vanishes && pipe.closes_at.is_none() {
            let at = pipe.next_arrival(latency + self.plan.delay_max);
            pipe.closes_at = Some(at);
            self.wake(reader, at);
        }
    }

    /// Sends bytes with a delay, maybe in two segments or with a flipped bit.
    fn put(&mut self, end: End, mut bytes: Vec<u8>) {
        count("bytes on the wire", bytes.len());
        self.intercept(end, &mut bytes);
        let connection = &mut self.connections[end.connection];
        if std::mem::take(&mut connection.pipes[end.side].lengthens_next) {
            bytes[2] ^= 1;
            connection.may_close = true;
            connection.is_corrupt = true;
        }
        if std::mem::take(&mut connection.pipes[end.side].corrupts_next) && !self.plan.is_calm() {
            // The lengths are at the front, and have the largest effect.
            let at = random(0..bytes.len().min(one_of(&[24, usize::MAX])));
            bytes[at] ^= 1 << random(0..8);
            connection.is_corrupt = true;
            note("flipped bit", (end, at));
            if !connection.is_established[end.other().side] {
                self.corrupt_handshake(end);
            }
        }
        let mut bytes = Bytes::from(bytes);
        if bytes.len() > 1 && self.plan.strikes(0.2) {
            self.put_segment(end, bytes.split_to(random(1..bytes.len())));
        }
        self.put_segment(end, bytes);
    }

    /// The handshake may now be that of another process, or ask for another stream. So it may displace the pair's connections,
    /// also those that are opened before it is judged.
    fn corrupt_handshake(&mut self, end: End) {
        self.connections[end.connection].handshake_corrupted_at = Some(now());
        let pair = self.connections[end.connection].members;
        for connection in &mut self.connections {
            connection.may_close |= pair.iter().all(|member| connection.members.contains(member));
        }
    }

    fn put_segment(&mut self, end: End, bytes: Bytes) {
        let latency = self.latency(end.connection);
        let connection = &mut self.connections[end.connection];
        let reader = connection.members[1 - end.side];
        let pipe = &mut connection.pipes[end.side];
        pipe.written += bytes.len();
        pipe.unacked += bytes.len();
        if !pipe.vanishes && pipe.closes_at.is_none() {
            let at = pipe.next_arrival(latency + random(ms(0)..=self.plan.delay_max));
            pipe.segments.push_back((at, bytes));
            self.wake(reader, at);
        }
    }

    pub(crate) fn room(&mut self, end: End) -> io::Result<usize> {
        let connection = &mut self.connections[end.connection];
        let pipe = &mut connection.pipes[end.side];
        let is_delayed = pipe.writable_at.is_some_and(|at| now() < at);
        // No reset passes through the outage that holds a connect up. It would end the connect as a success.
        let is_connecting = is_delayed && end.side == 0 && pipe.written == 0;
        if connection.is_reset && !is_connecting || connection.is_shut_down[end.side] {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let room = self.plan.socket_bytes_max.unwrap_or(usize::MAX).saturating_sub(pipe.unacked);
        pipe.is_blocked = room == 0 || is_delayed;
        if pipe.is_blocked { Err(ErrorKind::WouldBlock.into()) } else { Ok(room) }
    }

    pub(crate) fn send(&mut self, end: End, chain: &Chain) -> io::Result<usize> {
        let room = self.room(end)?;
        let length = self.transferred(room.min(chain.len()));
        let mut bytes = Vec::with_capacity(length);
        for slice in chain.slices() {
            bytes.extend_from_slice(&slice[..slice.len().min(length - bytes.len())]);
        }
        count("writes", 1);
        self.put(end, bytes);
        Ok(length)
    }

    /// Call this only if the end is readable. A peek returns only a count.
    pub(crate) fn receive(&mut self, end: End, to: &mut [u8], is_peek: bool) -> io::Result<usize> {
        let most = self.transferred(to.len());
        let connection = &mut self.connections[end.connection];
        if connection.is_reset {
            return Err(ErrorKind::ConnectionReset.into());
        }
        let [reader, writer] = [end.side, 1 - end.side].map(|side| connection.members[side]);
        let pipe = &mut connection.pipes[1 - end.side];
        // This holds for any length that the bytes declare, also if it is corrupt.
        let bytes_max = BLOCK_BYTES[2].max(2 * pipe.written + BLOCK_BYTES[1]);
        assert!((1..=bytes_max).contains(&to.len()), "a buffer of {} for {} bytes", to.len(), pipe.written);
        if is_peek {
            return Ok(usize::from(pipe.has_bytes()));
        }
        let mut filled = 0;
        while filled < most && pipe.has_bytes() {
            let segment = &mut pipe.segments[0].1;
            let length = segment.len().min(most - filled);
            segment.copy_to_slice(&mut to[filled..filled + length]);
            filled += length;
            if segment.is_empty() {
                pipe.segments.pop_front();
            }
        }
        pipe.unacked -= filled;
        let has_more = pipe.has_bytes() || pipe.closes_at.is_some() && filled > 0;
        if pipe.is_blocked {
            self.wake(writer, now());
        }
        if has_more {
            self.wake(reader, now());
        }
        Ok(filled)
    }

    pub(crate) fn shutdown(&mut self, end: End, direction: Shutdown) {
        let connection = &mut self.connections[end.connection];
        let member = connection.members[end.side];
        connection.closed_first.get_or_insert(end.side);
        connection.is_read_shut_down[end.side] |= direction != Shutdown::Write;
        if direction != Shutdown::Read {
            connection.is_shut_down[end.side] = true;
            self.close(end);
        }
        self.wake(member, now());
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
    /// The inverse of `SimulatedSocket::id`.
    pub(crate) const fn of(id: usize) -> Self {
        Self { connection: id / 2, side: id % 2 }
    }

    pub(crate) fn member(self) -> usize {
        self.with(|connection| connection.members[self.side])
    }

    pub(crate) fn is_link(self) -> bool {
        self.with(|connection| connection.greeting().is_some())
    }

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

    pub(crate) fn is_readable(self) -> bool {
        self.with(|it| {
            let pipe = &it.pipes[1 - self.side];
            let has_ended = pipe.closes_at.is_some_and(|at| pipe.has_arrived(at));
            it.is_reset || it.is_read_shut_down[self.side] || has_ended || pipe.has_bytes()
        })
    }

    /// True if what this end writes may not arrive. It may not have noticed that yet.
    pub(crate) fn is_cut(self) -> bool {
        self.was_cut_by_others() || self.with_pipe(|pipe| pipe.closes_at.is_some())
    }

    pub(crate) fn was_cut_by_others(self) -> bool {
        self.with(|it| {
            it.is_reset || it.pipes[self.side].vanishes || it.pipes[1 - self.side].closes_at.is_some()
        })
    }

    pub(crate) fn is_shut_down(self) -> bool {
        self.with(|connection| connection.is_shut_down[self.side])
    }

    /// Closes the connection for a reason that the simulator knows.
    pub(crate) fn hang_up(self) {
        self.with(|connection| connection.may_close = true);
        network(|network| network.shutdown(self, Shutdown::Both));
    }
}
