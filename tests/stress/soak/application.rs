//! An application that checks received messages and can be made to fail, once or for a while.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use raftring::raftpb::Message;
use raftring::{Direction, Event, MemberId, Origin, Raft, SnapshotStatus, StreamKind, Via};

use super::ledger::Ledger;

/// So many events are kept for the message of a failure.
const EVENTS_MAX: usize = 40;

pub(crate) struct Application {
    /// The last events, without those of single messages.
    pub(crate) events: Mutex<VecDeque<String>>,
    ledger: Mutex<Ledger>,
    /// If set, the next batch causes a panic.
    pub(crate) panic_next: AtomicBool,
    /// If set, half of the next batch is not accepted.
    pub(crate) leave_next: AtomicBool,
    /// If set, no messages are accepted.
    pub(crate) stalls: AtomicBool,
    /// Number of panics.
    pub(crate) panics: AtomicU64,
    /// Number of batches that were not fully accepted.
    pub(crate) left: AtomicU64,
}

impl Application {
    pub(crate) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self {
            events: Mutex::default(),
            ledger: Mutex::new(Ledger::of(id)),
            panic_next: AtomicBool::new(false),
            leave_next: AtomicBool::new(false),
            stalls: AtomicBool::new(false),
            panics: AtomicU64::new(0),
            left: AtomicU64::new(0),
        })
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("it panics without the lock")
    }

    /// The observer: a stream that comes up is a new connection.
    pub(crate) fn observe(&self, event: &Event) {
        if !matches!(event, Event::Dropped { .. } | Event::Rejected { .. }) {
            let mut events = self.events.lock().expect("no panic");
            if events.len() == EVENTS_MAX {
                events.pop_front();
            }
            events.push_back(event.to_string());
        }
        if let Event::StreamUp { peer, kind, direction: Direction::Reader } = event {
            let via = match kind {
                StreamKind::Msgapp => Via::Msgapp,
                StreamKind::Message => Via::Message,
            };
            self.ledger().connected(*peer, via);
        }
    }
}

impl Raft for Application {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        if self.panic_next.swap(false, Ordering::Relaxed) {
            self.panics.fetch_add(1, Ordering::Relaxed);
            // Unwinds without the panic hook, which would print a message.
            std::panic::resume_unwind(Box::new("planted"));
        }
        if self.stalls.load(Ordering::Relaxed) {
            self.left.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let mut taken = messages.len();
        if taken > 1 && self.leave_next.swap(false, Ordering::Relaxed) {
            self.left.fetch_add(1, Ordering::Relaxed);
            taken /= 2;
        }
        let mut ledger = self.ledger();
        for message in messages.drain(..taken) {
            ledger.take(origin, &message);
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}
