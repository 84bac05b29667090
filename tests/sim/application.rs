//! The application of a member or of one of its groups. It takes what its appetite allows, and tells the ledger everything.

use std::cell::RefCell;

use bytes::Bytes;
use raftring::raftpb::Message;
use raftring::{
    Engine, Event, MemberId, Observer, Origin, PeerRequests, Priority, Raft, Responder, SnapshotStatus, Via,
};

use crate::chance::count;
use crate::ledger::{Awaited, ledger};
use crate::load::{Topic, of_body};
use crate::node::index_of;

/// Says whether this member takes its next message of this topic.
type Appetite = Box<dyn FnMut(usize, Topic) -> bool>;

thread_local! {
    static APPETITE: RefCell<Appetite> = RefCell::new(Box::new(|_, _| true));
}

pub(crate) fn set_appetite(takes: impl FnMut(usize, Topic) -> bool + 'static) {
    APPETITE.set(Box::new(takes));
}

pub(crate) fn takes(member: usize, topic: Topic) -> bool {
    APPETITE.with_borrow_mut(|takes| takes(member, topic))
}

#[derive(Clone, Copy)]
pub(crate) struct Application {
    pub(crate) member: usize,
    pub(crate) group: Option<u64>,
}

impl Application {
    fn take(self, from: MemberId, topic: Topic, message: &Message) -> bool {
        if index_of(from).is_none() {
            // A flipped bit has changed the sender of a POST.
            count("garbled messages", 1);
            return true;
        }
        let takes = takes(self.member, topic);
        if takes {
            ledger(|ledger| ledger.deliver(self.pair_from(from), Some(topic), message));
        } else {
            count("offers that were left", 1);
        }
        takes
    }

    fn take_front(self, origin: Origin, messages: &[Message]) -> usize {
        let topic = |kind| self.group.map_or(Topic::Raft(kind), |group| Topic::Group(group, kind));
        messages.iter().take_while(|message| self.take(origin.peer, topic(message.r#type()), message)).count()
    }

    fn pair_from(self, peer: MemberId) -> [usize; 2] {
        [index_of(peer).expect("it is a member"), self.member]
    }

    fn pair_to(self, peer: MemberId) -> [usize; 2] {
        [self.member, index_of(peer).expect("it is a member")]
    }
}

impl Raft for Application {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let taken = self.take_front(origin, messages);
        count("delivered POSTs", if origin.via == Via::Pipeline { taken } else { 0 });
        messages.drain(..taken);
    }

    /// The first member wants to own its messages.
    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        if self.member == 0 { 0 } else { self.take_front(origin, messages) }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {
        count("reports of unreachable peers", 1);
    }

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

impl Engine for Application {
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        messages.iter().take_while(|body| self.take(from, Topic::Bytes(priority), &of_body(body))).count()
    }

    fn report_loss(&self, peer: MemberId, priority: Priority) {
        ledger(|ledger| ledger.report_loss(self.pair_to(peer), priority));
    }

    fn report_connected(&self, peer: MemberId, priority: Priority) {
        ledger(|ledger| ledger.awaited.remove(&(self.pair_to(peer), priority, Awaited::Connected)));
    }
}

impl PeerRequests for Application {
    fn serve(&self, from: MemberId, body: Bytes, responder: Responder) {
        ledger(|ledger| ledger.deliver(self.pair_from(from), None, &of_body(&body)));
        responder.respond(body);
    }
}

impl Observer for Application {
    fn event(&self, event: &Event) {
        ledger(|ledger| match *event {
            Event::Dropped { peer, messages, reason, .. } => {
                ledger.drops.push((self.pair_to(peer), reason, messages))
            }
            Event::Rejected { peer, messages, reason, .. } if index_of(peer).is_some() => {
                ledger.rejections.push((self.pair_from(peer), reason, messages))
            }
            Event::StreamUp { peer, kind, .. }
            | Event::ReaderDown { peer, kind, .. }
            | Event::DialFailed { peer, kind, .. } => {
                ledger.stream_events.push(((peer, kind), event.clone()))
            }
            Event::Panicked { .. } => ledger.has_panicked = true,
            _ => {}
        });
    }
}
