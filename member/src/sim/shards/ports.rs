//! The network between the machines. It loses, delays and repeats messages, and keeps requests in order.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use bytes::Bytes;
use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::{MemberId, Message, SnapshotStatus};

use super::world::{Event, SECOND, URLS, World};
use crate::Failure;
use crate::disk::{Dir as _, File as _, replace};
use crate::group::ports::Input;
use crate::group::writes::Forwarded;
use crate::shards::relay::Relayed;
use crate::shards::relay_server::Incoming;
use crate::shards::traffic::{Forward, RelayBatch, ShardEvent, WorkerInput};
use crate::shards::witness::Connectivity;
use crate::sim::Broken;
use crate::snapshot::snapshot_file;
use crate::wire::batch::of_shard;
use crate::wire::relay::RelayRequest;
use crate::wire::report::MemberReport;

/// What a broken link between two machines does.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cut {
    Drops,
    /// A firewall refuses the dials, as a host without the process does.
    Refuses,
}

#[derive(Clone)]
pub(super) enum Packet {
    /// A MsgSnap has its file.
    Message(u16, Box<Message>, Option<Vec<u8>>),
    Request(Request, Bytes),
    Response(Request, Result<Bytes, Forwarded>),
    /// Has its sender.
    Report(u64, Arc<MemberReport>),
}

/// The request of a member for a batch of one of its shards.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Request {
    id: u64,
    member: u64,
    shard: u16,
    /// The replica that forwards the batch, unless it is relayed.
    replica: Option<u64>,
    batch: u64,
}

/// Refuses the request if it is dropped, like the transport's.
struct Responder(Request, Result<Bytes, Forwarded>, Sender<(Request, Result<Bytes, Forwarded>)>);

impl Responder {
    fn respond(mut self, body: Bytes) {
        self.1 = Ok(body);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.2.send((self.0, self.1.clone()));
    }
}

