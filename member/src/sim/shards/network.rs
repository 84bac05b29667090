//! The network between the machines. It loses, delays and repeats messages, and keeps requests in order.

use std::sync::mpsc::Sender;

use bytes::Bytes;
use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::{MemberId, Message, SnapshotStatus};

use super::world::{Event, SECOND, World};
use crate::Failure;
use crate::disk::{Dir as _, File as _, replace};
use crate::group::ports::Input;
use crate::group::writes::Forwarded;
use crate::shards::worker::{Arrival, Forward, ShardEvent};
use crate::sim::Broken;
use crate::snapshot::snapshot_file;
use crate::wire::batch::of_shard;

#[derive(Clone)]
pub(super) enum Packet {
    /// A MsgSnap has its file.
    Message(u16, Box<Message>, Option<Vec<u8>>),
    Batch(Request, Bytes),
    Response(Request, Forwarded),
}

/// The request of a member for a batch of one of its shards.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Request {
    id: u64,
    member: u64,
    shard: u16,
    batch: u64,
}

/// Refuses the request if it is dropped, like the transport's.
struct Responder(Request, Forwarded, Sender<(Request, Forwarded)>);

impl Responder {
    fn respond(mut self, body: &Bytes) {
        self.1 = if body.is_empty() { Forwarded::Accepted } else { Forwarded::LeaderIsBehind };
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.2.send((self.0, self.1));
    }
}

impl World<'_> {
    pub(super) fn is_connected(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        self.now >= machine.deaf_until.max(machine.mute_until).max(machine.paused_until)
    }

    /// The machine of a member, if a packet of this shard gets there. The transport has no removed peers.
    fn route(&mut self, at: usize, shard: u16, member: u64) -> Option<usize> {
        let (to, _) = self.processes().find(|(_, process)| process.id == member)?;
        let (sender, receiver) = (&self.machines[at], &self.machines[to]);
        let is_cut = [sender, receiver].iter().any(|it| it.cut_shard.0 == shard && self.now < it.cut_shard.1);
        let is_removed = [sender, receiver]
            .iter()
            .any(|it| it.id.is_some_and(|id| self.root.membership().removed.contains(&id)));
        let passes = self.now >= sender.mute_until.max(receiver.deaf_until) && !is_cut && !is_removed;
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
            && self.process(to).board.of(shard).view.as_ref().is_some_and(|view| !view.is_restoring)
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

    pub(super) fn forward(&mut self, at: usize, Forward { shard, member, number, body }: Forward) {
        let request = Request { id: self.next_number(), member: self.process(at).id, shard, batch: number };
        self.process(at).requests.insert(request);
        match self.route(at, shard, member) {
            Some(to) => {
                let time = self.last_requests[at][to].max(self.now + self.random(self.latency));
                self.last_requests[at][to] = time;
                self.schedule(time, to, Event::Arrival(member, Packet::Batch(request, body)));
                self.schedule(self.now + 2 * SECOND, at, Event::RequestFails(request, Forwarded::TimedOut));
            }
            None => {
                let outcome = [Forwarded::NoLink, Forwarded::LinkLost][self.random(2) as usize];
                self.soon(self.latency, at, Event::RequestFails(request, outcome));
            }
        }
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
    pub(super) fn complete(&mut self, at: usize, request: Request, outcome: Forwarded) {
        if self.process(at).requests.remove(&request) {
            self.input(at, request.shard, Input::Responded { number: request.batch, outcome });
        }
    }

    pub(super) fn note_refused(&mut self, at: usize, member: u64) {
        self.broadcast(at, || Arrival::Refused(member));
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
            Packet::Batch(request, body) => {
                let (shard, from, body) = of_shard(&body).expect("a request for a shard");
                let responder = Responder(request, Forwarded::Refused, self.responses.0.clone());
                let respond = Box::new(move |body: Bytes| responder.respond(&body));
                self.deliver(at, shard, ShardEvent::Batch { member: request.member, from, body, respond });
            }
            Packet::Response(request, outcome) => self.complete(at, request, outcome),
        }
        Ok(())
    }
}
