//! Links: two members that both dial each other, and use one connection for both directions.
//!
//! The handshake before the hellos is one byte each way, because `World` simulates HTTP. etcd's streams, which follow
//! a failed link, carry nothing here. Faults are those of [`Plan`], and hellos that break; a restart resets the connections,
//! leaves them half-open, or ends them in order.
//!
//! Checked: each direction of a connection delivers a prefix of what was encoded for it; an orderly end comes last;
//! and within seconds of the last fault both members use the same link, for good. Engines also keep their [contract].

mod contract;
mod handshake;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use raftring::buf::{Chain, Pool};
use raftring::proto::connection::{Inbound, Outbound};
use raftring::proto::link::Negotiation;
use raftring::proto::stream::{
    Echo, Echoes, ReadError, StreamFormat, StreamReader, StreamReaderConfig, StreamWriter, StreamWriterConfig,
};
use raftring::raftpb::Message;
use raftring::{Dialect, FrameLimits, StreamKind};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

pub(crate) use self::contract::Members;
use self::contract::{Engine, Record};
use self::handshake::{Dial, Served};
use super::ledger::Ledger;
use super::load::Application;
use super::node::{HEARTBEAT_INTERVAL, READ_TIMEOUT, STALL_TIMEOUT, member};
use super::plan::{Plan, ms};
use super::wire::Pipe;

/// A silent cut is noticed after 5 s. Or a dial hangs for 2 s, and the next retry follows within 4 s.
const HEAL_BOUND: Duration = ms(7_000);

/// How long the members keep their link once they have one.
const SETTLE: Duration = ms(8_000);

/// Time limit to send the rest over the slowest connection.
const BACKLOG_BOUND: Duration = ms(120_000);

/// What all runs together have covered.
#[derive(Debug, Default)]
pub(crate) struct LinkTally {
    pub(crate) links: usize,
    pub(crate) declined: usize,
    pub(crate) replaced: usize,
    pub(crate) failed_hellos: usize,
    pub(crate) retries: usize,
    pub(crate) replaced_streams: usize,
    pub(crate) superseded: usize,
    pub(crate) orderly_ends: usize,
    pub(crate) silences: usize,
    pub(crate) restarts: usize,
    pub(crate) delivered: usize,
    pub(crate) of_groups: usize,
    pub(crate) round_trips: usize,
    pub(crate) full_queues: usize,
    pub(crate) left_by_engines: usize,
    pub(crate) reported_gaps: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Reset,
    Close,
    Vanish,
    Corrupt,
}

/// A connection. Arrays are indexed by member: pipes lead to it, messages were encoded by it.
#[derive(Debug, Default)]
struct Conn {
    pipes: [Pipe; 2],
    encoded: [Vec<Message>; 2],
    decoded: [usize; 2],
    has_ended: [bool; 2],
    is_reset: bool,
    is_corrupt: bool,
    breaks_at_hello: bool,
    faults: Vec<(Duration, Fault)>,
}

#[derive(Debug)]
struct Link {
    conn: usize,
    number: u64,
    reader: Box<StreamReader>,
    echo: Echo,
    chain: Option<Chain>,
}

#[derive(Debug)]
struct Node {
    pool: Pool,
    negotiation: Negotiation,
    /// These decide which connection is used; `link` and `dial` hold its bytes.
    inbound: Inbound<usize, usize>,
    outbound: Outbound<usize>,
    writer: StreamWriter,
    application: Application,
    engine: Engine,
    queue: VecDeque<Message>,
    link: Option<Link>,
    dial: Option<Dial>,
    served: Vec<Served>,
    dial_at: Duration,
}

struct Links<'t> {
    plan: Plan,
    members: Members,
    /// By sender.
    records: [Record; 2],
    /// Every connection is reset within 150 ms.
    is_storm: bool,
    /// Chance that a connection breaks when its client sends the hello.
    broken_hellos: f64,
    /// Whether each member retries the link while it has a stream. Earlier releases do not.
    retries: [bool; 2],
    rng: SmallRng,
    base: Instant,
    now: Duration,
    nodes: [Node; 2],
    conns: Vec<Conn>,
    tally: &'t mut LinkTally,
}

/// A message of a raft group, as `src/proto/codec/wrapped.rs` wraps it.
fn in_group(message: Message, group: u64) -> Message {
    let (from, to) = (message.from, message.to);
    let inner = Message { from: Some(group ^ 1), to: Some(group ^ 2), ..message };
    Message {
        r#type: Some(70),
        from,
        to,
        index: Some(group.max(1)),
        responses: vec![inner],
        ..Message::default()
    }
}

