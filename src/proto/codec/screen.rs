//! Semantic checks of decoded messages.
//!
//! `data_path/send/admission.rs` uses these rules too, and `event/mod.rs` words each reason. Appends that a decoder counts as `screened`
//! skip them.

use crate::id::MemberId;
use crate::raftpb::{Message, MessageType};

/// Why a decoded message is not passed to raft. The message is dropped and counted. The connection stays
/// open, because closing it would only cause a loop of reconnects.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Implausible {
    /// `to` is another member: addresses were swapped, or a port was reused.
    #[error("the message is for another member")]
    To,
    /// `from` is not the member at the other end, and messages of this type are not forwarded.
    #[error("the message is from another member and cannot have been forwarded")]
    From,
    /// The indexes of a MsgApp's entries are not contiguous with its own index and with each other.
    #[error("the entries of the append are not contiguous")]
    Entries,
    /// A part that raft accesses without a check is missing, e.g. the entry of a MsgReadIndex ("Input that etcd does not
    /// survive" in [the protocol](crate::manual::protocol)).
    #[error("the message lacks a part that its type requires")]
    Lacking,
}

/// Checks a message from `peer` to `local`, received on any path. On a stream the decoder has already removed
/// link heartbeats; a posted link heartbeat is invalid.
///
/// # Errors
/// The reason for dropping the message.
pub fn screen(message: &Message, local: MemberId, peer: MemberId) -> Result<(), Implausible> {
    // Only a link or a snapshot may carry the message of a group, and both unwrap it before this check.
    if message.to() != local.0 || message.of_group().is_some() {
        return Err(Implausible::To);
    }
    if message.from() != peer.0 && !is_forwarded(message) {
        return Err(Implausible::From);
    }
    match message.kind() {
        Some(MessageType::MsgApp) if !message.has_contiguous_entries() => Err(Implausible::Entries),
        Some(MessageType::MsgReadIndex) if message.entries.is_empty() => Err(Implausible::Lacking),
        _ => Ok(()),
    }
}

/// A follower forwards these to its leader with their original `from` ("Which message goes where" in
/// [the protocol](crate::manual::protocol)).
pub(crate) fn is_forwarded(message: &Message) -> bool {
    use MessageType::{MsgProp, MsgReadIndex, MsgTransferLeader};
    matches!(message.kind(), Some(MsgProp | MsgReadIndex | MsgTransferLeader))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raftpb::Entry;

    const LOCAL: MemberId = MemberId(1);
    const PEER: MemberId = MemberId(2);

    fn message(kind: MessageType, from: u64, to: u64) -> Message {
        Message { r#type: Some(kind as i32), from: Some(from), to: Some(to), ..Message::default() }
    }

    #[test]
    fn only_messages_of_the_peer_and_forwarded_ones_pass() {
        use MessageType::*;
        assert_eq!(screen(&message(MsgVote, 2, 1), LOCAL, PEER), Ok(()));
        assert_eq!(screen(&message(MsgVote, 2, 3), LOCAL, PEER), Err(Implausible::To));
        assert_eq!(screen(&message(MsgVote, 3, 1), LOCAL, PEER), Err(Implausible::From));
        assert_eq!(screen(&message(MsgHeartbeat, 0, 1), LOCAL, PEER), Err(Implausible::From));
        for forwarded in [MsgProp, MsgReadIndex, MsgTransferLeader] {
            let whole = Message { entries: vec![Entry::default()], ..message(forwarded, 3, 1) };
            assert_eq!(screen(&whole, LOCAL, PEER), Ok(()));
            assert_eq!(screen(&message(forwarded, 3, 3), LOCAL, PEER), Err(Implausible::To));
        }
        assert_eq!(screen(&Message::link_heartbeat(), LOCAL, PEER), Err(Implausible::To));
    }

    #[test]
    fn required_parts_are_checked() {
        let read = message(MessageType::MsgReadIndex, 2, 1);
        assert_eq!(screen(&read, LOCAL, PEER), Err(Implausible::Lacking));
        assert_eq!(screen(&message(MessageType::MsgReadIndexResp, 2, 1), LOCAL, PEER), Ok(()));
    }

    #[test]
    fn entries_of_an_append_must_be_contiguous() {
        let entries = |indexes: &[u64]| -> Vec<Entry> {
            indexes.iter().map(|&index| Entry { index: Some(index), ..Entry::default() }).collect()
        };
        let mut append = message(MessageType::MsgApp, 2, 1);
        append.index = Some(10);
        for (indexes, expected) in [
            (&[][..], Ok(())),
            (&[11], Ok(())),
            (&[11, 12, 13], Ok(())),
            (&[10], Err(Implausible::Entries)),
            (&[11, 13], Err(Implausible::Entries)),
            (&[11, 11], Err(Implausible::Entries)),
        ] {
            append.entries = entries(indexes);
            assert_eq!(screen(&append, LOCAL, PEER), expected, "{indexes:?}");
        }
        // Proposals have no indexes yet.
        let proposal = Message { entries: entries(&[0, 0]), ..message(MessageType::MsgProp, 2, 1) };
        assert_eq!(screen(&proposal, LOCAL, PEER), Ok(()));
    }
}
