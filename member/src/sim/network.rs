//! The network between the machines. It loses, delays and repeats packets, and some links have little bandwidth.

use std::mem;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::MessageType;
use raftring::raft_rs::from_raft_rs;
use raftring::{MemberId, Message, SnapshotStatus, raftpb};

use super::devices::Output;
use super::world::{Event, FAULTS_END, MS, World};
use super::{Broken, SimDir};
use crate::disk::{Checksum, check_room};
use crate::error::lock;
use crate::group::ports::Input;
use crate::group::read_rounds::round_of;
use crate::group::writes::Forwarded;
use crate::snapshot::snapshot_file;
use crate::wire::version::FIRST_PROTOCOL;

/// A request without a response times out after this, as in `system`.
const REQUEST_TIMEOUT: u64 = 2_000 * MS;

/// The microseconds that a byte takes on a slow link.
pub(super) const SLOW_BYTE_TIME: u64 = 125;

#[derive(Clone)]
pub(super) enum Packet {
    /// A MsgSnap has its file.
    Message(Box<Message>, Option<Vec<u8>>),
    Batch {
        sender: u64,
        request: Request,
        body: Bytes,
    },
    Response(Request, Forwarded),
}

/// The request of a machine for one of its batches.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Request {
    machine: usize,
    member: u64,
    id: u64,
    batch: u64,
}

/// Refuses the request if it is dropped, like the transport's.
struct Responder {
    request: Request,
    outcome: Forwarded,
    responses: Sender<(Request, Forwarded)>,
}

impl Responder {
    fn respond(mut self, body: &Bytes) {
        self.outcome = if body.is_empty() { Forwarded::Accepted } else { Forwarded::LeaderIsBehind };
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.responses.send((self.request, self.outcome));
    }
}

impl Packet {
    /// Its size, unless it takes the link for small messages.
    fn bulk_bytes(&self) -> Option<usize> {
        match self {
            Self::Message(_, Some(file)) => Some(file.len()),
            Self::Message(message, None) => {
                message.is(raftpb::MessageType::MsgApp).then(|| message.encoded_len())
            }
            Self::Batch { body, .. } => Some(body.len()),
            Self::Response(..) => Some(0),
        }
    }
}

