//! Handles the messages of read rounds on the transport's threads, and passes all other messages on to the raft thread's inbox.

use raft::eraftpb;
use raftring::raft_rs::from_raft_rs;
use raftring::{MemberId, Message, Origin, Raft, SinkError, SnapshotSink, SnapshotStatus};

use super::shared::Shared;
use crate::StateMachine;
use crate::apply::work::Read;
use crate::error::lock;
use crate::group::calls::read_rounds::is_for_reads;

impl<S: StateMachine> Shared<S> {
    /// Adds a read to a read round. Returns the read as the error if the raft thread must handle it instead.
    pub(super) fn submit_read(&self, read: Read<S>) -> Result<(), Read<S>> {
        let heartbeats = lock(&self.shared_reads).submit(read, self.began.elapsed())?;
        self.send_for_round(heartbeats);
        Ok(())
    }

    /// Handles a message of a read round. Returns false if the raft thread must get the message instead.
    fn take_for_round(&self, message: &Message) -> bool {
        if !is_for_reads(message) {
            return false;
        }
        let received = lock(&self.shared_reads).receive(message, self.began.elapsed());
        let Some(messages) = received else { return false };
        self.send_for_round(messages);
        true
    }

    /// Sends the messages of a read round. Errors are ignored, because a round whose messages are dropped is repeated.
    fn send_for_round(&self, messages: Vec<eraftpb::Message>) {
        let transport = if messages.is_empty() { None } else { lock(&self.transport).clone() };
        if let Some(transport) = transport {
            let _ = transport.send(messages.into_iter().filter_map(|message| from_raft_rs(message).ok()));
        }
    }
}

impl<S: StateMachine> Raft for Shared<S> {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        if self.releases.is_outdated(origin.peer) {
            return messages.clear();
        }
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
        if let Some(shard_hooks) = &self.shard_hooks {
            shard_hooks.report_refused(id);
        }
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inbox.report_snapshot(id, status);
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        self.inbox.snapshot_sink(snapshot)
    }
}
