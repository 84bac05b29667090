//! The Raft messages and their senders. Each member has a thread, and a task on a core that the thread wakes.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Bytes, Priority, Signal, Transport, Via};

use crate::application::Application;
use crate::common::normalised;
use crate::payload;
use crate::plan::{FlowId, Id, PRIORITIES, ms};

/// One call of `send` has this many messages of each of its series.
const BATCH: usize = 2;

/// A thread sleeps this long between two rounds.
const PAUSE: Duration = ms(1);

/// A sender skips a peer with this many queued messages, as a Raft application should.
const QUEUED_MAX: usize = 200;

/// The messages of one flow and one sender, with rising indexes. Appends are bulk, and heartbeats are urgent.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Series {
    flow: FlowId,
    is_from_task: bool,
}

impl Series {
    pub(super) fn between(from: Id, to: Id) -> impl Iterator<Item = Self> {
        let flows = PRIORITIES.into_iter().map(move |priority| FlowId { from, to, priority });
        flows.flat_map(|flow| [false, true].map(|is_from_task| Self { flow, is_from_task }))
    }

    /// Returns the series and the index of a received message, or `None` if any of its fields is wrong.
    pub(super) fn of(from: Id, to: Id, message: &Message) -> Option<(Self, u32)> {
        let (priority, bytes) = match message.entries.first() {
            Some(entry) => (Priority::Bulk, entry.data.clone()?),
            None => (Priority::Urgent, message.context.clone()?),
        };
        let flow = FlowId { from, to, priority };
        let number = payload::decode(flow, &bytes)?;
        let (series, index) = (Self { flow, is_from_task: number % 2 == 1 }, number / 2);
        let is_whole = normalised(message.clone()) == normalised(series.message_with(index, bytes));
        is_whole.then_some((series, index))
    }

    /// Returns the stream that is meant for these messages.
    pub(super) fn via(self) -> Via {
        if self.flow.priority == Priority::Bulk { Via::Msgapp } else { Via::Message }
    }

    fn message(self, index: u32) -> Message {
        // Most payloads are small, but some do not fit a socket's buffer at once.
        let size = match index as usize % 128 {
            0 => 300 << 10,
            1..16 => 6 << 10,
            other => other,
        };
        let size = if self.flow.priority == Priority::Bulk { size } else { size / 8 };
        // The number names the sender too. Each payload has some filling, which ties it to its flow and its number.
        let number = 2 * index + u32::from(self.is_from_task);
        self.message_with(index, payload::encode(self.flow, number, size.max(4 * payload::SIZE_MIN)))
    }

    fn message_with(self, index: u32, bytes: Bytes) -> Message {
        let FlowId { from, to, priority } = self.flow;
        let index = u64::from(index);
        let base = Message {
            to: Some(to),
            from: Some(from),
            term: Some(1),
            commit: Some(index),
            ..Message::default()
        };
        if priority == Priority::Urgent {
            return Message { r#type: Some(MessageType::MsgHeartbeat as i32), context: Some(bytes), ..base };
        }
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            log_term: Some(1),
            index: Some(index - 1),
            entries: vec![Entry { r#type: Some(0), term: Some(1), index: Some(index), data: Some(bytes) }],
            ..base
        }
    }
}

/// Starts both senders of a member. They run until its stop is complete.
pub(super) fn start(application: &Arc<Application>, transport: &Transport) -> JoinHandle<()> {
    let round = Signal::new();
    spawn_task(Arc::clone(application), transport.clone(), round.clone());
    let (application, transport) = (Arc::clone(application), transport.clone());
    thread::spawn(move || {
        while !application.has_stopped() {
            send_round(&application, &transport, false);
            round.raise();
            thread::sleep(PAUSE);
        }
        round.raise();
    })
}

fn spawn_task(application: Arc<Application>, transport: Transport, round: Signal) {
    let cores = application.world.cores().clone();
    let core = application.setup.id as usize % cores.count();
    let task = move || async move {
        while !application.has_stopped() {
            round.raised().await;
            send_round(&application, &transport, true);
        }
    };
    cores.spawn(core, task).expect("a core");
}

/// Sends a few appends and heartbeats to every other member.
fn send_round(application: &Application, transport: &Transport, is_from_task: bool) {
    let Application { world, setup, .. } = application;
    for to in world.setup.ids().filter(|&to| to != setup.id && transport.queued(to).0 < QUEUED_MAX) {
        let all = (0..BATCH).flat_map(|_| Series::between(setup.id, to));
        let own = all.filter(|series| series.is_from_task == is_from_task);
        let batch: Vec<_> = own.map(|series| series.message(world.ledger.next_index(series))).collect();
        world.ledger.record_accepted(transport.send(batch).accepted);
    }
}
