//! The network between the machines, and the transport's requests. Packets are lost, late and repeated, and links are cut or slow.

use std::collections::BTreeMap;
use std::mem;
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::raftpb::MessageType;
use raftring::{MemberId, Message, Priority, RequestError, SnapshotStatus};

use super::cluster::Cluster;
use super::devices::Output;
use super::machine::Machine;
use super::tcp::{Kind, Tcp};
use super::threads::GroupThread;
use super::world::{Event, MS, SECOND, World};
use super::{Broken, SimDir};
use crate::apply::work::Read;
use crate::disk::{Checksum, check_room};
use crate::error::lock;
use crate::group::calls::batch_outcome::{BATCH_TIMEOUT, outcome_of, outcome_of_unsent};
use crate::group::calls::read_rounds::is_for_reads;
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::shards::router::Respond;
use crate::snapshot::snapshot_file;
use crate::url;

pub(super) const MACHINES_MAX: usize = 7;

/// The sender of a snapshot learns the outcome up to this long after the transfer has ended.
pub(super) const OUTCOME_DELAY_MAX: u64 = 100 * MS;

/// The microseconds that a byte takes on a slow link, unless a run chooses another time.
pub(super) const SLOW_BYTE_TIME: u64 = 125;

/// A link with an MTU black hole loses packets above this size. It then stalls until the transport's read timeout.
const SMALL_BYTES_MAX: usize = 64;
const READ_TIMEOUT: u64 = 5 * SECOND;

/// Each pair of `usize` is a directed link: the machine that sends, and the machine that receives.
pub(super) struct Network {
    /// If set, this decides when packets arrive, instead of the latency and the slow links.
    pub(super) tcp: Option<Box<Tcp>>,
    pub(super) lost_one_in: u64,
    pub(super) latency: u64,
    /// The machine whose links have little bandwidth.
    pub(super) slow_link: Option<usize>,
    pub(super) slow_byte_time: u64,
    /// The time until which each slow link is in use.
    pub(super) busy_until: [[u64; MACHINES_MAX]; MACHINES_MAX],
    /// The links that are broken, each until a time.
    pub(super) cuts: BTreeMap<(usize, usize), (Cut, u64)>,
    /// The links that are slow or lossy, each until a time.
    pub(super) degraded: BTreeMap<(usize, usize), (Degradation, u64)>,
    /// The machine whose links lose large packets.
    pub(super) black_hole: Option<usize>,
    /// When each link that has lost a large packet times out.
    stalls: BTreeMap<(usize, usize), u64>,
    /// No packet of this shard reaches or leaves this machine until a time.
    pub(super) shard_cuts: BTreeMap<(usize, u16), u64>,
    /// The time that a report takes on each of these links, on top of its link's time.
    pub(super) report_delays: BTreeMap<(usize, usize), u64>,
    /// The time that the snapshot of a shard takes, on top of its link's time.
    pub(super) shard_snapshot_time: u64,
    /// The last arrival on each link, for the packets of shards and for reports. A later request does not overtake it.
    last_arrivals: [[[u64; 2]; MACHINES_MAX]; MACHINES_MAX],
    responses: (Sender<Response>, Receiver<Response>),
}

impl Default for Network {
    fn default() -> Self {
        Self {
            tcp: None,
            lost_one_in: u64::MAX,
            latency: MS,
            slow_link: None,
            slow_byte_time: SLOW_BYTE_TIME,
            busy_until: Default::default(),
            cuts: BTreeMap::new(),
            degraded: BTreeMap::new(),
            black_hole: None,
            stalls: BTreeMap::new(),
            shard_cuts: BTreeMap::new(),
            report_delays: BTreeMap::new(),
            shard_snapshot_time: MS,
            last_arrivals: Default::default(),
            responses: channel(),
        }
    }
}

impl Network {
    pub(super) fn cut_pair(&mut self, one: usize, other: usize, cut: Cut, until: u64) {
        self.cuts.insert((one, other), (cut, until));
        self.cuts.insert((other, one), (cut, until));
    }

