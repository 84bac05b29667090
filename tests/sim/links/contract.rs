//! The delivery contract of an engine's messages, with reconnects, full queues and receivers that pause.
//!
//! Checked: the messages of a sender arrive whole, at most once, and in order across all links. The first message after a gap is the
//! first that its sender has accepted after a report. No link closes because its receiver is slow.

use std::collections::BTreeSet;
use std::time::Duration;

use raftring::proto::stream::arrivals::{Arrivals, Backlog};
use raftring::proto::stream::{Backpressure, Decision};
use raftring::raftpb::Message;
use raftring::{Priority, StreamKind};
use rand::Rng;

use super::Links;
use crate::sim::node::{STALL_TIMEOUT, member};
use crate::sim::plan::ms;
use crate::sim::stamp::Stamp;

const QUEUE_MESSAGES_MAX: usize = 16;

/// What the members of a run are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Members {
    Raft,
    Engines,
    /// A bug: these receivers drop what their application leaves, as those of Raft do.
    DroppingEngines,
    /// A bug: these senders report a closed link only if it had unwritten messages, as those of Raft do.
    QuietEngines,
    /// A bug: these senders close a link whose write makes no progress, as those of Raft do.
    ImpatientEngines,
}

/// The state of an engine that a restart loses.
#[derive(Debug)]
pub(super) struct Engine {
    accepted: u64,
    arrivals: Arrivals,
    pressure: Backpressure,
    /// The application takes nothing before this time.
    paused_until: Duration,
}

/// What is known of the messages of one member.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// For each report, the run of the sender and the number of the next message that it accepts.
    reports: BTreeSet<(u32, u64)>,
    /// The run and the number of the message after the last one that was delivered.
    next: (u32, u64),
}

impl Engine {
    pub(super) fn new(members: Members) -> Self {
        let pressure = match members {
            Members::DroppingEngines => Backpressure::new(StreamKind::Message, STALL_TIMEOUT),
            _ => Backpressure::lossless(),
        };
        Self { accepted: 0, arrivals: Arrivals::default(), pressure, paused_until: Duration::ZERO }
    }
}

impl Links<'_> {
    /// Sends messages on a link that is up. Some calls send more than the queue holds.
    pub(super) fn send_bytes(&mut self, at: usize, count: usize) {
        let count = if self.rng.random_bool(0.02) { 2 * QUEUE_MESSAGES_MAX } else { count };
        let node = &mut self.nodes[at];
        for _ in 0..count {
            if node.queue.len() == QUEUE_MESSAGES_MAX && self.now < self.plan.calm_at {
                self.tally.full_queues += 1;
                continue;
            }
            let stamp = Stamp { epoch: node.application.epoch, class: 0, seq: node.engine.accepted };
            let bytes_max = if self.rng.random_bool(0.05) { 5_000 } else { 100 };
            let bytes = stamp.payload(0, self.rng.random_range(0..bytes_max));
            node.queue.push_back(Priority::Urgent.message([member(at).0, member(1 - at).0], bytes));
            node.engine.accepted += 1;
        }
    }

    /// Drops what this member has not written to its link, and reports that the link has closed.
    pub(super) fn detach(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let had_link = node.writer.is_working();
        let unwritten = node.writer.detach().total() + node.queue.drain(..).count();
        if had_link && (unwritten > 0 || self.members != Members::QuietEngines) {
            self.records[at].reports.insert((node.application.epoch, node.engine.accepted));
        }
    }

    /// True while the link is not to be read, because the application has left messages.
    pub(super) fn is_holding(&mut self, at: usize) -> bool {
        let instant = self.instant();
        matches!(self.nodes[at].engine.pressure.decide(instant), Decision::WaitUntil(_))
    }

    /// Offers the messages that wait, and then these, to the application.
    pub(super) fn offer(&mut self, at: usize, mut batch: Vec<Message>) -> Result<(), String> {
        if self.members == Members::Raft {
            return Ok(());
        }
        let instant = self.instant();
        let engine = &mut self.nodes[at].engine;
        if self.now >= engine.paused_until && self.rng.random_bool(0.002) {
            let longest = [ms(100), 2 * STALL_TIMEOUT][self.rng.random_range(0..2)];
            engine.paused_until = self.plan.calm_at.min(self.now + self.rng.random_range(ms(0)..longest));
        }
        let mut offer = engine.arrivals.begin_offer(instant, &mut batch);
        let count = match offer.messages.len() {
            _ if self.now < engine.paused_until => 0,
            count if self.now < self.plan.calm_at && self.rng.random_bool(0.1) => count / 2,
            count => count,
        };
        let taken = Vec::from_iter(offer.messages.drain(..count));
        engine.arrivals.end_offer(offer, &mut batch);
        engine.pressure.handle_offer(instant, count, engine.arrivals.len());
        self.tally.left_by_engines += usize::from(!engine.arrivals.is_empty());
        if engine.pressure.decide(instant) == Decision::Drop {
            engine.arrivals.limit(Backlog::default());
        }
        taken.iter().try_for_each(|message| self.check_contract(1 - at, message))
    }

    fn check_contract(&mut self, sender: usize, message: &Message) -> Result<(), String> {
        let stamp = Stamp::of(message)?.filter(|_| Priority::of(message) == Some(Priority::Urgent));
        let Stamp { epoch, seq, .. } = stamp.ok_or_else(|| format!("no engine has sent {message:?}"))?;
        let record = &mut self.records[sender];
        if (epoch, seq) < record.next {
            return Err(format!("message {seq} of run {epoch} came after all before {:?}", record.next));
        }
        if (epoch, seq) != record.next && seq > 0 {
            self.tally.reported_gaps += 1;
            if !record.reports.contains(&(epoch, seq)) {
                return Err(format!("no report for the gap before message {seq} of run {epoch}"));
            }
        }
        record.next = (epoch, seq + 1);
        Ok(())
    }

    /// At the end, the last message of each engine has arrived.
    pub(super) fn check_last_arrived(&self) -> Result<(), String> {
        for (node, record) in self.nodes.iter().zip(&self.records) {
            if self.members != Members::Raft && record.next != (node.application.epoch, node.engine.accepted)
            {
                return Err(format!("{:?} of {} messages arrived", record.next, node.engine.accepted));
            }
        }
        Ok(())
    }
}
