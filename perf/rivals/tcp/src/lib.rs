//! A leader and its followers over plain TCP: all but the reads and the writes, which a runtime does.
//!
//! ```text
//! Member::send ─> Outbox (encoded messages) ─> writer ══ one connection a pair ══> reader ─> Incoming ─> Member
//! ```
//!
//! Each pair of members has one connection, which carries both directions: [encoded](codec) messages,
//! each behind its length. All that waits for a connection goes out in one write, and a read
//! takes all that is there. Each core has a thread with a runtime of its own,
//! and both ends of a connection are on the cores where raftring has them.
//!
//! Connections have `TCP_NODELAY`, and messages are encoded straight into the write buffer. tokio polls its sockets
//! every 16 tasks, which lowers its latency with many followers.

pub mod codec;
pub mod on_tokio;
mod outbox;
mod remote;
#[cfg(test)]
mod tests;
pub mod tuned;

use std::env;
use std::iter;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytes::{Buf, Bytes, BytesMut};
use raftring::raftpb::Message;
use raftring::{Driver, Spin, Tls};
use raftring_perf::ack_only::AckOnly;
use raftring_perf::batch::Batch;
use raftring_perf::floor::link::{self, Wait};
use raftring_perf::follow::{Place, Stop};
use raftring_perf::inbox::Inbox;
use raftring_perf::load::Load;
use raftring_perf::message::member_id;
use raftring_perf::meter::Meter;
use raftring_perf::plan::{self, Host, Mode, Plan, Sending};
use raftring_perf::player::Player;
use raftring_perf::remote::{Remotes, Run};
use raftring_perf::scratch::Scratch;
use raftring_perf::{affinity, certificate, drive, rtt};
use rustc_hash::FxHashMap;

use crate::codec::{Codec, FixedWidthWire, Position, split_message};
pub use crate::outbox::Outbox;

/// Every program that links this crate has the allocator of raftring-perf.
#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Room for one read. With 64 KiB, entries of 4 KiB arrive a quarter more slowly; small ones do not care.
pub const READ_BYTES: usize = 256 << 10;

/// Messages that a member gets at once. A follower that first decoded a whole window would leave the leader
/// without credit meanwhile, and the two would take turns instead of working at the same time.
const MESSAGES_MAX: usize = 128;

/// Plays over plain TCP, with a runtime that reads and writes.
#[derive(Clone, Copy)]
pub struct Tcp {
    /// The name in `RESULT impl=`.
    pub name: &'static str,
    /// Whether it can encrypt its connections.
    pub has_tls: bool,
    /// Whether its idle threads can poll.
    pub can_spin: bool,
    /// Whether its leader encodes a proposal once for all followers.
    pub broadcasts: bool,
    /// How it encodes messages.
    pub codec: Codec,
    /// Serves what is on one core, on a thread that is pinned to it, until every connection is closed.
    pub serve: fn(Share) -> Result<()>,
}

/// What is on one core.
#[derive(Default)]
pub struct Share {
    /// Ends of connections.
    pub ends: Vec<End>,
    /// The load, if it runs as a task, and the leader that sends it.
    pub load: Option<(Load, Arc<Member>)>,
    /// The certificate, if connections are encrypted.
    pub tls: Option<Tls>,
    /// How long an idle thread may poll before it sleeps.
    pub poll_time: Option<Duration>,
    /// The load measures the highest rate, and no latency.
    pub is_saturated: bool,
    /// The leader writes each message when it sends it. That suits an engine that batches by itself.
    pub writes_at_once: bool,
    /// The leader's connections share the bytes of proposals.
    pub broadcasts: bool,
}

/// A member's end of the connection to another one.
pub struct End {
    /// In blocking mode.
    pub socket: TcpStream,
    /// True for the leader's end, which is the client of a TLS connection.
    pub is_leaders: bool,
    /// What to write to it.
    pub outbox: Arc<Outbox>,
    /// What to do with the bytes that are read from it.
    pub incoming: Incoming,
}