    pub(super) fn cut(&self, from: usize, to: usize, now: u64) -> Option<Cut> {
        self.cuts.get(&(from, to)).filter(|(_, until)| now < *until).map(|(cut, _)| *cut)
    }

    fn degradation(&self, from: usize, to: usize, now: u64) -> Option<Degradation> {
        self.degraded.get(&(from, to)).filter(|(_, until)| now < *until).map(|(degradation, _)| *degradation)
    }

    /// The microseconds that a byte takes, if the link is slow.
    fn byte_time(&self, from: usize, to: usize, now: u64) -> Option<u64> {
        match self.degradation(from, to, now) {
            Some(Degradation::Slow(byte_time)) => Some(byte_time),
            _ => self.slow_link.filter(|slow| *slow == from || *slow == to).map(|_| self.slow_byte_time),
        }
    }

    /// True if a black hole takes this packet. Like TCP, the link for appends then delivers nothing until it times out.
    fn swallows(&mut self, from: usize, to: usize, packet: &Packet, now: u64) -> bool {
        let is_affected = self.black_hole.is_some_and(|at| at == from || at == to);
        let Some(bytes) = packet.bulk_bytes().filter(|_| is_affected) else { return false };
        if matches!(packet, Packet::Message { file: Some(_), .. }) {
            return true;
        }
        let timeout = self.stalls.entry((from, to)).or_default();
        let is_stalled = now < *timeout;
        if !is_stalled && bytes > SMALL_BYTES_MAX {
            *timeout = now + READ_TIMEOUT;
        }
        is_stalled || bytes > SMALL_BYTES_MAX
    }

    /// The time by which the packets of shards that were sent on this link have arrived.
    pub(super) fn drained_at(&self, from: usize, to: usize) -> u64 {
        let [shards, reports] = self.last_arrivals[from][to];
        shards.max(reports)
    }
}

/// What a broken link does.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cut {
    Drops,
    /// A firewall refuses the dials, as a host without the process does.
    Refuses,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Degradation {
    /// A byte takes this many microseconds.
    Slow(u64),
    /// One in this many packets is lost.
    Lossy(u64),
}

/// Whose packet it is.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Traffic {
    /// The members' own group must cope with requests that are repeated and reordered.
    Group,
    /// The requests of shards keep their order and arrive at most once, as over the real transport.
    Shard(u16),
    /// Reports are like the requests of shards, but take the link for small messages.
    Report,
    /// Pings with the bulk priority wait behind the packets of shards.
    Ping(Priority),
}

#[derive(Clone)]
pub(super) enum Packet {
    /// A MsgSnap has its file.
    Message {
        traffic: Traffic,
        message: Box<Message>,
        file: Option<Vec<u8>>,
    },
    Request(Request, Bytes),
    Response(Request, Result<Bytes, RequestError>),
}

#[derive(Clone, Copy)]
pub(super) struct Request {
    number: u64,
    /// The member that waits for the response.
    sender: u64,
    traffic: Traffic,
}