/// Runs one seed. Without `retries` both members keep their streams, which is a bug; otherwise at most one does.
pub(crate) fn run_links(
    seed: u64,
    members: Members,
    retries: bool,
    tally: &mut LinkTally,
) -> Result<(), String> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut plan = Plan::draw(&mut rng);
    let broken_hellos = [0.0, 0.0, 0.5, 1.0][rng.random_range(0..4)];
    let is_storm = rng.random_bool(0.15);
    if is_storm {
        // Long enough for the longest pause, and for the limit on replacements.
        plan.calm_at *= 6;
        (plan.half_open, plan.vanish, plan.corrupt) = (0.0, 0.0, 0.0);
    }
    if members != Members::Raft {
        // Without a checksum, a flipped bit can make any message. A pause must be able to outlast the write timeout.
        plan.corrupt = 0.0;
        plan.calm_at = plan.calm_at.max(2 * STALL_TIMEOUT * rng.random_range(0..2));
    }
    let retries = [[true, true], [true, true], [true, false], [false, true]][rng.random_range(0..4)]
        .map(|it| it && retries);
    let base = Instant::now();
    let nodes = [0, 1].map(|at| node(at, members, 0, &mut rng, base, ms(0)));
    let restarts = rng.random_range(0..3);
    let mut world = Links {
        plan,
        members,
        records: Default::default(),
        is_storm,
        broken_hellos,
        retries,
        rng,
        base,
        now: ms(0),
        nodes,
        conns: Vec::new(),
        tally,
    };
    let calm_at = world.plan.calm_at;
    while world.now < calm_at {
        if world.rng.random_bool(f64::from(restarts) / 2_000.0) {
            world.restart();
        }
        world.step(ms(1))?;
    }
    // Without a checksum a reader may wait for the rest of a corrupt frame.
    for conn in &mut world.conns {
        conn.is_reset |= conn.is_corrupt;
    }
    while world.shared().is_none() {
        if world.now > calm_at + HEAL_BOUND {
            return Err(format!("no common link {HEAL_BOUND:?} after the last fault: {:?}", world.nodes));
        }
        world.step(world.pause())?;
    }
    world.settle()
}

fn node(at: usize, members: Members, epoch: u32, rng: &mut SmallRng, base: Instant, now: Duration) -> Node {
    let (pool, remote) = (Pool::new(), 1 - at);
    let config = StreamWriterConfig {
        kind: StreamKind::Message,
        dialect: Dialect::default(),
        local: member(at),
        remote: member(remote),
        heartbeat_interval: HEARTBEAT_INTERVAL,
        stall_timeout: STALL_TIMEOUT,
    };
    Node {
        negotiation: Negotiation::new(member(at), member(remote), rng.random()),
        writer: StreamWriter::new(config, pool.clone(), base + now),
        application: Application::new(member(at).0, member(remote).0, epoch),
        engine: Engine::new(members),
        queue: VecDeque::new(),
        link: None,
        dial: None,
        served: Vec::new(),
        dial_at: now,
        inbound: Inbound::default(),
        outbound: Outbound::default(),
        pool,
    }
}

