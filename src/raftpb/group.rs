//! Messages of raft groups that share a transport.
//!
//! Queues, limits, statistics and injected faults work per member. So a message between two replicas of a
//! group is wrapped in a message between the members that host them.

use super::{Message, MessageClass};

/// A type that raft does not have. The index is the number of the group.
const IN_GROUP: i32 = 70;

impl Message {
    /// Wraps a message of a group, to be sent from member to member.
    pub(crate) fn in_group(self, group: u64, [from, to]: [u64; 2]) -> Self {
        Self {
            r#type: Some(IN_GROUP),
            from: Some(from),
            to: Some(to),
            index: Some(group),
            responses: vec![self],
            ..Self::default()
        }
    }

    /// The id of the group, and the replica's message; `None` if this is not a group's message.
    pub(crate) fn of_group(&self) -> Option<(u64, &Self)> {
        match &self.responses[..] {
            [message] if self.type_number() == IN_GROUP => Some((self.index(), message)),
            _ => None,
        }
    }

    /// Takes the replica's message out, as a vector of one message.
    #[cfg(feature = "io")]
    pub(crate) fn take_from_group(&mut self) -> Option<(u64, Vec<Self>)> {
        self.of_group()?;
        Some((self.index(), std::mem::take(&mut self.responses)))
    }

    /// [`Message::class`] for types that raft does not have.
    pub(super) fn class_in_group(&self) -> MessageClass {
        let kind = self.of_group().and_then(|(_, message)| message.kind());
        kind.map_or(MessageClass::Other, MessageClass::of)
    }
}
