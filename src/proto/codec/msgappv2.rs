//! The `msgapp` stream ("`msgapp` stream" in [the protocol](crate::manual::protocol), etcd's `msgappv2_codec.go`): its encoder, and what the
//! decoder shares.
//!
//! ```text
//!   link heartbeat   | 00 |
//!   AppEntries       | 01 | count (8) | n (8) | Entry (n) | ... | commit (8) |
//!   MsgApp           | 02 | n (8) | Message (n) |
//! ```
//!
//! Both ends track a position (term, index), zero at the start of a connection. An append that continues at
//! that position is sent without its head, which the receiver reconstructs from its own position.

mod decoder;

pub use decoder::MsgAppV2Decoder;

use super::append::{AppendHead, is_plain_append};
use super::encode::{put_entry_frames, put_entry_front, put_message};
use super::size::{message_size, message_size_without_entries};
use super::varint::FieldWriter;
use super::{Dialect, Sink};
use crate::id::MemberId;
use crate::raftpb::{Entry, Message};

const LINK_HEARTBEAT: u8 = 0;
const APP_ENTRIES: u8 = 1;
const MSG_APP: u8 = 2;

#[derive(Clone, Copy, Debug)]
struct Track {
    /// The head of an append that continues at the position, apart from its commit index.
    next: AppendHead,
    /// The etcd release whose sizes are counted.
    dialect: Dialect,
}

impl Track {
    const fn new(from: MemberId, to: MemberId, dialect: Dialect) -> Self {
        let next = AppendHead { from, to, term: 0, log_term: 0, index: 0, commit: 0 };
        Self { next, dialect }
    }

    /// Whether the decoder would reconstruct the same message without its head.
    fn is_continued_by(&self, message: &Message) -> bool {
        let AppendHead { from, to, term, log_term, index, .. } = self.next;
        message.index() == index
            && message.log_term() == log_term
            && message.term() == term
            && is_plain_append(message, from, to)
    }

    /// A MsgApp frame has passed, whatever message it carried.
    fn follow_message(&mut self, message: &Message) {
        let index = message.entries.last().map_or_else(|| message.index(), |entry| entry.index());
        let term = message.term();
        self.next = AppendHead { term, log_term: term, index, ..self.next };
    }

    /// An AppEntries frame has passed. Returns the head that it omits.
    const fn follow_entries(&mut self, count: usize, commit: u64) -> AppendHead {
        let head = AppendHead { commit, ..self.next };
        // Wraps as in Go: an index near the maximum is invalid, but both ends must agree on it.
        self.next.index = head.index.wrapping_add(count as u64);
        head
    }
}

/// Encodes frames, as `msgAppV2Encoder.encode` does, but uses `01` only if omitting the head loses nothing ("Input that
/// etcd does not survive" in [the protocol](crate::manual::protocol)).
#[derive(Clone, Debug)]
pub struct MsgAppV2Encoder(Track);

impl MsgAppV2Encoder {
    /// An encoder for a new connection on which `local` sends to `remote`.
    pub const fn new(local: MemberId, remote: MemberId, dialect: Dialect) -> Self {
        Self(Track::new(local, remote, dialect))
    }

    /// Writes one frame. Returns the protobuf size of the message, whatever the type of its frame, because
    /// rafthttp's byte metrics count that.
    pub fn encode(&mut self, message: &Message, sink: &mut impl Sink) -> usize {
        let Self(track) = self;
        if message.is_link_heartbeat() {
            sink.put_slice(&[LINK_HEARTBEAT]);
            return message_size(message, track.dialect);
        }
        if track.is_continued_by(message) {
            track.follow_entries(message.entries.len(), message.commit());
            return encode_app_entries(&message.entries, message.commit(), track.dialect, sink)
                + message_size_without_entries(message, track.dialect);
        }
        track.follow_message(message);
        put_message(|size| frame_front(MSG_APP, size), message, track.dialect, sink)
    }
}

