//! The messages of an [`Engine`](crate::Engine), which are only bytes.
//!
//! Queues, limits, statistics and injected faults work on [`Message`]. So within a process the bytes are the context of a message.

use bytes::Bytes;

use super::{Message, MessageClass};

/// These types never appear on the wire. They are far from the numbers that programs have made up for `Transport::send`.
const URGENT: i32 = i32::MIN;
const BULK: i32 = i32::MIN + 1;

/// Which of the two connections to a peer carries a message of an [`Engine`](crate::Engine). Each has its own queue, so an urgent
/// message never waits behind bulk data.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Priority {
    /// Small messages, such as votes, heartbeats and acks. Statistics and faults count them as [`MessageClass::Other`].
    Urgent,
    /// Log entries, snapshots and other large messages. Statistics and faults count them as [`MessageClass::Append`].
    Bulk,
}

impl Priority {
    /// The priority of an engine's message; `None` for all other messages.
    #[doc(hidden)]
    pub const fn of(message: &Message) -> Option<Self> {
        match message.type_number() {
            URGENT => Some(Self::Urgent),
            BULK => Some(Self::Bulk),
            _ => None,
        }
    }

    /// Wraps the bytes of an engine, to be sent from member to member.
    #[doc(hidden)]
    pub fn message(self, [from, to]: [u64; 2], bytes: Bytes) -> Message {
        let number = match self {
            Self::Urgent => URGENT,
            Self::Bulk => BULK,
        };
        Message {
            r#type: Some(number),
            from: Some(from),
            to: Some(to),
            context: Some(bytes),
            ..Message::default()
        }
    }
}

impl From<Priority> for MessageClass {
    fn from(priority: Priority) -> Self {
        match priority {
            Priority::Urgent => Self::Other,
            Priority::Bulk => Self::Append,
        }
    }
}
