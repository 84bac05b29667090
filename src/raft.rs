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
    /// The stream or request that carried the batch.
    pub via: Via,
    /// True if the batch holds only MsgProp. Proposals may have to wait for a leader, so they are passed separately
    /// from all other messages.
    pub proposals: bool,
}

/// The streams and requests that carry messages between members ("Overview" in [the protocol](crate::manual::protocol)).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Via {
    /// The `msgapp` stream.
    Msgapp,
    /// The `message` stream.
    Message,
    /// `POST /raft`.
    Pipeline,
    /// `POST /raft/snapshot`: a MsgSnap whose database has been persisted.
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
/// Methods are called on the transport's cores (its I/O threads): concurrently for different peers, and in
/// order for one peer and stream. They must not block, because that stalls every peer of the core; only
/// [`Raft::snapshot_sink`] may block. Any method may call `Transport::send`.
pub trait Raft: Send + Sync + 'static {
    /// Receives messages. Take them from the front of `messages`, in order, for example with `drain(..)`.
    ///
    /// # Backpressure
    ///
    /// A busy application leaves messages in the vector. The transport offers them again, ahead of new
    /// messages: after 1 ms, then at growing intervals of at most 100 ms.
    ///
    /// Meanwhile the transport does not read a `msgapp` stream, so the sender waits and nothing is lost.
    /// Reading resumes after at most 3 s, because the sender would close the stream. Beyond 4,096 waiting
    /// messages or 64 MiB, messages are then dropped, appends first, and reported as
    /// `RejectReason::HostFull`. The `message` stream is always read, because it carries heartbeats.
    /// [the limits](crate::manual::limits) has the details.
    ///
    /// If a message from `POST /raft` or a MsgSnap is left in the vector, the sender gets status 500.
    ///
    /// # Memory
    ///
    /// Entry data and contexts are slices of the receive buffers. A retained payload can pin up to eight
    /// times its size in memory, and a small payload up to 8 KiB. Copy payloads that you keep for long.
    fn process(&self, origin: Origin, messages: &mut Vec<Message>);

    /// Zero-copy receive: gets messages by reference, before [`Raft::process`]. Returns how many messages,
    /// from the front, it has handled; the rest is passed to `process`, in order. The default handles none.
    ///
    /// This is for applications that copy what they need into their own log or buffer: the transport decodes the next
    /// messages into the same memory, and allocates nothing. Entry data and contexts may be cloned, as in `process`.
    ///
    /// It is called only for messages from a stream, and only while no earlier messages wait. It is not
    /// called for messages that `process` left, for proposals and the messages that arrived with them, or
    /// while faults are injected.
    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        let _ = (origin, messages);
        0
    }

    /// Returns true if the member was permanently removed from the cluster. Its stream requests then get
    /// status 410, which makes an etcd member shut down, so return true only if the removal is certain. Its
    /// `POST` requests get status 500.
    ///
    /// Called on a core for each stream, post and snapshot: it must not block.
    fn is_id_removed(&self, id: MemberId) -> bool;

    /// Reports that messages to `id` were lost. Pass it to raft, which then probes the member before it continues
    /// to stream appends.
    fn report_unreachable(&self, id: MemberId);

    /// Reports that the connections to `id` have closed, and that all its addresses refuse new connections
    /// (`ECONNREFUSED`). Usually its process has exited, so its followers need not wait for the election
    /// timeout. This is only a hint: a firewall can refuse connections too.
    ///
    /// The first report comes within milliseconds, and each refused dial repeats it. Resets and timeouts are
    /// not reported, nor is a peer that was never active. This is called only on the transport's own `Raft`,
    /// not on the `Raft` of a group.
    fn report_refused(&self, id: MemberId) {
        let _ = id;
    }

    /// Reports the outcome of a snapshot sent to `id`, exactly once per MsgSnap. Pass it to raft.
    ///
    /// After the cores have stopped, this method is called from inside the call that sends the snapshot.
    /// During that call, do not hold a lock that this method takes.
    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus);

    /// Reports that a message arrived for a [group](GroupId) that is not open here. The message is dropped.
    /// The application may open the group, for example because `message` is for a new replica on this member.
    /// This is called only on the transport's own `Raft`.
    fn unknown_group(&self, group: GroupId, message: &Message) {
        let _ = (group, message);
    }

    /// Returns the sink for the database that follows `snapshot`, a received MsgSnap. Once the database is
    /// persisted, the message is passed to [`Raft::process`] with [`Via::Snapshot`].
    ///
    /// Unlike the other methods it is called on a helper thread and may block, as may the sink.
    ///
    /// # Errors
    /// If the database cannot be stored. The sender receives the reason. By default snapshots are refused.
    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        let _ = snapshot;
        Err(SinkError::Unsupported)
    }
}

/// Receives messages into a channel, for tests and prototypes. Messages that do not fit stay with the
/// transport. Reports are ignored, although raft needs them.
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