impl Links<'_> {
    fn instant(&self) -> Instant {
        self.base + self.now
    }

    /// The connection that both members use.
    fn shared(&self) -> Option<usize> {
        let [one, two] = self.nodes.each_ref().map(|node| node.link.as_ref().map(|link| link.conn));
        one.filter(|conn| Some(*conn) == two && !self.is_cut(*conn))
    }

    /// Its ends may not have noticed it yet.
    fn is_cut(&self, conn: usize) -> bool {
        let it = &self.conns[conn];
        it.is_reset || it.pipes.iter().any(|pipe| pipe.vanishes || pipe.is_closed())
    }

    /// Time passes faster while nothing is on its way.
    fn pause(&self) -> Duration {
        let is_quiet = self.nodes.iter().all(|node| {
            let is_idle = |link: &Link| self.conns[link.conn].pipes.iter().all(Pipe::is_read_up);
            node.dial.is_none() && node.served.is_empty() && node.link.as_ref().is_none_or(is_idle)
        });
        if is_quiet { ms(50) } else { ms(1) }
    }

    /// Everything that was queued is written and read.
    fn is_drained(&self, conn: usize) -> bool {
        let is_quiet = |node: &Node| node.queue.is_empty() && node.writer.is_quiet();
        self.nodes.iter().all(is_quiet) && self.conns[conn].pipes.iter().all(Pipe::is_read_up)
    }

    /// The members keep their link, and everything sent on it arrives.
    fn settle(&mut self) -> Result<(), String> {
        let (conn, until) = (self.shared(), self.now + SETTLE);
        let link = conn.expect("the caller found it");
        let before = self.conns[link].encoded.each_ref().map(Vec::len);
        for at in [0, 1] {
            self.send(at, 20);
        }
        while self.now < until || !self.is_drained(link) {
            if self.now > until + BACKLOG_BOUND {
                return Err(format!("conn {link} does not deliver what is queued"));
            }
            self.step(self.pause())?;
            if self.shared() != conn {
                return Err(format!("conn {link} did not last without a fault"));
            }
        }
        let it = &self.conns[link];
        for (at, before) in before.into_iter().enumerate() {
            if it.encoded[at].len() < before + 20 || it.decoded[1 - at] != it.encoded[at].len() {
                return Err(format!("conn {link}: {:?} of {}", it.decoded, it.encoded[at].len()));
            }
        }
        self.check_last_arrived()?;
        for node in &mut self.nodes {
            (node.link, _) = (None, node.writer.detach());
            if node.pool.stats().out != [0; 3] {
                return Err(format!("blocks were not returned: {:?}", node.pool.stats()));
            }
        }
        Ok(())
    }

    fn step(&mut self, pause: Duration) -> Result<(), String> {
        self.now += pause;
        for conn in 0..self.conns.len() {
            self.inject(conn);
        }
        for at in if self.rng.random_bool(0.5) { [0, 1] } else { [1, 0] } {
            if self.now < self.plan.calm_at && self.rng.random_bool(0.04) {
                self.send(at, 1);
            }
            self.end_broken_streams(at);
            self.dial(at);
            self.serve(at);
            self.read(at)?;
            self.write(at)?;
            self.check_connections(at)?;
        }
        Ok(())
    }

    /// Both directions use the link, and the encoder works exactly while there is one.
    fn check_connections(&self, at: usize) -> Result<(), String> {
        let node = &self.nodes[at];
        let link = node.link.as_ref().map(|link| &link.conn);
        let dial = node.dial.as_ref().map(|dial| &dial.conn);
        let are_same = match link {
            Some(_) => [node.inbound.socket(), node.outbound.socket(), dial] == [link, link, None],
            None if node.inbound.is_retrying() => node.inbound.retry_socket() == dial,
            None => node.inbound.socket().filter(|_| !node.inbound.is_stream()) == dial,
        };
        let are_up = [node.inbound.is_link(), node.outbound.is_up(), node.writer.is_working()];
        if !are_same || are_up != [link.is_some(); 3] {
            return Err(format!("link {link:?}, dial {dial:?}: {:?}, {:?}", node.inbound, node.outbound));
        }
        Ok(())
    }

    fn send(&mut self, at: usize, count: usize) {
        let node = &mut self.nodes[at];
        if node.writer.is_working() && self.members != Members::Raft {
            self.send_bytes(at, count);
        } else if node.writer.is_working() {
            let next = || {
                let message = node.application.next(&self.plan, &mut self.rng).0;
                if self.rng.random_bool(0.25) { in_group(message, self.rng.random()) } else { message }
            };
            node.queue.extend(std::iter::repeat_with(next).take(count));
        }
    }

    // ---- the wire ------------------------------------------------------------------------------

    fn inject(&mut self, conn: usize) {
        let (now, is_calm) = (self.now, self.now >= self.plan.calm_at);
        let it = &mut self.conns[conn];
        it.pipes.iter_mut().for_each(|pipe| pipe.arrive(now));
        for (_, fault) in it.faults.extract_if(.., |(at, _)| *at <= now).filter(|_| !is_calm) {
            match fault {
                Fault::Reset => it.is_reset = true,
                Fault::Close => it.pipes.iter_mut().for_each(Pipe::close),
                // In one direction or in both.
                Fault::Vanish => {
                    let first = self.rng.random_range(0..2);
                    it.pipes[first..].iter_mut().for_each(|pipe| pipe.vanishes = true);
                }
                Fault::Corrupt => it.pipes[usize::from(self.rng.random_bool(0.5))].corrupt_next = true,
            }
        }
    }

    fn put(&mut self, conn: usize, to: usize, mut bytes: Vec<u8>) {
        let delay = self.rng.random_range(ms(0)..=self.plan.delay_max);
        let it = &mut self.conns[conn];
        if std::mem::take(&mut it.pipes[to].corrupt_next) && self.now < self.plan.calm_at && !bytes.is_empty()
        {
            let at = self.rng.random_range(0..bytes.len().min(40));
            bytes[at] ^= 1 << self.rng.random_range(0..8);
            it.is_corrupt = true;
        }
        it.pipes[to].write(bytes, self.now + delay);
    }

    /// The member closes its end: the other one reads what is on its way, and then the end.
    fn close(&mut self, at: usize, conn: usize) {
        self.conns[conn].pipes[1 - at].close();
    }

    /// What has arrived; `None` if the connection has ended.
    fn take(&mut self, at: usize, conn: usize) -> Option<Vec<u8>> {
        let it = &mut self.conns[conn];
        let bytes = it.pipes[at].take(usize::MAX).to_vec();
        (!it.is_reset && (!bytes.is_empty() || !it.pipes[at].is_at_end())).then_some(bytes)
    }

    fn restart(&mut self) {
        let at = self.rng.random_range(0..2);
        self.tally.restarts += 1;
        let how = self.rng.random_range(0..3);
        if how == 0
            && let Some(link) = &self.nodes[at].link
        {
            // The last write of a member that is stopped.
            let (conn, instant) = (link.conn, self.instant());
            let node = &mut self.nodes[at];
            let mut chains: Vec<_> =
                node.link.as_mut().and_then(|link| link.chain.take()).into_iter().collect();
            node.writer.handle_written();
            node.writer.end();
            chains.extend(node.writer.poll_transmit(instant));
            let bytes = chains.iter().flat_map(|chain| chain.slices().flatten().copied()).collect();
            self.conns[conn].has_ended[at] = true;
            self.put(conn, 1 - at, bytes);
        }
        for conn in 0..self.conns.len() {
            match how {
                0 => self.close(at, conn),
                1 => self.conns[conn].is_reset = true,
                _ => self.conns[conn].pipes.iter_mut().for_each(|pipe| pipe.vanishes = true),
            }
        }
        let epoch = self.nodes[at].application.epoch + 1;
        self.nodes[at] = node(at, self.members, epoch, &mut self.rng, self.base, self.now);
    }

    // ---- the link ------------------------------------------------------------------------------

    /// Reads from this connection and writes to it.
    fn begin(&mut self, at: usize, conn: usize, number: u64, rest: &[u8]) {
        self.tally.links += 1;
        if let Some(replaced) = self.nodes[at].outbound.close() {
            self.tally.replaced += 1;
            self.close(at, replaced);
        }
        self.detach(at);
        let instant = self.instant();
        let node = &mut self.nodes[at];
        node.inbound.begin(conn, true);
        node.outbound.begin(conn, instant);
        node.outbound.open(Some(Echoes::new(node.writer.counters().heartbeats)));
        node.writer.attach_as(StreamFormat::Link);
        if !matches!(self.members, Members::Raft | Members::ImpatientEngines) {
            node.writer.wait_for_reader();
        }
        let config = StreamReaderConfig {
            kind: StreamKind::Message,
            local: member(at),
            remote: member(1 - at),
            limits: FrameLimits::default(),
            dialect: Dialect::default(),
            read_timeout: READ_TIMEOUT,
        };
        node.link = Some(Link {
            conn,
            number,
            reader: Box::new(StreamReader::for_link(&config, rest, node.pool.clone(), instant)),
            echo: Echo::default(),
            chain: None,
        });
    }

    fn end(&mut self, at: usize, link: &Link) {
        self.nodes[at].negotiation.end(link.number);
        self.nodes[at].outbound.close();
        self.detach(at);
        self.hang_up(at, link.conn);
    }

    fn read(&mut self, at: usize) -> Result<(), String> {
        self.offer(at, Vec::new())?;
        let instant = self.instant();
        if self.is_holding(at) {
            self.nodes[at].link.iter_mut().for_each(|link| link.reader.hold(instant));
            return Ok(());
        }
        let Some(mut link) = self.nodes[at].link.take() else { return Ok(()) };
        link.reader.resume(instant);
        // What followed the hello.
        let mut out = Vec::new();
        let mut result = link.reader.decode(instant, &mut out);
        while result.is_ok() {
            let it = &mut self.conns[link.conn];
            if it.is_reset {
                result = Err(ReadError::Connection(std::io::ErrorKind::ConnectionReset));
            } else if it.pipes[at].unread() == 0 && !it.pipes[at].is_at_end() {
                result = link.reader.handle_timeout(instant);
                break;
            } else {
                let most = self.rng.random_range(1..=self.plan.read_bytes_max.min(1 << 20));
                let (mut block, range) = link.reader.lend();
                let bytes = it.pipes[at].take(most.min(range.len()));
                block[range.start..range.start + bytes.len()].copy_from_slice(bytes);
                let count = bytes.len();
                result = link.reader.handle_read(instant, block, count, &mut out);
            }
        }
        self.check(at, link.conn, &out, &result)?;
        self.offer(at, out)?;
        if let Some(echo) = link.echo.poll(link.reader.link_heartbeats()) {
            self.nodes[at].outbound.owe_echo(echo);
        }
        if let Some(echo) = link.reader.take_echo() {
            match self.nodes[at].outbound.echoes().expect("links have them").handle_echo(echo, instant) {
                Ok(round_trips) => self.tally.round_trips += round_trips.count(),
                Err(error) if !self.conns[link.conn].is_corrupt => return Err(format!("{error:?}")),
                Err(_) => result = Err(ReadError::UnexpectedEof),
            }
        }
        match result {
            Ok(()) => self.nodes[at].link = Some(link),
            Err(_) => self.end(at, &link),
        }
        Ok(())
    }

    fn check(
        &mut self,
        at: usize,
        conn: usize,
        out: &[Message],
        result: &Result<(), ReadError>,
    ) -> Result<(), String> {
        self.tally.silences += usize::from(*result == Err(ReadError::Silent));
        let it = &mut self.conns[conn];
        if it.is_corrupt {
            return Ok(());
        }
        for message in out {
            let sent = it.encoded[1 - at].get(it.decoded[at]);
            if !sent.is_some_and(|sent| Ledger::is_same(sent, message)) {
                return Err(format!("conn {conn}: {sent:?} became {message:?}"));
            }
            it.decoded[at] += 1;
            self.tally.delivered += 1;
            self.tally.of_groups += usize::from(!message.responses.is_empty());
        }
        match result {
            Err(ReadError::Eof) if !it.has_ended[1 - at] || it.decoded[at] < it.encoded[1 - at].len() => {
                Err(format!("conn {conn}: an orderly end, but messages are missing"))
            }
            Err(ReadError::Eof) => {
                self.tally.orderly_ends += 1;
                Ok(())
            }
            Err(ReadError::Frame(error)) => Err(format!("conn {conn}: {error}")),
            _ => Ok(()),
        }
    }

    fn write(&mut self, at: usize) -> Result<(), String> {
        let Some(mut link) = self.nodes[at].link.take() else { return Ok(()) };
        let instant = self.instant();
        let node = &mut self.nodes[at];
        let is_stalled = node.writer.handle_timeout(instant).is_err();
        let heartbeats = node.writer.counters().heartbeats;
        if let Some(echoes) = node.outbound.echoes().filter(|echoes| echoes.is_behind(heartbeats)) {
            echoes.handle_heartbeats(heartbeats, instant);
        }
        if let Some(echo) = node.outbound.take_owed_echo() {
            node.writer.push_echo(echo);
        }
        if is_stalled {
            if self.is_holding(1 - at) && !self.is_cut(link.conn) {
                return Err(format!("conn {} is closed because its receiver is slow", link.conn));
            }
            self.end(at, &link);
            return Ok(());
        }
        loop {
            let node = &mut self.nodes[at];
            while node.writer.has_room()
                && let Some(message) = node.queue.pop_front()
            {
                node.writer.push(&message);
                self.conns[link.conn].encoded[at].push(message);
            }
            if node.queue.is_empty() {
                node.writer.queue_drained();
            }
            let Some(mut chain) = link.chain.take().or_else(|| node.writer.poll_transmit(instant)) else {
                break;
            };
            let room = self.conns[link.conn].pipes[1 - at].room(self.plan.socket_bytes);
            let most = self.rng.random_range(1..=self.plan.write_bytes_max.min(1 << 20));
            let bytes: Vec<_> = chain.slices().flatten().copied().take(room.min(most)).collect();
            if bytes.is_empty() {
                link.chain = Some(chain);
                break;
            }
            chain.advance(bytes.len());
            self.put(link.conn, 1 - at, bytes);
            let writer = &mut self.nodes[at].writer;
            if chain.is_empty() {
                writer.handle_written();
            } else {
                writer.handle_progress(instant);
                link.chain = Some(chain);
            }
        }
        self.nodes[at].link = Some(link);
        Ok(())
    }
}
