//! Notes: the quiescence messages between the [`Members`](super::Members) of two processes.
//!
//! A note is the context of a heartbeat, or of its response. A receiver that does not support notes sees an
//! ordinary heartbeat or response.
//!
//! The context is `raftring`, a kind byte, and little-endian 64-bit numbers. The first number is random, and identifies
//! one run of the sender.
//!
//! | kind | meaning | further numbers |
//! |---|---|---|
//! | 4, 5, 6 | idle query, idle response, leader has quiesced | last log index |
//! | 7 | process heartbeat, carried by any group | a count, that many woken groups, then confirmed groups; at most 4,096 each |

use ::raft::eraftpb::{self, MessageType};
use ::raft::{RawNode, Storage};

use super::codec::copied;
use crate::id::GroupId;
use crate::raftpb::Message;

/// The prefix of the context. The kinds 0 to 3 after it belong to release 0.2.0, and are ignored.
const PREFIX: &[u8] = b"raftring";

/// Limit on the groups in each list of a [`Content::Heartbeat`].
pub(super) const GROUPS_MAX: usize = 4_096;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Note {
    /// The sender's process id, which changes with each start.
    pub(super) process: u64,
    pub(super) content: Content,
}

/// Each index is the last index of the sender's log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Content {
    /// A leader asks whether a member is idle.
    Ask(u64),
    /// The member is idle, and hears no heartbeats or was asked.
    Idle(u64),
    /// The leader has quiesced, and will report when it wakes.
    Quiesce(u64),
    /// The heartbeat of a process. It belongs to no group, whichever group carries it.
    Heartbeat {
        /// Groups that must not rely on the sender any more.
        woken: Vec<GroupId>,
        /// The groups that the receiver has reported as woken.
        confirmed: Vec<GroupId>,
    },
}

impl Note {
    /// The message that carries this note from `node` to another member of its group.
    pub(super) fn message<T: Storage>(&self, node: &RawNode<T>, to: u64) -> eraftpb::Message {
        let raft = &node.raft;
        let mut message = eraftpb::Message::default();
        message.set_from(raft.id);
        message.set_to(to);
        message.set_term(raft.term);
        if matches!(self.content, Content::Ask(_) | Content::Quiesce(_)) {
            message.set_msg_type(MessageType::MsgHeartbeat);
            message.commit = raft.prs().get(to).map_or(0, |known| known.matched.min(raft.raft_log.committed));
        } else {
            message.set_msg_type(MessageType::MsgHeartbeatResponse);
        }
        message.set_context(copied(&self.encode()));
        message
    }

    fn encode(&self) -> Vec<u8> {
        let (kind, number, lists): (u8, u64, [&[GroupId]; 2]) = match &self.content {
            Content::Ask(index) => (4, *index, [&[], &[]]),
            Content::Idle(index) => (5, *index, [&[], &[]]),
            Content::Quiesce(index) => (6, *index, [&[], &[]]),
            Content::Heartbeat { woken, confirmed } => (7, woken.len() as u64, [woken, confirmed]),
        };
        let numbers =
            [self.process, number].into_iter().chain(lists.into_iter().flatten().map(|group| group.0));
        PREFIX.iter().copied().chain([kind]).chain(numbers.flat_map(u64::to_le_bytes)).collect()
    }

    /// The note in a heartbeat or its response.
    pub(super) fn of(message: &Message) -> Option<Self> {
        let (kind, numbers) = message.context.as_ref()?.strip_prefix(PREFIX)?.split_first()?;
        let mut numbers = numbers.as_chunks().0.iter().map(|number| u64::from_le_bytes(*number));
        let (process, number) = (numbers.next()?, numbers.next()?);
        let content = match kind {
            4 => Content::Ask(number),
            5 => Content::Idle(number),
            6 => Content::Quiesce(number),
            7 if number <= GROUPS_MAX as u64 => {
                let woken = numbers.by_ref().take(number as usize).map(GroupId).collect();
                Content::Heartbeat { woken, confirmed: numbers.take(GROUPS_MAX).map(GroupId).collect() }
            }
            _ => return None,
        };
        Some(Self { process, content })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(context: Vec<u8>) -> Option<Note> {
        Note::of(&Message { context: Some(context.into()), ..Message::default() })
    }

    #[test]
    fn notes_are_read_back_and_no_part_of_one_panics() {
        let beat = Content::Heartbeat { woken: vec![GroupId(3), GroupId(4)], confirmed: vec![GroupId(9)] };
        for content in [Content::Ask(1), Content::Idle(2), Content::Quiesce(u64::MAX), beat] {
            let note = Note { process: 77, content };
            let bytes = note.encode();
            assert_eq!(read(bytes.clone()).as_ref(), Some(&note));
            assert!((0..bytes.len()).all(|length| read(bytes[..length].to_vec()).as_ref() != Some(&note)));
        }
    }

    #[test]
    fn notes_of_the_last_release_are_plain_heartbeats() {
        assert!((0..4).all(|kind| read([PREFIX, &[kind], &[1; 16]].concat()).is_none()));
    }
}