/// Takes the outcome of a request, at the machine that has sent it.
pub(super) type Completion<C> = Box<dyn FnOnce(&mut World<'_, C>, Result<Bytes, RequestError>)>;

#[derive(Clone)]
struct Response {
    request: Request,
    /// The machine that responds, and the life of its process.
    at: usize,
    life: u64,
    outcome: Result<Bytes, RequestError>,
}

/// A responder that is dropped refuses its request, like the transport's.
pub(super) struct Responder {
    response: Response,
    responses: Sender<Response>,
}

impl Respond for Responder {
    fn respond(mut self, body: Bytes) {
        self.response.outcome = Ok(body);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // No member reads the response to a report.
        if self.response.request.traffic != Traffic::Report {
            let _ = self.responses.send(self.response.clone());
        }
    }
}

impl Packet {
    const fn traffic(&self) -> Traffic {
        match self {
            Self::Message { traffic, .. } => *traffic,
            Self::Request(request, _) | Self::Response(request, _) => request.traffic,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Message { message, file, .. } => message.encoded_len() + file.as_ref().map_or(0, Vec::len),
            Self::Request(_, body) | Self::Response(_, Ok(body)) => body.len(),
            Self::Response(_, Err(_)) => 0,
        }
    }

    /// The size of the packet, unless it takes the link for small messages.
    fn bulk_bytes(&self) -> Option<usize> {
        match self {
            Self::Message { file: Some(file), .. } => Some(file.len()),
            Self::Message { message, .. } => message.is(MessageType::MsgApp).then(|| message.encoded_len()),
            Self::Request(request, body) => (request.traffic != Traffic::Report).then_some(body.len()),
            Self::Response(request, _) => (request.traffic != Traffic::Ping(Priority::Urgent)).then_some(0),
        }
    }

    /// While faults strike, one in this many such packets arrives a second time.
    const fn repeated_one_in(&self) -> u64 {
        match self {
            Self::Request(Request { traffic: Traffic::Group, .. }, _) => 2,
            Self::Request(..) => u64::MAX,
            _ => 100,
        }
    }
}

impl<C: Cluster> World<'_, C> {
    /// Sends all responses, and the outputs of this machine's own group.
    pub(super) fn send_outputs(&mut self, at: usize) -> Result<(), Broken> {
        while let Ok(Response { request, at: from, life, outcome }) = self.network.responses.1.try_recv() {
            // The code runs on after the power has failed, and the simulator drops the state of a killed process. Neither responds.
            let is_alive = life == self.machines[from].life && !self.machines[from].dir.disk.has_failed();
            let outcome = if is_alive { outcome } else { Err(RequestError::LinkLost) };
            self.send(from, request.sender, Packet::Response(request, outcome));
        }
        let Some(process) = &self.machines[at].process else { return Ok(()) };
        let outputs = mem::take(&mut process.io.0.borrow_mut().outputs);
        for output in outputs {
            match output {
                Output::Message(message, file) => self.send_of_group(at, *message, file)?,
                Output::Batch { leader, number, body } => self.forward(at, leader, number, body),
            }
        }
        Ok(())
    }

    fn send_of_group(
        &mut self,
        at: usize,
        message: eraftpb::Message,
        file: Option<Vec<u8>>,
    ) -> Result<(), Broken> {
        // The power may have failed later in the same turn.
        if message.get_msg_type() == eraftpb::MessageType::MsgAppendResponse && !message.reject {
            self.machines[at].highest_index = self.machines[at].highest_index.max(message.index);
        }
        let message = Box::new(from_raft_rs(message).map_err(|refused| refused.to_string())?);
        let to = message.to();
        if !message.is(MessageType::MsgSnap) {
            self.send(at, to, Packet::Message { traffic: Traffic::Group, message, file: None });
            return Ok(());
        }
        self.counts.transfers += 1;
        let file = file.filter(|file| is_whole(file));
        if file.is_none() {
            self.input(at, Input::SnapshotIsLost(message.snapshot_index()));
        }
        let is_restoring =
            self.processes().any(|(_, other)| other.identity.id == to && other.view().is_restoring);
        let (time, status) =
            self.send_snapshot(at, to, Traffic::Group, message, file.filter(|_| !is_restoring));
        self.schedule(time, at, Event::SnapshotSent(MemberId(to), status));
        Ok(())
    }

    /// Returns when the sender learns the outcome, and that outcome. The transfer fails without a file, without room for it, or
    /// if the receiver cannot be dialled.
    pub(super) fn send_snapshot(
        &mut self,
        at: usize,
        to: u64,
        traffic: Traffic,
        message: Box<Message>,
        file: Option<Vec<u8>>,
    ) -> (u64, SnapshotStatus) {
        let receiver =
            self.machine_of(to).map(|receiver| &self.machines[receiver]).filter(|it| !it.refuses_dials);
        let fits = |file: &Vec<u8>| {
            receiver.is_some_and(|it| check_room(&it.dir, file.len() as u64, it.reserve()).is_ok())
        };
        let file = file.filter(fits);
        let arrival =
            file.and_then(|file| self.send(at, to, Packet::Message { traffic, message, file: Some(file) }));
        let status = if arrival.is_some() { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        (arrival.unwrap_or(self.now) + self.random(OUTCOME_DELAY_MAX), status)
    }

    fn forward(&mut self, at: usize, leader: u64, number: u64, body: Bytes) {
        let completion: Completion<C> = Box::new(move |world, response| {
            let outcome = outcome_of(response, &world.machines[at].config.logger);
            world.input(at, Input::Responded { number, outcome });
        });
        let timeout = BATCH_TIMEOUT.as_micros() as u64;
        if let Err(error) = self.request(at, leader, Traffic::Group, body, timeout, completion) {
            self.input(at, Input::Responded { number, outcome: outcome_of_unsent(error) });
        }
    }

    /// Passes a read of the own group on as `Running::push` does: a leader begins its round on the caller's thread.
    pub(super) fn submit_read(&mut self, at: usize, read: Read<C::State>) {
        let Some(process) = &self.machines[at].process else { return };
        let submitted = lock(&process.shared_reads).submit(read, self.elapsed());
        match submitted {
            Ok(heartbeats) => process.send_for_round(heartbeats),
            Err(read) => self.input(at, Input::Read(Reader::State(read))),
        }
    }

    /// Unless this fails, `completion` later gets the outcome, if the process still runs.
    pub(super) fn request(
        &mut self,
        at: usize,
        to: u64,
        traffic: Traffic,
        body: Bytes,
        timeout: u64,
        completion: Completion<C>,
    ) -> Result<(), RequestError> {
        let number = self.next_number();
        if self.now < self.machines[at].no_link_until {
            return Err(RequestError::NoLink);
        }
        let request = Request { number, sender: self.process(at).identity.id, traffic };
        let is_sent = self.send(at, to, Packet::Request(request, body)).is_some();
        // A request that has arrived may still lose its link before the response.
        let is_unlucky = self.random(if is_sent { 20 } else { 2 }) == 0;
        let loses_link = match traffic {
            // The transport either knows already that the link is down, or finds that out soon.
            Traffic::Shard(_) if !is_sent && is_unlucky => return Err(RequestError::NoLink),
            Traffic::Shard(_) if !is_sent => true,
            _ => is_unlucky && self.now < self.faults_end,
        };
        if loses_link {
            self.soon(self.network.latency, at, Event::RequestFails(number, RequestError::LinkLost));
        }
        self.schedule(self.now + timeout, at, Event::RequestFails(number, RequestError::Timeout));
        self.machines[at].requests.insert(number, completion);
        Ok(())
    }

    /// Returns when a ping or its response arrives, unless the link is down. TCP repeats it after a random loss.
    pub(super) fn carry_ping(
        &mut self,
        from: usize,
        to: usize,
        priority: Priority,
        body: &Bytes,
    ) -> Option<u64> {
        let request = Request { number: 0, sender: 0, traffic: Traffic::Ping(priority) };
        let packet = Packet::Response(request, Ok(body.clone()));
        let is_up = !self.is_cut(from, to) && self.are_connected(from, to) && self.are_peers(from, to);
        (is_up && !self.network.swallows(from, to, &packet, self.now))
            .then(|| self.arrival_time(from, to, &packet))
    }

    pub(super) fn send_report(&mut self, at: usize, to: u64, report: Bytes) {
        if self.now >= self.machines[at].no_link_until {
            let request =
                Request { number: 0, sender: self.process(at).identity.id, traffic: Traffic::Report };
            self.send(at, to, Packet::Request(request, report));
        }
    }

    /// Only the first outcome of a request counts.
    pub(super) fn complete(&mut self, at: usize, request: u64, outcome: Result<Bytes, RequestError>) {
        if let Some(completion) = self.machines[at].requests.remove(&request) {
            completion(self, outcome);
        }
    }

    /// Sends a packet to the member with the id `to`. Returns when it arrives, unless it is lost.
    pub(super) fn send(&mut self, from: usize, to: u64, packet: Packet) -> Option<u64> {
        let at = self.machine_of(to)?;
        if !(self.passes(from, at)
            && self.are_connected(from, at)
            && self.carries(from, at, packet.traffic()))
        {
            return None;
        }
        if self.network.swallows(from, at, &packet, self.now) {
            return None;
        }
        let time = self.arrival_time(from, at, &packet);
        let from = self.machines[from].id.unwrap_or_default();
        if self.now < self.faults_end && self.random(packet.repeated_one_in()) == 0 {
            let later = time + self.random(2 * SECOND);
            self.schedule(later, at, Event::Arrival { from, to, packet: packet.clone() });
        }
        self.schedule(time, at, Event::Arrival { from, to, packet });
        Some(time)
    }

    fn arrival_time(&mut self, from: usize, to: usize, packet: &Packet) -> u64 {
        if let Some(mut tcp) = self.network.tcp.take() {
            let now = self.now;
            let kind = match packet {
                Packet::Message { file: Some(_), .. } => Kind::Snapshot,
                _ if packet.bulk_bytes().is_some() => Kind::Bulk,
                _ => Kind::Urgent,
            };
            let time = tcp.send((from, to), kind, packet.bytes() as u64, now, |end| self.random(end));
            self.network.tcp = Some(tcp);
            return time;
        }
        let time = match packet.bulk_bytes().zip(self.network.byte_time(from, to, self.now)) {
            Some((bytes, byte_time)) => {
                self.counts.slow_packets += 1;
                let busy_until = &mut self.network.busy_until[from][to];
                *busy_until = self.now.max(*busy_until) + bytes as u64 * byte_time;
                *busy_until + self.network.latency
            }
            None => self.now + 1 + self.random(self.network.latency),
        };
        let traffic = packet.traffic();
        let delay = self.network.report_delays.get(&(from, to)).filter(|_| traffic == Traffic::Report);
        let time = time + delay.unwrap_or(&0);
        let last = &mut self.network.last_arrivals[from][to][usize::from(traffic == Traffic::Report)];
        match packet {
            _ if matches!(traffic, Traffic::Group | Traffic::Ping(Priority::Urgent)) => time,
            // A snapshot has its own connection.
            Packet::Message { file: Some(_), .. } => time + self.network.shard_snapshot_time,
            _ => {
                *last = time.max(*last);
                if matches!(packet, Packet::Request(..)) { *last } else { time }
            }
        }
    }

    pub(super) fn arrive(&mut self, at: usize, from: u64, to: u64, packet: Packet) {
        if self.machines[at].process.as_ref().is_none_or(|process| process.identity.id != to) {
            return;
        }
        match packet {
            Packet::Message { traffic: Traffic::Shard(shard), message, file } => {
                C::receive(self, at, shard, from, *message, file)
            }
            Packet::Message { message, file, .. } => self.receive_for_group(at, *message, file),
            Packet::Request(request, body) => {
                let response = Response {
                    request,
                    at,
                    life: self.machines[at].life,
                    outcome: Err(RequestError::Refused),
                };
                let responder = Responder { response, responses: self.network.responses.0.clone() };
                if let Some(responder) = C::serve(self, at, request.sender, &body, responder) {
                    let respond = Box::new(move |body| responder.respond(body));
                    self.input(at, Input::Batch { from: request.sender, body, respond });
                }
            }
            Packet::Response(request, outcome) => self.complete(at, request.number, outcome),
        }
    }

    fn receive_for_group(&mut self, at: usize, message: Message, file: Option<Vec<u8>>) {
        let now = self.elapsed();
        let machine = &mut self.machines[at];
        // The I/O thread runs even while the raft thread is paused.
        let is_for_io_thread = is_for_reads(&message);
        let process = machine.process.as_ref().expect("the process runs");
        let receive = || lock(&process.shared_reads).receive(&message, now);
        if let Some(messages) = is_for_io_thread.then(receive).flatten() {
            self.counts.round_messages += 1;
            return process.send_for_round(messages);
        }
        if let Some(file) = file {
            store_snapshot(&machine.group_dir(), message.snapshot_index(), &file);
            self.counts.snapshots += 1;
        }
        self.process(at).mail.messages.push(message);
        self.wake(at, GroupThread::Raft);
    }

    /// The machine on which the member with this id runs.
    pub(super) fn machine_of(&self, member: u64) -> Option<usize> {
        self.processes().find(|(_, process)| process.identity.id == member).map(|(at, _)| at)
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.now < self.machines[from].mute_until.max(self.machines[to].deaf_until)
            || self.network.cut(from, to, self.now).is_some()
    }

    /// Decides whether one packet between these machines gets through.
    pub(super) fn passes(&mut self, from: usize, to: usize) -> bool {
        let lost_one_in = match self.network.degradation(from, to, self.now) {
            Some(Degradation::Lossy(one_in)) => one_in,
            _ => self.network.lost_one_in,
        };
        !self.is_cut(from, to) && self.random(lost_one_in) > 0
    }

    /// Messages pass in both directions if either member can dial the other.
    fn are_connected(&self, one: usize, other: usize) -> bool {
        let dials = |from: &Machine<C>, to: &Machine<C>| {
            let (Some(own), Some(other)) = (&from.process, &to.process) else { return true };
            let view = own.view();
            let knows_url =
                view.membership.members.get(&other.identity.id).is_none_or(|it| it.has_url(&to.config.url));
            knows_url && !to.refuses_dials && (from.config.tls.is_some() || !url::is_secure(&to.config.url))
        };
        dials(&self.machines[one], &self.machines[other]) || dials(&self.machines[other], &self.machines[one])
    }

    fn carries(&self, from: usize, to: usize, traffic: Traffic) -> bool {
        let is_cut =
            |at, shard| self.network.shard_cuts.get(&(at, shard)).is_some_and(|until| self.now < *until);
        match traffic {
            Traffic::Group => true,
            Traffic::Shard(shard) if is_cut(from, shard) || is_cut(to, shard) => false,
            Traffic::Shard(_) | Traffic::Report | Traffic::Ping(_) => self.are_peers(from, to),
        }
    }

    /// True if each of two members has the other in its own group's membership. Only then do their transports have a link.
    pub(super) fn are_peers(&self, one: usize, other: usize) -> bool {
        let knows = |at: usize, peer: usize| match (&self.machines[at].process, self.machines[peer].id) {
            (Some(process), Some(peer)) => process.view().membership.members.contains_key(&peer),
            // The connections of a process that has ended still deliver their close.
            _ => true,
        };
        knows(one, other) && knows(other, one)
    }

    /// True if no lasting fault is between these machines, in either direction.
    pub(super) fn are_linked(&self, one: usize, other: usize) -> bool {
        self.now >= self.machines[one].unreachable_until().max(self.machines[other].unreachable_until())
            && self.network.cut(one, other, self.now).is_none()
            && self.network.cut(other, one, self.now).is_none()
    }
}

/// True if a snapshot file has the right checksum.
pub(super) fn is_whole(file: &[u8]) -> bool {
    let mut checksum = Checksum::default();
    checksum.add(file);
    checksum.is_whole()
}

/// Stores a received snapshot as `raftring::SnapshotFolder` does.
pub(super) fn store_snapshot(dir: &SimDir, index: u64, bytes: &[u8]) {
    let name = dir.path(&snapshot_file::name(index));
    let part = dir.path("received.part");
    dir.disk.set_len(&part, 0);
    dir.disk.append(&part, bytes);
    dir.disk.sync(&part);
    if dir.disk.size(&name).is_none() {
        dir.disk.rename(&part, &name);
    }
    dir.disk.sync_directory(&dir.path(""));
}