impl Player for Tcp {
    fn name(&self) -> &'static str {
        self.name
    }

    fn can_spin(&self) -> bool {
        self.can_spin
    }

    fn play(&self, plan: &Plan, meter: &Arc<Meter>, watch: &mut dyn FnMut()) -> Result<()> {
        ensure!(!plan.tls || self.has_tls, "{} has no TLS: leave --tls out", self.name);
        ensure!(
            plan.driver != Driver::IoUring,
            "{} has no io_uring: give --driver epoll, or leave it out",
            self.name
        );
        ensure!(plan.leader_cores == 1, "{} has one leader core: leave --leader-cores out", self.name);
        ensure!(
            !plan.ack_only || self.codec == Codec::FixedWidth,
            "{} has no followers that only ack: leave --ack-only out",
            self.name
        );
        let files = if plan.tls { Some(Scratch::new(&env::temp_dir())?) } else { None };
        let remotes = Remotes::connect(&plan.remote)?;
        let tls = files.as_ref().map(|files| certificate::make(files.path())).transpose()?;
        remotes.start(self.name, plan, 0, tls.as_ref().map(certificate::read).transpose()?)?;
        remotes.follow_meter(meter);
        let (poll_time, is_saturated) = (poll_time(plan.spin), plan.is_batched());
        let broadcasts = self.broadcasts;
        let share = |_| Share { tls: tls.clone(), poll_time, is_saturated, broadcasts, ..Share::default() };
        let mut shares: Vec<Share> = plan.cores.iter().map(share).collect();
        let leader = Arc::new(Member { broadcasts, ..Member::new(0, plan, meter, self.codec) });
        let mut members = vec![Arc::clone(&leader)];
        let mut sockets = Vec::new();
        for (number, address) in (1..).zip(remotes.addresses()?) {
            let socket = remote::dial(address)?;
            sockets.push(socket.try_clone()?);
            shares[plan.leaders_core(number)].ends.push(End::new(socket, &leader, number)?);
        }
        let mut ack_only = AckOnly::new(plan);
        for number in (1..=plan.followers).filter(|_| remotes.is_empty()) {
            let (near, far) = link::connect(Wait::Park)?;
            sockets.push(near.try_clone()?);
            shares[plan.leaders_core(number)].ends.push(End::new(near, &leader, number)?);
            if plan.ack_only {
                ack_only.add(number - 1, far, FixedWidthWire::default())?;
                continue;
            }
            let follower = Arc::new(Member::new(number, plan, meter, self.codec));
            sockets.push(far.try_clone()?);
            shares[plan.core_of(number)].ends.push(End::new(far, &follower, 0)?);
            members.push(follower);
        }
        let mut threads = Vec::new();
        for member in members.iter().filter(|member| member.inbox.is_some()) {
            let member = Arc::clone(member);
            threads.push(thread::spawn(move || member.run_host()));
        }
        if plan.mode != Mode::Rtt {
            let (load, leader) = (Load::new(plan, meter), Arc::clone(&leader));
            let mut load = if broadcasts { load.broadcasting() } else { load };
            match plan.host {
                Host::Core => shares[0].load = Some((load, leader)),
                Host::Thread => threads.push(thread::spawn(move || {
                    drive::on_thread(&mut load, |batch| leader.send_turn(batch));
                    Ok(())
                })),
            }
        }
        threads.extend(self.start_cores(shares, &plan.cores));
        if plan.mode == Mode::Rtt {
            leader.send_each(rtt::messages(&leader.circles.start()));
        }
        watch();
        // The other end reads what is under way and then the end. If it has read that and closed its side, this
        // fails, and there is nothing left to do.
        sockets.iter().for_each(|socket| _ = socket.shutdown(Shutdown::Write));
        members.iter().filter_map(|member| member.inbox.as_ref()).for_each(Inbox::close);
        let finished = remotes.finish(meter);
        if finished.is_err() {
            // A follower that is cut off never closes its side.
            sockets.iter().for_each(|socket| _ = socket.shutdown(Shutdown::Both));
        }
        let stopped = ack_only.stop();
        let joined = join(threads);
        finished.and(stopped).and(joined)
    }

    fn follow(&self, run: &Run, place: Place) -> Result<Stop> {
        ensure!(run.certificate.is_none() || self.has_tls, "its {} is built without TLS", self.name);
        remote::follow(*self, run, place)
    }
}

