//! Message classes, used for queue limits, drop statistics and fault injection.

use std::ops::AddAssign;

use super::{Message, MessageType};

/// The class of a message; [`MessageClass::of`] lists the types.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MessageClass {
    /// Log entries; sent again until they are acknowledged.
    Append,
    /// A proposal forwarded to the leader; its client retries.
    Proposal,
    /// Responses to appends and heartbeats, and ReadIndex messages, which wait for such responses.
    Ack,
    /// A leader's heartbeat.
    Heartbeat,
    /// Messages of elections and leadership transfers.
    Vote,
    /// A snapshot, which has its own connection.
    Snapshot,
    /// Types that are never sent to another member, and unknown types.
    Other,
}

impl MessageClass {
    /// All classes.
    pub const ALL: [Self; 7] =
        [Self::Append, Self::Proposal, Self::Ack, Self::Heartbeat, Self::Vote, Self::Snapshot, Self::Other];

    /// Index in [`MessageClass::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }

    /// A lower-case word for labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Proposal => "proposal",
            Self::Ack => "ack",
            Self::Heartbeat => "heartbeat",
            Self::Vote => "vote",
            Self::Snapshot => "snapshot",
            Self::Other => "other",
        }
    }

    pub(crate) const IMPORTANCE_MAX: usize = 3;

    /// The drop order when a queue is full, starting with 0. Appends go first, because raft resends them;
    /// then proposals, because clients retry them; then acks, without which a leader stalls for a while.
    /// Votes and heartbeats are never dropped in favour of these classes. Messages that the receiver has no
    /// use for rank with appends.
    pub(crate) const fn importance(self) -> usize {
        match self {
            Self::Append | Self::Other => 0,
            // Snapshots are queued only for the pipeline.
            Self::Proposal | Self::Snapshot => 1,
            Self::Ack => 2,
            Self::Heartbeat | Self::Vote => 3,
        }
    }

    /// The class of a type.
    pub const fn of(kind: MessageType) -> Self {
        match kind {
            MessageType::MsgApp => Self::Append,
            MessageType::MsgProp => Self::Proposal,
            MessageType::MsgAppResp
            | MessageType::MsgHeartbeatResp
            | MessageType::MsgReadIndex
            | MessageType::MsgReadIndexResp => Self::Ack,
            MessageType::MsgHeartbeat => Self::Heartbeat,
            MessageType::MsgVote
            | MessageType::MsgVoteResp
            | MessageType::MsgPreVote
            | MessageType::MsgPreVoteResp
            | MessageType::MsgTimeoutNow
            | MessageType::MsgTransferLeader
            | MessageType::MsgForgetLeader => Self::Vote,
            MessageType::MsgSnap => Self::Snapshot,
            _ => Self::Other,
        }
    }
}

/// A number for each class.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClassCounts([usize; MessageClass::ALL.len()]);

impl ClassCounts {
    /// A count for a single class.
    pub fn of(class: MessageClass, count: usize) -> Self {
        let mut counts = Self::default();
        counts.add(class, count);
        counts
    }

    /// Adds to the count of a class.
    pub const fn add(&mut self, class: MessageClass, count: usize) {
        self.0[class.index()] += count;
    }

    /// The count of a class.
    pub const fn get(&self, class: MessageClass) -> usize {
        self.0[class.index()]
    }

    /// The sum of all counts.
    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }

    /// The counts that are not zero.
    pub fn iter(&self) -> impl Iterator<Item = (MessageClass, usize)> {
        MessageClass::ALL.into_iter().zip(self.0).filter(|&(_, count)| count > 0)
    }
}

impl AddAssign for ClassCounts {
    fn add_assign(&mut self, other: Self) {
        for (count, more) in self.0.iter_mut().zip(other.0) {
            *count += more;
        }
    }
}

impl<'a> FromIterator<&'a Message> for ClassCounts {
    fn from_iter<I: IntoIterator<Item = &'a Message>>(messages: I) -> Self {
        let mut counts = Self::default();
        for message in messages {
            counts.add(message.class(), 1);
        }
        counts
    }
}

impl Message {
    /// The class of the message; [`MessageClass::Other`] if its type is unknown.
    pub fn class(&self) -> MessageClass {
        self.kind().map_or(MessageClass::Other, MessageClass::of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_type(number: i32) -> Message {
        Message { r#type: Some(number), ..Message::default() }
    }

    #[test]
    fn unknown_and_unset_types_are_of_the_class_other() {
        for number in [-1, 100, i32::MAX] {
            assert_eq!(of_type(number).class(), MessageClass::Other, "{number}");
        }
        assert_eq!(Message::default().class(), MessageClass::Other, "an unset type is MsgHup");
    }

    #[test]
    fn counts_add_up() {
        let messages = [3, 3, 2, 5].map(of_type);
        let mut counts = ClassCounts::from_iter(&messages);
        assert_eq!((counts.total(), counts.get(MessageClass::Append)), (4, 2));
        counts += ClassCounts::of(MessageClass::Vote, 7);
        let all: Vec<_> = counts.iter().collect();
        assert_eq!(all, [(MessageClass::Append, 2), (MessageClass::Proposal, 1), (MessageClass::Vote, 8)]);
    }

    #[test]
    fn classes_have_an_index_and_a_name() {
        for (place, class) in MessageClass::ALL.into_iter().enumerate() {
            assert_eq!(class.index(), place);
            assert!(MessageClass::ALL[..place].iter().all(|other| other.name() != class.name()));
        }
    }
}
