//! The interface that a raft server implements to receive messages and reports.

use std::sync::mpsc::{SyncSender, TrySendError};

use crate::id::{GroupId, MemberId};
use crate::raftpb::Message;
use crate::snapshot::{SinkError, SnapshotSink};

/// The origin of a batch of messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Origin {
    /// The member that sent the batch. Forwarded messages (MsgProp, MsgReadIndex, MsgTransferLeader) may have
    /// another `from`.
    pub peer: MemberId,
    /// The stream or request that carried it.
    pub via: Via,
    /// True if the batch holds only MsgProp. Proposals may have to wait for a leader, so they are passed separately
    /// from all other messages.
    pub proposals: bool,
}

/// The streams and requests that carry messages between members ("Overview" in `docs/protocol.md`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Via {
    /// The `msgapp` stream.
    Msgapp,
    /// The `message` stream.
    Message,
    /// `POST /raft`.
    Pipeline,
    /// `POST /raft/snapshot`: a MsgSnap whose database has been saved.
    Snapshot,
}

/// The outcome of sending a snapshot, as etcd's `raft.SnapshotStatus`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnapshotStatus {
    /// The receiver has the snapshot (1 in etcd).
    Finish,
    /// The snapshot did not arrive (2 in etcd).
    Failure,
}

/// What an application implements to receive messages and reports; etcd's `rafthttp.Raft`.
///
/// Methods are called on the transport's cores: concurrently for different peers, and in order for one peer and
/// stream. They must not block, because that stops every peer of the core; only [`Raft::snapshot_sink`] may.
/// `Transport::send` may be called from inside any of them.
pub trait Raft: Send + Sync + 'static {
    /// Receives messages. Take them from the front of `messages`, in order, for example with `drain(..)`.
    ///
    /// # Backpressure
    ///
    /// An application that is busy leaves messages in the vector. They are offered again, in front of new ones:
    /// after 1 ms, then at growing intervals of at most 100 ms. Meanwhile a `msgapp` stream is not read, so that its
    /// sender waits and nothing is lost. After 3 s at most it is read again, because the sender would close it. What then
    /// exceeds 4,096 waiting messages or 64 MiB is dropped and reported as `RejectReason::HostFull`, appends first. The
    /// `message` stream is always read, because it carries heartbeats. `docs/limits.md` has the details.
    ///
    /// A message from `POST /raft` or of a snapshot that is not taken is answered with status 500.
    ///
    /// # Memory
    ///
    /// Entry data and contexts are slices of the receive buffers. A payload that is kept can hold up to eight times
    /// its size in memory, and up to 8 KiB if it is small. Copy payloads that are kept for long.
    fn process(&self, origin: Origin, messages: &mut Vec<Message>);

    /// Receives messages by reference, before [`Raft::process`]. Returns how many, from the front, are handled; the
    /// rest is passed to `process`, in order. By default it handles none.
    ///
    /// This is for applications that copy what they need into their own log or buffer: the transport decodes the next
    /// messages into the same memory, and allocates nothing. Entry data and contexts may be cloned, as in `process`.
    ///
    /// It is called for messages from a stream while no others wait: not for messages that `process` left, not for
    /// proposals and messages that arrived with them, and not while faults are injected.
    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        let _ = (origin, messages);
        0
    }

    /// Returns true if the member was permanently removed from the cluster. Its requests for streams are answered
    /// with status 410, which makes an etcd member shut down, so return true only if it is certain. What it posts is
    /// refused with status 500.
    ///
    /// Called on a core for each stream, post and snapshot: it must not block.
    fn is_id_removed(&self, id: MemberId) -> bool;

    /// Reports that messages to `id` were lost. Pass it to raft, which then probes the member before it continues
    /// to stream appends.
    fn report_unreachable(&self, id: MemberId);

    /// Reports that the connections to `id` have closed, and that all its addresses refuse new ones (`ECONNREFUSED`). Usually
    /// its process has exited, so its followers need not wait for the election timeout. It is a hint: a firewall can refuse
    /// connections, too.
    ///
    /// The first report comes within milliseconds, and each refused dial repeats it. Resets and timeouts are not reported,
    /// nor is a peer that was never active. Only the `Raft` of the transport itself is called, not those of groups.
    fn report_refused(&self, id: MemberId) {
        let _ = id;
    }

    /// Reports the outcome of a snapshot sent to `id`, exactly once per MsgSnap. Pass it to raft.
    ///
    /// After the cores have stopped, it is called from inside the call that sends the snapshot. Hold no lock during
    /// that call which this method takes.
    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus);

    /// A message for a [group](GroupId) has arrived that is not open here, and is dropped. The application may open the group,
    /// for example because `message` is for a new replica on this member. Only the `Raft` of the transport itself is asked.
    fn unknown_group(&self, group: GroupId, message: &Message) {
        let _ = (group, message);
    }

    /// Returns where to save the database that follows `snapshot`, a received MsgSnap. Once the database is saved,
    /// the message is passed to [`Raft::process`] with [`Via::Snapshot`].
    ///
    /// Unlike the other methods it is called on a helper thread and may block, as may the sink.
    ///
    /// # Errors
    /// The database cannot be saved. The sender receives the reason. By default snapshots are refused.
    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        let _ = snapshot;
        Err(SinkError::Unsupported)
    }
}

/// Receives messages in a channel, for tests and first steps. What it has no room for stays with the transport. Reports are
/// ignored, but raft needs them.
impl Raft for SyncSender<Message> {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        let mut received = std::mem::take(messages).into_iter();
        while let Some(message) = received.next() {
            if let Err(TrySendError::Full(message)) = self.try_send(message) {
                messages.push(message);
                return messages.extend(received);
            }
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn a_channel_takes_the_messages_that_it_has_room_for() {
        let (sender, received) = sync_channel(2);
        let numbered = |index| Message { index: Some(index), ..Message::default() };
        let mut messages: Vec<_> = (0..5).map(numbered).collect();
        let origin = Origin { peer: MemberId(2), via: Via::Message, proposals: false };
        sender.process(origin, &mut messages);
        assert_eq!(messages, [numbered(2), numbered(3), numbered(4)]);
        assert_eq!(received.try_iter().collect::<Vec<_>>(), [numbered(0), numbered(1)]);
        drop(received);
        sender.process(origin, &mut messages);
        assert!(messages.is_empty(), "without a receiver they are dropped");
    }
}
