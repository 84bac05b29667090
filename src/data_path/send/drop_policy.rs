//! The drop policy: which messages a full queue drops first, and which it merges. See [the limits](crate::manual::limits).
//!
//! `raftpb/class.rs` orders the classes, and `sync/rank.rs` has their shares. In `sync/send_queue.rs`, `for_bulk` inverts the share of
//! appends, and the queue keeps one candidate for a merge. `event/mod.rs` declares and words each reason for a drop.

use std::collections::VecDeque;

use crate::buf::drop_catching_panics;
use crate::proto::codec::StreamKind;
use crate::proto::frame::Frame;
use crate::raftpb::{ClassCounts, Message, MessageClass, MessageType};
use crate::sync::{Rank, SendQueue, Weighed};

const fn rank(class: MessageClass) -> Rank {
    Rank::ALL[class.importance()]
}

impl Weighed for Message {
    fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        Self::payloads(self).map(|payload| &payload[..])
    }

    fn rank(&self) -> Rank {
        rank(self.class())
    }

    fn may_absorb(&self) -> bool {
        self.is(MessageType::MsgHeartbeat)
    }

    /// A queued heartbeat takes the commit index of a later heartbeat that is otherwise equal: same leader,
    /// same term, same context (which identifies a ReadIndex request). The newer commit index then overtakes
    /// the messages between the two, which is safe because it never exceeds what the follower has
    /// acknowledged.
    fn absorb(&mut self, later: &Self) -> bool {
        let is_bare = self.entries.is_empty() && self.snapshot.is_none() && self.responses.is_empty();
        let commit = self.commit;
        self.commit = later.commit;
        let absorbed = is_bare && self.is(MessageType::MsgHeartbeat) && self == later;
        if !absorbed {
            self.commit = commit;
        }
        absorbed
    }
}

impl Weighed for Frame {
    fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        self.view().payloads().map(|payload| &payload[..])
    }

    fn rank(&self) -> Rank {
        match self {
            Self::Bytes(StreamKind::Message, _) => Rank::Vital,
            _ => rank(self.class()),
        }
    }

    fn user(&self) -> u64 {
        match self {
            Self::Group(group, _) => group.0,
            _ => 0,
        }
    }

    fn may_absorb(&self) -> bool {
        matches!(self, Self::Raft(message) if message.may_absorb())
    }

    fn absorb(&mut self, later: &Self) -> bool {
        match (self, later) {
            (Self::Raft(message), Self::Raft(later)) => message.absorb(later),
            _ => false,
        }
    }
}

/// Empties a queue and `lost`, which was taken from it, and returns the number of messages by class.
pub(crate) fn drain<T: Weighed>(queue: &SendQueue<T>, mut lost: VecDeque<T>) -> ClassCounts
where
    for<'a> ClassCounts: FromIterator<&'a T>,
{
    queue.take(&mut lost);
    let counts = lost.iter().collect();
    let mut release = queue.release();
    for message in lost {
        release.add(&message);
        drop_catching_panics(message);
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raftpb::Entry;

    fn heartbeat(commit: u64) -> Message {
        let kind = Some(MessageType::MsgHeartbeat as i32);
        Message {
            r#type: kind,
            from: Some(1),
            to: Some(2),
            term: Some(7),
            commit: Some(commit),
            ..Message::default()
        }
    }

    #[test]
    fn a_heartbeat_takes_over_the_commit_of_a_later_one_that_is_otherwise_equal() {
        let mut queued = heartbeat(3);
        assert!(queued.absorb(&heartbeat(5)));
        assert_eq!(queued, heartbeat(5));
        let changes: [fn(&mut Message); 7] = [
            |other| other.from = Some(3),
            |other| other.term = Some(8),
            |other| other.context = Some("read".into()),
            |other| other.index = Some(1),
            |other| other.r#type = Some(MessageType::MsgHeartbeatResp as i32),
            |other| other.entries.push(Entry::default()),
            |other| other.to = Some(3),
        ];
        for change in changes {
            let mut other = heartbeat(6);
            change(&mut other);
            assert!(!queued.absorb(&other), "{other:?}");
            assert_eq!(queued, heartbeat(5), "it is unchanged");
        }
        let mut with_entries = Message { entries: vec![Entry::default()], ..heartbeat(1) };
        let same = with_entries.clone();
        assert!(!with_entries.absorb(&same), "a heartbeat with entries is not one of raft");
    }
}
