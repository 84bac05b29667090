//! A member that implements `Raft`. It checks the messages that it receives, and can be made to stall or to panic.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use raftring::raftpb::Message;
use raftring::{
    Config, Direction, Event, MemberId, Origin, Raft, SnapshotStatus, StreamKind, Transport, Via,
};

use super::load;
use crate::application::Application;
use crate::member::Member;

/// The tally counts the planted panics under this name.
pub(super) const PLANTED_PANICS: &str = "planted panics";

struct Node(Arc<Application>);

pub(crate) fn start(application: Arc<Application>, mut config: Config) -> Member {
    let node = Arc::new(Node(Arc::clone(&application)));
    let observer = Arc::clone(&node);
    config.observer = Arc::new(move |event: &Event| observer.observe(event));
    let transport = Transport::start(config, application.world.cores(), node).expect("the transport starts");
    let threads = vec![load::start(&application, &transport)];
    Member { application, transport, peers: None, commands: None, threads }
}

impl Node {
    fn observe(&self, event: &Event) {
        let Application { world, setup, .. } = &*self.0;
        if !matches!(event, Event::Dropped { .. } | Event::Rejected { .. }) {
            world.note(format!("member {}: {event}", setup.id));
        }
        if let Event::StreamUp { peer, kind, direction: Direction::Reader } = event {
            let via = match kind {
                StreamKind::Msgapp => Via::Msgapp,
                StreamKind::Message => Via::Message,
            };
            world.ledger.record_connection(peer.0, setup.id, via);
        }
    }
}

impl Raft for Node {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let Application { world, setup, panics_next, .. } = &*self.0;
        if panics_next.swap(false, SeqCst) {
            world.count(PLANTED_PANICS);
            // This unwinds without the panic hook, which would record a violation.
            std::panic::resume_unwind(Box::new("planted"));
        }
        let count = self.0.acceptable(messages.len());
        if count < messages.len() {
            world.count(if count == 0 { "batches: refused" } else { "batches: partly accepted" });
        }
        for message in messages.drain(..count) {
            if let Err(rule) = world.ledger.record_arrival(origin, setup.id, &message) {
                let (kind, index) = (message.r#type(), message.commit());
                world.violate(rule, format!("{kind:?} with commit {index} to {} by {origin:?}", setup.id));
            }
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}