impl Tcp {
    fn start_cores(self, shares: Vec<Share>, cores: &[usize]) -> Vec<JoinHandle<Result<()>>> {
        let start =
            |(share, &core)| thread::spawn(move || affinity::pin(core).and_then(|()| (self.serve)(share)));
        iter::zip(shares, cores).map(start).collect()
    }
}

fn join(threads: Vec<JoinHandle<Result<()>>>) -> Result<()> {
    threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?)
}

/// Returns how long an idle thread may poll under this policy.
#[must_use]
pub const fn poll_time(spin: Spin) -> Option<Duration> {
    match spin {
        Spin::Never => None,
        Spin::Adaptive(time) | Spin::Always(time) => Some(time),
    }
}

/// Processes messages here, or on a member's own thread, which gets them without their payloads being copied.
fn receive(
    messages: &mut [Message],
    inbox: Option<&Inbox<Message>>,
    owns: bool,
    take: impl FnOnce(&[Message]),
) {
    match inbox {
        Some(inbox) => inbox.put(messages.iter_mut().map(std::mem::take)),
        None => take(messages),
    }
    if owns {
        messages.iter_mut().for_each(|message| message.entries = Vec::new());
    }
}

impl End {
    fn new(socket: TcpStream, member: &Arc<Member>, other: usize) -> Result<Self> {
        let outbox = Arc::clone(&member.outboxes[&member_id(other)]);
        let receiver = Arc::clone(member);
        let incoming = Incoming::new(outbox.codec(), move |messages| receiver.receive(messages));
        Ok(Self { socket, is_leaders: member.number == 0, outbox, incoming })
    }
}

/// The leader or a follower: what it does with messages.
pub struct Member {
    number: usize,
    mode: Mode,
    codec: Codec,
    meter: Arc<Meter>,
    circles: rtt::Leader,
    /// The ids of the members that it sends to, in the order of a load.
    others: Vec<u64>,
    /// By the id of the other member.
    outboxes: FxHashMap<u64, Arc<Outbox>>,
    /// What its own thread has to answer, if it has one.
    inbox: Option<Inbox<Message>>,
    /// With `--send owned` the leader makes and frees each message, as it does with raftring.
    owns_sent: bool,
    /// With `--receive owned` no received message is written over.
    owns_received: bool,
    /// Only tuned TCP gathers each follower's messages from a batch.
    gathers: bool,
    /// See [`Tcp::broadcasts`].
    broadcasts: bool,
}

impl Member {
    fn new(number: usize, plan: &Plan, meter: &Arc<Meter>, codec: Codec) -> Self {
        let others = if number == 0 { 1..=plan.followers } else { 0..=0 };
        let others = Vec::from_iter(others.map(member_id));
        Self {
            number,
            mode: plan.mode,
            codec,
            meter: Arc::clone(meter),
            circles: rtt::Leader::new(plan, meter),
            outboxes: others.iter().map(|&id| (id, Arc::new(Outbox::new(codec)))).collect(),
            others,
            inbox: (plan.mode != Mode::Push && plan.host == Host::Thread).then(Inbox::default),
            owns_sent: number == 0 && plan.send == Sending::Owned,
            owns_received: plan.receive == plan::Receive::Owned,
            gathers: codec == Codec::FixedWidth,
            broadcasts: false,
        }
    }

    /// Sends what the load has made in a turn.
    fn send_turn(&self, batch: &Batch) {
        let mut send = |receivers: Option<&[u64]>, messages: &[Message]| match receivers {
            Some(ids) if self.owns_sent => self.broadcast(ids, &Vec::from(messages)),
            Some(ids) => self.broadcast(ids, messages),
            None => self.send(messages),
        };
        let sent = match self.meter.raft() {
            Some(raft) if self.broadcasts => raft.send_shared(&mut send),
            Some(raft) => raft.send_copies(&mut send),
            None => return send(batch.receivers(), batch),
        };
        sent.unwrap_or_else(|error| self.meter.fail(error));
    }