impl World<'_> {
    pub(super) fn is_connected(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        self.now >= machine.deaf_until.max(machine.mute_until).max(machine.paused_until)
    }

    fn cut(&self, from: usize, to: usize) -> Option<Cut> {
        self.cuts.get(&(from, to)).filter(|(_, until)| self.now < *until).map(|(cut, _)| *cut)
    }

    /// True if packets pass between these machines in both directions.
    pub(super) fn are_linked(&self, one: usize, other: usize) -> bool {
        self.is_connected(one)
            && self.is_connected(other)
            && self.cut(one, other).or_else(|| self.cut(other, one)).is_none()
    }

    /// What the transport at this machine knows of its connections to a member.
    pub(super) fn connectivity(&self, at: usize, member: u64, url: &str) -> Connectivity {
        let other = URLS.iter().position(|it| *it == url).expect("a machine has this URL");
        match &self.machines[other].process {
            _ if self.cut(at, other) == Some(Cut::Refuses) => Connectivity::Refused,
            _ if !self.are_linked(at, other) => Connectivity::Down,
            Some(process) if process.id == member => Connectivity::Up,
            Some(_) => Connectivity::Down,
            None => Connectivity::Refused,
        }
    }

    /// The machine of a member, if a packet of this shard gets there. The transport has no removed peers.
    fn route(&mut self, at: usize, shard: u16, member: u64) -> Option<usize> {
        let (to, _) = self.processes().find(|(_, process)| process.id == member)?;
        let (sender, receiver) = (&self.machines[at], &self.machines[to]);
        let is_cut = [sender, receiver].iter().any(|it| it.cut_shard.0 == shard && self.now < it.cut_shard.1);
        let is_removed = [sender, receiver]
            .iter()
            .any(|it| it.id.is_some_and(|id| self.root.membership().removed.contains(&id)));
        let passes = self.now >= sender.mute_until.max(receiver.deaf_until)
            && !is_cut
            && !is_removed
            && self.cut(at, to).is_none();
        (passes && self.random(self.lost_one_in) > 0).then_some(to)
    }

    pub(super) fn send_message(&mut self, at: usize, shard: u16, message: Message) -> Result<(), Broken> {
        let member = *self.process(at).homes.get(&(shard, message.to())).ok_or("a message has no route")?;
        let Some(to) = self.route(at, shard, member) else {
            if self.random(4) == 0 {
                self.deliver(at, shard, ShardEvent::Unreachable(MemberId(message.to())));
            }
            return Ok(());
        };
        let packet = Packet::Message(shard, Box::new(message), None);
        if self.random(self.lost_one_in) == 0 {
            self.soon(SECOND, to, Event::Arrival(member, packet.clone()));
        }
        self.soon(self.latency, to, Event::Arrival(member, packet));
        Ok(())
    }

    pub(super) fn send_snapshot(&mut self, at: usize, shard: u16, message: eraftpb::Message) {
        let message = from_raft_rs(message).expect("a valid snapshot");
        let (replica, index, process) = (message.to(), message.snapshot_index(), self.process(at));
        let (file, member) = (
            process.dir_of(shard).read(&snapshot_file::name(index)),
            process.homes.get(&(shard, replica)).copied(),
        );
        process.transfers += 1;
        process.most_transfers = process.most_transfers.max(process.transfers);
        self.tally.transfers += 1;
        if file.is_none() {
            self.input(at, shard, Input::SnapshotIsLost(index));
        }
        let (to, time) =
            (member.and_then(|member| self.route(at, shard, member)), self.now + self.snapshot_time);
        let mut status = SnapshotStatus::Failure;
        if let (Some(to), Some(member), Some(file)) = (to, member, file)
            && self.process(to).registry.replica(shard).view().is_some_and(|view| !view.is_restoring)
        {
            self.schedule(
                time,
                to,
                Event::Arrival(member, Packet::Message(shard, Box::new(message), Some(file))),
            );
            status = SnapshotStatus::Finish;
        }
        self.schedule(time, at, Event::SnapshotSent(shard, MemberId(replica), status));
    }

    pub(super) fn forward(&mut self, at: usize, Forward { shard, replica, member, number, body }: Forward) {
        let request = Request {
            id: self.next_number(),
            member: self.process(at).id,
            shard,
            replica: Some(replica),
            batch: number,
        };
        self.send_request(at, member, request, body, 2 * SECOND);
    }

    pub(super) fn relay(&mut self, at: usize, RelayBatch { member, request: relayed }: RelayBatch) {
        let (shard, batch, own) = (relayed.head.shard as u16, relayed.head.number, self.process(at).id);
        let request = Request { id: self.next_number(), member: own, shard, replica: None, batch };
        self.tally.relayed += relayed.calls.len() as u64;
        if member != own {
            return self.send_request(at, member, request, relayed.encode(), 5 * SECOND);
        }
        self.process(at).requests.insert(request);
        self.serve(at, request, &relayed.encode());
    }

    fn send_request(&mut self, at: usize, member: u64, request: Request, body: Bytes, timeout: u64) {
        self.process(at).requests.insert(request);
        match self.route(at, request.shard, member) {
            Some(to) => {
                self.send_in_order(at, to, member, Packet::Request(request, body));
                self.schedule(self.now + timeout, at, Event::RequestEnds(request, Err(Forwarded::TimedOut)));
            }
            None => {
                let outcome = [Forwarded::NoLink, Forwarded::LinkLost][self.random(2) as usize];
                self.soon(self.latency, at, Event::RequestEnds(request, Err(outcome)));
            }
        }
    }

    fn send_in_order(&mut self, at: usize, to: usize, member: u64, packet: Packet) {
        let time = self.last_requests[at][to].max(self.now + self.random(self.latency));
        self.last_requests[at][to] = time;
        self.schedule(time, to, Event::Arrival(member, packet));
    }

    pub(super) fn send_report(&mut self, at: usize, request: &[u8]) {
        let (own, report) =
            (self.process(at).id, Arc::new(MemberReport::of_request(request).expect("a valid report")));
        for member in Vec::from_iter(self.processes().map(|(_, it)| it.id).filter(|id| *id != own)) {
            if let Some(to) = self.route(at, u16::MAX, member) {
                self.send_in_order(at, to, member, Packet::Report(own, Arc::clone(&report)));
            }
        }
    }

    fn serve(&mut self, at: usize, request: Request, body: &Bytes) {
        let (responder, member) =
            (Responder(request, Err(Forwarded::Refused), self.responses.0.clone()), request.member);
        let respond = Box::new(move |body| responder.respond(body));
        let event = match of_shard(body) {
            Some((_, from, body)) => ShardEvent::Batch { member, from, body, respond },
            None => ShardEvent::Relay(Incoming::new(
                member,
                RelayRequest::decode(body).expect("a valid request"),
                respond,
            )),
        };
        self.deliver(at, request.shard, event);
    }

    pub(super) fn send_responses(&mut self) {
        for (request, outcome) in Vec::from_iter(self.responses.1.try_iter()) {
            let to = self.processes().find(|(_, process)| process.id == request.member).map(|(to, _)| to);
            if let Some(to) =
                to.filter(|to| self.now >= self.machines[*to].deaf_until && self.random(self.lost_one_in) > 0)
            {
                self.soon(
                    self.latency,
                    to,
                    Event::Arrival(request.member, Packet::Response(request, outcome)),
                );
            }
        }
    }

    /// A request has one outcome.
    pub(super) fn complete(&mut self, at: usize, request: Request, response: Result<Bytes, Forwarded>) {
        let number = request.batch;
        let event = match (request.replica, response) {
            (Some(replica), response) => {
                let judge = |body: Bytes| {
                    if body.is_empty() { Forwarded::Accepted } else { Forwarded::LeaderIsBehind }
                };
                ShardEvent::Responded {
                    replica,
                    number,
                    outcome: response.map_or_else(|outcome| outcome, judge),
                }
            }
            (None, Ok(body)) => ShardEvent::Relayed(number, Relayed::Response(body)),
            (None, Err(Forwarded::NoLink)) => ShardEvent::Relayed(number, Relayed::NotSent),
            (None, Err(_)) => ShardEvent::Relayed(number, Relayed::Lost),
        };
        if self.process(at).requests.remove(&request) {
            self.deliver(at, request.shard, event);
        }
    }

    pub(super) fn note_refused(&mut self, at: usize, member: u64) {
        self.process(at).registry.note_refused(member);
        self.broadcast(at, || WorkerInput::Refused(member));
    }

    pub(super) fn arrive(&mut self, at: usize, to: u64, packet: Packet) -> Result<(), Failure> {
        let Some(process) = self.machines[at].process.as_ref().filter(|process| process.id == to) else {
            return Ok(());
        };
        match packet {
            Packet::Message(shard, message, _)
                if process.states[usize::from(shard)].replica != Some(message.to()) => {}
            Packet::Message(shard, message, file) => {
                let (dir, name) = (process.dir_of(shard), snapshot_file::name(message.snapshot_index()));
                let store =
                    |file: Vec<u8>| replace(&dir, "received.part", &name, |part| part.write_at(0, &file));
                if dir.has(&name)? || file.is_none_or(|file| store(file).is_ok()) {
                    self.deliver(at, shard, ShardEvent::Messages(vec![*message]));
                }
            }
            Packet::Request(request, body) => self.serve(at, request, &body),
            Packet::Report(from, report) => process.registry.note_report(from, report, self.clocks().elapsed),
            Packet::Response(request, outcome) => self.complete(at, request, outcome),
        }
        Ok(())
    }
}