/// A type byte, and a count or length.
fn frame_front(kind: u8, number: usize) -> [u8; 9] {
    let mut front = [kind; 9];
    front[1..].copy_from_slice(&(number as u64).to_be_bytes());
    front
}

/// Writes an AppEntries frame. Returns the size of the entries within a message (each with key and length),
/// which differs from their size in the frame.
pub fn encode_app_entries(entries: &[Entry], commit: u64, dialect: Dialect, sink: &mut impl Sink) -> usize {
    let (front, mut size) = (frame_front(APP_ENTRIES, entries.len()), 0);
    let put_front =
        |writer: &mut FieldWriter<'_>, entry: &Entry| size += put_entry_front(writer, entry, dialect);
    put_entry_frames(front, entries, put_front, &commit.to_be_bytes(), sink);
    size
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raftpb::{MessageType, Snapshot};

    /// Tested without the codec, because both ends share this file and a round trip would not detect an
    /// error.
    #[test]
    fn positions_follow_etcds_rules() {
        let after = |message: &Message| {
            let mut track = Track::new(MemberId(1), MemberId(2), Dialect::Full);
            track.follow_message(message);
            track
        };
        let position = |track: Track| (track.next.term, track.next.log_term, track.next.index);
        let entry = |index| Entry { term: Some(4), index: Some(index), ..Entry::default() };
        let mut message = Message { term: Some(5), log_term: Some(4), index: Some(9), ..Message::default() };
        assert_eq!(position(after(&message)), (5, 5, 9));
        for count in [0, 1, 5, 300, 1 << 20] {
            let mut track = after(&message);
            assert_eq!(track.follow_entries(count, 7).index, 9);
            assert_eq!(position(track), (5, 5, 9 + count as u64));
        }
        message.entries = vec![entry(10), entry(70)];
        assert_eq!(position(after(&message)), (5, 5, 70));
        message.entries = vec![entry(u64::MAX)];
        let mut track = after(&message);
        track.follow_entries(2, 0);
        assert_eq!(track.next.index, 1);
        assert_eq!(position(after(&Message::default())), (0, 0, 0));
    }

    /// An append that fits the start of a connection.
    fn append() -> Message {
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(2),
            from: Some(1),
            entries: vec![Entry { index: Some(1), ..Entry::default() }],
            ..Message::default()
        }
    }

    #[test]
    fn the_head_is_omitted_only_if_nothing_is_lost() {
        let encoder = MsgAppV2Encoder::new(MemberId(1), MemberId(2), Dialect::Full);
        let continues = |change: &dyn Fn(&mut Message)| {
            let mut message = append();
            change(&mut message);
            encoder.0.is_continued_by(&message)
        };
        let empty = Some(bytes::Bytes::new());
        let implied: [&dyn Fn(&mut Message); 5] = [
            &|_| {},
            &|m| m.entries.clear(),
            &|m| m.commit = Some(7),
            &|m| m.context = empty.clone(),
            &|m| m.snapshot = Some(Box::default()),
        ];
        for change in implied {
            assert!(continues(change));
        }
        let said: [&dyn Fn(&mut Message); 14] = [
            &|m| m.r#type = Some(MessageType::MsgAppResp as i32),
            &|m| m.from = Some(3),
            &|m| m.to = None,
            &|m| m.term = Some(1),
            &|m| m.log_term = Some(1),
            &|m| m.index = Some(1),
            &|m| m.entries[0].index = Some(2),
            &|m| m.entries.push(Entry { index: Some(3), ..Entry::default() }),
            &|m| m.reject = Some(true),
            &|m| m.reject_hint = Some(1),
            &|m| m.context = Some(bytes::Bytes::from_static(b"x")),
            &|m| m.vote = Some(1),
            &|m| m.responses.push(Message::default()),
            &|m| m.snapshot = Some(Box::new(Snapshot { data: Some("x".into()), metadata: None })),
        ];
        for (n, change) in said.into_iter().enumerate() {
            assert!(!continues(change), "change {n}");
        }
    }
}
