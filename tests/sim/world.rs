//! The members on one network and one clock, and what their applications can do.

use std::cell::RefCell;
use std::iter;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::internals::simulation::{advance, now};
use raftring::raftpb::Message;
use raftring::{LinkStats, Response, StreamKind};

use crate::chance::{chance, elapsed, ms, note, us};
use crate::engine::Engine;
use crate::ledger::ledger;
use crate::load::Topic;
use crate::node::{IDS, Node};
use crate::plan::Plan;
use crate::wire::{End, network};

/// An encoded message waits at most this long for its write, unless the socket is full.
pub(crate) const GATHER_WAIT_MAX: Duration = ms(2);

/// The documented limit on a stop, and two ticks.
const STOP_BOUND: Duration = ms(5_200);

pub(crate) const REQUEST_TIMEOUT: Duration = ms(3_000);

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) nodes: Vec<Node>,
    /// The body of each request, and its response.
    pub(crate) requests: RefCell<Vec<(Bytes, Response)>>,
}

/// How equal messages are passed to the transport.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    /// With a copy for each peer.
    Send,
    Broadcast,
}

enum Step<'a> {
    Network,
    Core(usize),
    Engine(&'a Engine),
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        assert_eq!(elapsed(), Duration::ZERO, "a thread has one world");
        network(|network| network.plan = plan);
        let nodes = (0..plan.members()).map(|index| Node::start(index, plan)).collect();
        Self { plan, nodes, requests: RefCell::default() }
    }

    /// Runs the cores, the engines and the network.
    pub(crate) fn run_for(&self, time: Duration) {
        let until = now() + time;
        loop {
            let (at, step) = self.next_step();
            advance(at.min(until).saturating_duration_since(now()), 0);
            if at > until {
                return;
            }
            match step {
                Step::Core(member) => self.on_core(member, || ()),
                Step::Engine(engine) => engine.step(self),
                Step::Network => {
                    let Some(member) = network(|network| network.handle_event()) else { continue };
                    self.wake(&self.nodes[member], at);
                    if let Some(engine) = &self.nodes[member].engine {
                        engine.wake();
                    }
                }
            }
        }
    }

    fn next_step(&self) -> (Instant, Step<'_>) {
        let event = network(|network| network.next_event_at()).map(|at| (at, Step::Network));
        let turns =
            self.nodes.iter().map(|node| (self.wake(node, node.member.wakes_at()), Step::Core(node.index)));
        let engines = self.nodes.iter().filter_map(|node| node.engine.as_ref());
        let steps = engines.filter_map(|engine| Some((engine.due()?, Step::Engine(engine))));
        event
            .into_iter()
            .chain(turns)
            .chain(steps)
            .min_by_key(|(at, _)| *at)
            .expect("each core has a next turn")
    }

    fn wake(&self, node: &Node, at: Instant) -> Instant {
        let at = at + us(1) + self.plan.wake_delay;
        let due = node.due.get().map_or(at, |due| due.min(at)).max(node.paused_until.get());
        node.due.set(Some(due));
        due
    }

    /// Runs a turn of this member's core now, with `task` as a task of the application.
    pub(crate) fn on_core(&self, member: usize, task: impl FnOnce()) {
        self.nodes[member].due.set(None);
        self.nodes[member].turn(task);
        assert!(!ledger(|ledger| ledger.has_panicked), "a task has panicked");
    }

    /// The connection on which a member writes this stream.
    pub(crate) fn written(&self, from: usize, to: usize, kind: StreamKind) -> Option<End> {
        self.nodes[from].member.stream(IDS[to], kind)?.written.map(End::of)
    }

    pub(crate) fn stats(&self, from: usize, to: usize, kind: StreamKind) -> LinkStats {
        let stats = self.nodes[from].member.stats(IDS[to]).unwrap_or_default();
        if kind == StreamKind::Msgapp { stats.msgapp } else { stats.message }
    }

    /// The connection of each stream, if both of its ends use it, and it is a link wherever that is possible.
    pub(crate) fn connections(&self) -> Option<Vec<End>> {
        self.connections_of(&StreamKind::ALL)
    }

    pub(crate) fn connections_of(&self, kinds: &[StreamKind]) -> Option<Vec<End>> {
        let mut ends = Vec::new();
        for (from, node) in self.nodes.iter().enumerate() {
            for &(to, kind) in node.streams.keys().filter(|(_, kind)| kinds.contains(kind)) {
                let end = self.written(from, to, kind).filter(|end| !end.is_cut())?;
                let is_read = self.nodes[to].streams[&(from, kind)].borrow().read == Some(end.other());
                if !is_read || self.stats(from, to, kind).is_link != self.plan.may_link(from, to) {
                    return None;
                }
                ends.push(end);
            }
        }
        Some(ends)
    }

    /// Stops a member in order. Returns true if it says that all was delivered.
    pub(crate) fn stop(&self, member: usize) -> bool {
        self.close(member, None, || ())
    }

    /// Removes this peer, or stops the member, and calls `meanwhile` until that is complete. The ledger will check the result.
    pub(crate) fn close(&self, member: usize, peer: Option<usize>, meanwhile: impl Fn()) -> bool {
        let node = &self.nodes[member];
        let deadline = now() + STOP_BOUND;
        let is_closed = |to| peer.is_none_or(|peer| peer == to);
        let streams = node.streams.iter().filter(|((to, _), _)| is_closed(*to));
        let ends = Vec::from_iter(streams.filter_map(|(_, watch)| watch.borrow().written));
        let pairs =
            Vec::from_iter((0..self.plan.members()).filter(|to| is_closed(*to)).map(|to| [member, to]));
        node.expect_closes(is_closed);
        let in_doubt = ledger(|ledger| ledger.begin_close(&pairs));
        let mut stop = None;
        let transport = node.transport();
        let mut call =
            || stop = Some(peer.map_or_else(|| transport.stop(), |to| transport.remove_peer(IDS[to])));
        // A task's call reaches the peer only after the other tasks of its turn.
        if self.plan.strikes(0.5) {
            self.on_core(member, call)
        } else {
            call()
        }
        let stop = stop.expect("it was called");
        while !stop.is_complete() {
            assert!(now() < deadline, "a stop takes too long");
            meanwhile();
            self.run_for(ms(10));
        }
        let is_delivered = stop.is_delivered();
        assert!(peer.is_some() || transport.stop().is_delivered() == is_delivered, "there is one stop");
        note(if is_delivered { "confirmed stops" } else { "unconfirmed stops" }, (member, peer));
        if is_delivered {
            ledger(|ledger| ledger.confirmed.extend(in_doubt));
            ends.iter().for_each(|end| end.with_pipe(|pipe| pipe.is_confirmed = true));
        }
        is_delivered
    }

    /// Sends `count` messages to each of these peers, in one call if their kind allows that. Returns how many the streams accept.
    pub(crate) fn send(&self, from: usize, to: &[usize], topic: Topic, count: usize, bytes: usize) -> usize {
        let to = Vec::from_iter(to.iter().copied().filter(|to| self.nodes[from].has_peer(*to)));
        if to.is_empty() {
            return 0;
        }
        if matches!(topic, Topic::Bytes(_) | Topic::Request(_)) && count * to.len() > 1 {
            return to.repeat(count).iter().map(|to| self.send(from, &[*to], topic, 1, bytes)).sum();
        }
        if matches!(topic, Topic::Raft(_)) && chance(self.plan.irregular) {
            return self.send_same(from, &to, topic, count, bytes, Call::Broadcast);
        }
        let runs = to.iter().map(|&to| ledger(|ledger| ledger.begin_run([from, to], topic, count, bytes)));
        let (runs, messages): (Vec<_>, Vec<_>) = runs.unzip();
        let mut batch = Vec::from_iter(messages.into_iter().flat_map(|run| run.into_iter().enumerate()));
        if chance(self.plan.irregular) {
            batch.sort_by_key(|(position, _)| *position);
        }
        let batch = batch.into_iter().map(|(_, message)| message).collect();
        self.count_accepted(from, &to, &runs, topic, || self.call(&self.nodes[from], to[0], topic, batch))
    }

    /// Like [`World::send`], but all peers get the same Raft messages.
    pub(crate) fn send_same(
        &self,
        from: usize,
        to: &[usize],
        topic: Topic,
        count: usize,
        bytes: usize,
        call: Call,
    ) -> usize {
        let (first, messages) = ledger(|ledger| ledger.begin_run([from, to[0]], topic, count, bytes));
        let copies = to[1..].iter().map(|&to| ledger(|ledger| ledger.copy_run(first, to)));
        let (runs, all): (Vec<_>, Vec<_>) = iter::once((first, messages.clone())).chain(copies).unzip();
        let transport = self.nodes[from].transport();
        self.count_accepted(from, to, &runs, topic, || {
            let sent = match call {
                // `send` would end a run after 64 messages. Its earlier write can change how much a blocked link holds.
                Call::Send => transport.send_slice(&all.concat()),
                Call::Broadcast => {
                    transport.broadcast(&Vec::from_iter(to.iter().map(|to| IDS[*to])), &messages)
                }
            };
            assert_eq!(sent.accepted + sent.dropped, to.len() * count);
            crate::chance::count("equal messages that were accepted", sent.accepted);
        })
    }

    /// Tells the ledger how many messages of each run the streams accept during `call`. Returns their sum.
    fn count_accepted(
        &self,
        from: usize,
        to: &[usize],
        runs: &[usize],
        topic: Topic,
        call: impl FnOnce(),
    ) -> usize {
        let taken = |to, kind| {
            let stats = self.stats(from, to, kind);
            stats.writer.messages as usize + stats.queued_messages
        };
        let streams = runs.iter().zip(to).flat_map(|(&run, &to)| StreamKind::ALL.map(|kind| (run, to, kind)));
        let before = Vec::from_iter(streams.map(|(run, to, kind)| (run, to, kind, taken(to, kind))));
        call();
        let mut total = 0;
        for (run, to, kind, before) in before {
            let accepted = taken(to, kind) - before;
            if accepted > 0 {
                let end = self.written(from, to, kind);
                assert!(
                    end.is_some() || matches!(topic, Topic::Bytes(_)),
                    "only an engine's bytes wait for a link"
                );
                ledger(|ledger| ledger.accept(run, accepted, end));
                total += accepted;
            }
        }
        total
    }

    fn call(&self, node: &Node, to: usize, topic: Topic, batch: Vec<Message>) {
        let transport = node.transport();
        let body = batch[0].context.clone().unwrap_or_default();
        match topic {
            Topic::Raft(_) if chance(self.plan.irregular) => _ = transport.send_slice(&batch),
            Topic::Raft(_) => _ = transport.send(batch),
            Topic::Group(group, _) => _ = node.groups[group as usize - 1].send(batch),
            Topic::Bytes(priority) => match &node.engine {
                Some(engine) => engine.send(to, priority, body),
                None => _ = transport.send_bytes(IDS[to], priority, body),
            },
            Topic::Request(kind) => {
                if let Ok(response) = transport.request(IDS[to], kind, body.clone(), REQUEST_TIMEOUT) {
                    self.requests.borrow_mut().push((body, response));
                }
            }
        }
    }

    /// No message that a thread has sent waits for a tick of the core.
    pub(crate) fn check_core_is_woken(&self, from: usize) {
        let node = &self.nodes[from];
        for &(to, kind) in node.streams.keys() {
            let Some(stream) = node.member.stream(IDS[to], kind) else { continue };
            let stats = self.stats(from, to, kind);
            let is_free =
                stream.written.map(End::of).is_some_and(|end| !end.with_pipe(|pipe| pipe.is_blocked));
            let queued = if stream.awaits_credit { 0 } else { stats.queued_messages };
            if is_free && stats.unflushed_bytes + queued > 0 {
                assert!(node.member.wakes_at() <= now() + GATHER_WAIT_MAX, "no write is due for {stats:?}");
            }
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for node in &self.nodes {
            node.member.exit();
        }
    }
}
