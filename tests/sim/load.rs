//! The messages that the applications send. Each one is a [`Message`] here, whatever kind carries it, and names its place in the
//! ledger in `commit`, because some frames have no other field.

use std::sync::LazyLock;

use bytes::Bytes;
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{MemberId, Priority, StreamKind};

use crate::chance::{chance, one_of, random};
use crate::node::IDS;

pub(crate) const GROUPS: [u64; 3] = [1, 2, 3];

pub(crate) const PRIORITIES: [Priority; 2] = [Priority::Urgent, Priority::Bulk];

/// The numbers of messages are multiplied by this prime, so that no flipped bit turns one into another.
const SPACING: u64 = 1_021;

/// A longer body consists of several payloads.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Data in which a shifted slice never matches by chance. The second half can be compressed.
static FILLER: LazyLock<Bytes> = LazyLock::new(|| {
    let noise = (0..1_u64 << 18).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    Vec::from_iter(noise.chain((0..1_u64 << 18).map(u64::to_le_bytes))).concat().into()
});

/// The messages that keep their order between two members.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Topic {
    Raft(MessageType),
    Group(u64, MessageType),
    Bytes(Priority),
    Request(StreamKind),
}

/// The end of the log that one sender has appended to one receiver.
#[derive(Clone, Copy, Default)]
pub(crate) struct Log {
    term: u64,
    last: u64,
}

/// The replica of each group at this member.
pub(crate) const fn replica(member: usize) -> MemberId {
    MemberId(IDS[member].0 + 0x100)
}

pub(crate) fn number_of(message: &Message) -> usize {
    (message.commit() / SPACING) as usize
}

/// An engine's message or a request, in the form that the ledger has.
pub(crate) fn of_body(body: &Bytes) -> Message {
    let commit = body.first_chunk().map(|front| u64::from_le_bytes(*front));
    Message { commit, context: Some(body.clone()), ..Message::default() }
}

/// Makes the message with this number, and with payloads of `bytes` each.
pub(crate) fn make(
    number: usize,
    members: [usize; 2],
    topic: Topic,
    bytes: usize,
    log: &mut Log,
    irregular: f64,
) -> Message {
    let commit = number as u64 * SPACING;
    let half = if number % 64 < 16 { 0 } else { FILLER.len() / 2 };
    let payload = |part: u64| {
        FILLER
            .slice(half + (number * 8_191 + part as usize * 131) % (1 << 19)..)
            .slice(..bytes.min(PAYLOAD_BYTES_MAX))
    };
    let (kind, [from, to]) = match topic {
        Topic::Raft(kind) => (kind, members.map(|member| IDS[member].0)),
        Topic::Group(_, kind) => (kind, members.map(|member| replica(member).0)),
        Topic::Bytes(_) | Topic::Request(_) => {
            let mut body = commit.to_le_bytes().to_vec();
            for part in 0..bytes.div_ceil(PAYLOAD_BYTES_MAX) {
                body.extend_from_slice(&payload(part as u64));
            }
            body.truncate(size_of_val(&commit) + bytes);
            return of_body(&body.into());
        }
    };
    let mut message = Message {
        r#type: Some(kind as i32),
        from: Some(from),
        to: Some(to),
        commit: Some(commit),
        ..Message::default()
    };
    match kind {
        MessageType::MsgApp => {
            message.log_term = Some(log.term + 1);
            let count = if chance(irregular) { log.change() } else { 1 };
            let entry = |index| Entry {
                r#type: Some(0),
                term: Some(log.term + 1),
                index: Some(index),
                data: Some(payload(index)),
            };
            message.index = Some(log.last);
            message.entries = (log.last + 1..=log.last + count).map(entry).collect();
            log.last += count;
            // raft-rs's appends carry the contexts of their entries, and so are encoded as protobuf.
            message.context = chance(irregular / 4.0).then(|| FILLER.slice(..number % 40 + 1));
        }
        MessageType::MsgProp => message.entries = vec![Entry { data: Some(payload(0)), ..Entry::default() }],
        // Heartbeats without a context can be merged.
        MessageType::MsgHeartbeat if bytes == 0 => {}
        _ => {
            message.reject = Some(number.is_multiple_of(2));
            message.context = Some(payload(0));
        }
    }
    message.term = Some(log.term + 1);
    message
}

impl Log {
    /// Sometimes begins a term or repeats entries. Returns the number of entries in the next append.
    fn change(&mut self) -> u64 {
        match random(0..8) {
            0 => self.term += 1,
            1 => self.last = self.last.saturating_sub(random(1..10)),
            _ => {}
        }
        one_of(&[0, 1, 2, 3, 8])
    }
}

/// The codecs omit unset fields and add implied ones, so this compares values and not their presence.
pub(crate) fn is_same(sent: &Message, got: &Message) -> bool {
    let scalars = |it: &Message| {
        let head = (it.type_number(), it.from(), it.to(), it.term(), it.log_term(), it.index());
        (head, it.commit(), it.reject(), it.reject_hint(), it.vote(), it.responses.len(), it.entries.len())
    };
    let is_same_entry = |(sent, got): (&Entry, &Entry)| {
        (sent.r#type(), sent.term(), sent.index(), sent.data())
            == (got.r#type(), got.term(), got.index(), got.data())
    };
    scalars(sent) == scalars(got)
        && sent.context() == got.context()
        && sent.entries.iter().zip(&got.entries).all(is_same_entry)
}