impl World<'_> {
    pub(super) fn send_outputs(&mut self, at: usize) -> Result<(), Broken> {
        let responses: Vec<_> = self.responses.1.try_iter().collect();
        let Some(process) = &self.machines[at].process else { return Ok(()) };
        let (sender, outputs) = (process.identity.id, mem::take(&mut process.io.0.borrow_mut().outputs));
        if !self.machines[at].dir.disk.has_failed() {
            for (request, outcome) in responses {
                self.send(at, request.member, Packet::Response(request, outcome));
            }
        }
        for output in outputs {
            match output {
                Output::Message(message, file) => {
                    // The power may have failed later in the same turn.
                    if message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject {
                        self.machines[at].highest_index = self.machines[at].highest_index.max(message.index);
                    }
                    let message = Box::new(from_raft_rs(*message).map_err(|refused| refused.to_string())?);
                    if message.is(raftpb::MessageType::MsgSnap) {
                        self.send_snapshot(at, message, file);
                    } else {
                        self.send(at, message.to(), Packet::Message(message, None));
                    }
                }
                Output::Batch { leader, number, body } => {
                    let request =
                        Request { machine: at, member: sender, id: self.next_number(), batch: number };
                    self.forward(leader, request, body);
                }
            }
        }
        Ok(())
    }

    fn send_snapshot(&mut self, at: usize, message: Box<Message>, file: Option<Vec<u8>>) {
        let (to, index) = (message.to(), message.snapshot_index());
        self.counts.transfers += 1;
        let file = file.filter(|bytes| {
            let mut checksum = Checksum::default();
            checksum.add(bytes);
            checksum.is_whole()
        });
        if file.is_none() {
            self.input(at, Input::SnapshotIsLost(index));
        }
        let receiver = self.processes().find(|(_, other)| other.identity.id == to);
        let is_refused = |file: &Vec<u8>| {
            receiver.is_some_and(|(at, process)| {
                let machine = &self.machines[at];
                process.view().is_restoring
                    || check_room(&machine.dir, file.len() as u64, machine.reserve()).is_err()
            })
        };
        let file = file.filter(|file| !is_refused(file));
        let arrival = file.and_then(|file| self.send(at, to, Packet::Message(message, Some(file))));
        let status = if arrival.is_some() { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        let time = arrival.unwrap_or(self.now) + self.random(100 * MS);
        self.schedule(time, at, Event::SnapshotSent(MemberId(to), status));
    }

    fn forward(&mut self, leader: u64, request: Request, body: Bytes) {
        let at = request.machine;
        self.machines[at].request = Some(request);
        if self.now < self.machines[at].no_link_until {
            return self.complete(request, Forwarded::NoLink);
        }
        let is_sent =
            self.send(at, leader, Packet::Batch { sender: request.member, request, body }).is_some();
        // A batch that has arrived may still lose its link before the response.
        if self.random(if is_sent { 20 } else { 2 }) == 0 && self.now < FAULTS_END {
            self.soon(self.latency, at, Event::RequestFails(request, Forwarded::LinkLost));
        }
        self.schedule(self.now + REQUEST_TIMEOUT, at, Event::RequestFails(request, Forwarded::TimedOut));
    }

    /// A request has one outcome.
    pub(super) fn complete(&mut self, request: Request, outcome: Forwarded) {
        if self.machines[request.machine].request.take_if(|waiting| *waiting == request).is_some() {
            self.input(request.machine, Input::Responded { number: request.batch, outcome });
        }
    }

    /// Returns when the packet arrives, unless it is lost. Some packets arrive a second time, much later.
    fn send(&mut self, from: usize, to: u64, packet: Packet) -> Option<u64> {
        let found = self.processes().find(|(_, process)| process.identity.id == to).map(|(at, _)| at);
        let at = found.filter(|at| self.passes(from, *at) && self.are_connected(from, *at))?;
        let is_slow = self.slow_link.is_some_and(|slow| slow == from || slow == at);
        let time = match packet.bulk_bytes().filter(|_| is_slow) {
            Some(bytes) => {
                let busy_until = &mut self.busy_until[from][at];
                *busy_until = self.now.max(*busy_until) + bytes as u64 * SLOW_BYTE_TIME;
                *busy_until + self.latency
            }
            None => self.now + 1 + self.random(self.latency),
        };
        let repeated_one_in = if matches!(packet, Packet::Batch { .. }) { 2 } else { 100 };
        if self.now < FAULTS_END && self.random(repeated_one_in) == 0 {
            let later = time + self.random(2_000 * MS);
            self.schedule(later, at, Event::Arrival { to, packet: packet.clone() });
        }
        self.schedule(time, at, Event::Arrival { to, packet });
        Some(time)
    }

    pub(super) fn arrive(&mut self, at: usize, to: u64, packet: Packet) {
        let machine = &mut self.machines[at];
        let Some(process) = machine.process.as_mut().filter(|process| process.identity.id == to) else {
            return;
        };
        match packet {
            Packet::Message(message, file) => {
                let receive = |number| {
                    lock(&process.shared_reads).receive(&message, number, Duration::from_micros(self.now))
                };
                // The I/O thread runs even while the raft thread is paused. In earlier releases it responds to nothing.
                let is_earlier_release = machine.config.protocol == FIRST_PROTOCOL;
                let is_for_io_thread = !(is_earlier_release && message.is(raftpb::MessageType::MsgHeartbeat));
                if let Some(messages) = round_of(&message).filter(|_| is_for_io_thread).and_then(receive) {
                    self.counts.round_messages += 1;
                    return process.send_for_round(messages);
                }
                if let Some(file) = file {
                    receive_snapshot(&machine.dir, message.snapshot_index(), &file);
                    self.counts.snapshots += 1;
                }
                process.mail.messages.push(*message);
                self.wake(at, Event::Turn, 0);
            }
            Packet::Batch { sender, request, body } => {
                let responder =
                    Responder { request, outcome: Forwarded::Refused, responses: self.responses.0.clone() };
                let respond = Box::new(move |body| responder.respond(&body));
                self.input(at, Input::Batch { from: sender, body, respond });
            }
            Packet::Response(request, outcome) => self.complete(request, outcome),
        }
    }

    pub(super) fn passes(&mut self, from: usize, to: usize) -> bool {
        let is_cut = self.now < self.machines[from].mute_until.max(self.machines[to].deaf_until);
        !is_cut && self.random(self.lost_one_in) > 0
    }
}

/// As `raftring::SnapshotFolder` does it.
fn receive_snapshot(dir: &SimDir, index: u64, bytes: &[u8]) {
    let (disk, name, part) = (&dir.disk, snapshot_file::name(index), "received.part");
    disk.set_len(part, 0);
    disk.append(part, bytes);
    disk.sync(part);
    if disk.read(&name).is_none() {
        disk.rename(part, &name);
    }
    disk.sync_folder();
}
