//! Coalesces the acks of consecutive appends.

use std::mem::swap;

use ::raft::eraftpb::{Message, MessageType};

use super::codec::message_type;

/// Removes each successful MsgAppResp that the next message supersedes: another successful MsgAppResp to the
/// same leader, in the same term, with the same or a higher index. `send` and `Outbox::add` call this; it is
/// public for applications that convert messages themselves.
///
/// raft-rs and etcd leaders free all appends in flight up to the index of an ack. Rejections and all other
/// messages are kept in order, and so is the ack before each of them.
pub fn drop_superseded_acks(messages: &mut Vec<Message>) {
    messages.dedup_by(|later, earlier| {
        let is_superseded = is_ack(earlier)
            && is_ack(later)
            && (earlier.from, earlier.to, earlier.term) == (later.from, later.to, later.term)
            && earlier.index <= later.index;
        if is_superseded {
            // `dedup_by` keeps the earlier position.
            swap(earlier, later);
        }
        is_superseded
    });
}

/// raft-rs sets no context in an ack, so an ack with a context carries application data.
fn is_ack(message: &Message) -> bool {
    message_type(message) == MessageType::MsgAppendResponse as i32
        && !message.reject
        && message.context.is_empty()
}
