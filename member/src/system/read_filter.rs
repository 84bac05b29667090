//! Takes the messages of read rounds out of what the transport delivers, and leaves the rest to the inbox.

use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::{MemberId, Message, Origin, Raft, SinkError, SnapshotSink, SnapshotStatus};

use super::shared::Shared;
use crate::StateMachine;
use crate::apply::work::Read;
use crate::error::lock;
use crate::group::read_rounds::round_of;

impl<S: StateMachine> Shared<S> {
    /// Returns the read if the raft thread must get it.
    pub(super) fn submit_read(&self, read: Read<S>) -> Result<(), Read<S>> {
        let heartbeats = lock(&self.shared_reads).submit(read, self.began.elapsed())?;
        self.send_for_round(heartbeats);
        Ok(())
    }

    /// Returns false if the raft thread must get the message.
    fn take_for_round(&self, message: &Message) -> bool {
        let receive = |number| lock(&self.shared_reads).receive(message, number, self.began.elapsed());
        round_of(message).and_then(receive).map(|messages| self.send_for_round(messages)).is_some()
    }

    /// A round whose messages are dropped is repeated.
    fn send_for_round(&self, messages: Vec<eraftpb::Message>) {
        let transport = if messages.is_empty() { None } else { lock(&self.transport).clone() };
        if let Some(transport) = transport {
            let _ = transport.send(messages.into_iter().filter_map(|message| from_raft_rs(message).ok()));
        }
    }
}

impl<S: StateMachine> Raft for Shared<S> {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        messages.retain(|message| !self.take_for_round(message));
        if !messages.is_empty() {
            self.inbox.process(origin, messages);
        }
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        self.inbox.is_id_removed(id)
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inbox.report_unreachable(id);
    }

    fn report_refused(&self, id: MemberId) {
        self.inbox.report_refused(id);
        self.shard_hooks.iter().for_each(|shard_hooks| shard_hooks.report_refused(id));
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inbox.report_snapshot(id, status);
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        self.inbox.snapshot_sink(snapshot)
    }
}