    /// Encodes messages once. They have the same `to` for all, so each follower must know its own id.
    fn broadcast(&self, ids: &[u64], messages: &[Message]) {
        let (piece, next) = self.codec.encode_shared(messages);
        ids.iter().filter_map(|id| self.outboxes.get(id)).for_each(|outbox| outbox.push_shared(&piece, next));
    }

    /// Sends a batch, and keeps the order of the messages to each member.
    pub fn send(&self, batch: &[Message]) {
        if self.gathers && is_round_robin(batch, &self.others) {
            for (at, &id) in self.others.iter().enumerate() {
                self.send_to(id, batch[at..].iter().step_by(self.others.len()));
            }
        } else {
            for messages in batch.chunk_by(|a, b| a.to == b.to) {
                self.send_to(messages[0].to(), messages.iter());
            }
        }
    }

    fn send_to<'a>(&self, id: u64, messages: impl Iterator<Item = &'a Message>) {
        let Some(outbox) = self.outboxes.get(&id) else { return };
        if self.owns_sent {
            outbox.push(messages.cloned());
        } else {
            outbox.push(messages);
        }
    }

    fn send_each<'a>(&self, messages: impl Iterator<Item = &'a Message>) {
        messages.for_each(|message| self.send(std::slice::from_ref(message)));
    }

    fn receive(&self, messages: &mut [Message]) {
        receive(messages, self.inbox.as_ref(), self.owns_received, |messages| self.take(messages));
    }

    fn take(&self, messages: &[Message]) {
        match (self.number, self.mode) {
            (0, _) => self.send_each(rtt::messages(&self.circles.process(messages))),
            (number, Mode::Push) => self.meter.processed(number - 1, messages),
            (number, Mode::Rtt | Mode::Load) => {
                let from = Some(member_id(number));
                rtt::answers(&self.meter, messages)
                    .for_each(|answer| self.send(&[Message { from, ..answer }]));
            }
        }
    }

    fn run_host(&self) -> Result<()> {
        self.inbox.iter().for_each(|inbox| inbox.consume(|messages| self.take(messages)));
        Ok(())
    }
}

/// Returns true if the batch has one message for each of these members, and then repeats that order.
fn is_round_robin(batch: &[Message], ids: &[u64]) -> bool {
    batch.len() > ids.len() && iter::zip(batch, ids.iter().cycle()).all(|(message, &id)| message.to() == id)
}

/// Gives a member the messages that are in the bytes of one connection.
pub struct Incoming {
    codec: Codec,
    next: Position,
    receive: Receive,
    /// Written over again and again, so that their lists of entries are allocated once.
    messages: Vec<Message>,
}

type Receive = Box<dyn FnMut(&mut [Message]) + Send>;

impl Incoming {
    /// Calls `receive` with all messages of this connection. It may take them out or leave them.
    pub fn new(codec: Codec, receive: impl FnMut(&mut [Message]) + Send + 'static) -> Self {
        let messages = vec![Message::default(); MESSAGES_MAX];
        Self { codec, next: Position::default(), receive: Box::new(receive), messages }
    }

    /// Takes every whole message off `bytes`.
    ///
    /// # Errors
    /// If they are no messages.
    pub fn take(&mut self, bytes: &mut BytesMut) -> Result<()> {
        self.take_whole(bytes.split_to(whole_messages(bytes)).freeze())
    }

    /// Takes messages of which none is cut.
    ///
    /// # Errors
    /// If they are no messages.
    pub fn take_whole(&mut self, mut whole: Bytes) -> Result<()> {
        while whole.has_remaining() {
            let mut count = 0;
            while whole.has_remaining() && count < self.messages.len() {
                self.codec.decode(&mut self.messages[count], &mut whole, &mut self.next)?;
                count += 1;
            }
            let messages = &mut self.messages[..count];
            (self.receive)(messages);
            // Their payloads are slices of the buffer, which is used again once all of them are gone.
            messages.iter_mut().for_each(prost::Message::clear);
        }
        Ok(())
    }
}

/// The length of the messages at the front of `bytes` that are whole.
fn whole_messages(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Some((_, behind)) = split_message(rest) {
        rest = behind;
    }
    bytes.len() - rest.len()
}
