//! The made-up message types with which a [`Frame`] passes for a Raft message.
//!
//! The wire needs some of them: a request or its answer is such a message, and so is the head of a group's snapshot or of an
//! engine's file. The public encoders and decoders take and return only messages, so they use all. No other code knows these numbers.

use bytes::Bytes;

use super::encode::key;
use super::varint::FieldWriter;
use super::{SPARE_MAX, Sink};
use crate::id::GroupId;
use crate::proto::frame::{Frame, Part, Rpc};
use crate::proto::stream_kind::StreamKind;
use crate::raftpb::{Message, Priority};

/// The first type of requests and their answers. The `msgapp` stream has the even numbers.
const FIRST_RPC: i32 = 64;

/// The index of such a message is the number of the group, and its one response is the replica's message.
const IN_GROUP: i32 = 70;

/// The head of an engine's file. Its context is the engine's message, and its index the size of the file, or 0 if that is unknown.
const FILE: i32 = 71;

/// An engine's bytes. These never appear on the wire, and are far from the numbers that programs have made up.
const URGENT: i32 = i32::MIN;
const BULK: i32 = i32::MIN + 1;

fn head(number: i32, [from, to]: [u64; 2]) -> Message {
    Message { r#type: Some(number), from: Some(from), to: Some(to), ..Message::default() }
}

/// Writes the `front` for the message's size and then the message that wraps `rpc`, without making it. Returns that size.
pub(super) fn put_rpc<const N: usize>(
    front: impl Fn(usize) -> [u8; N],
    rpc: &Rpc,
    [from, to]: [u64; 2],
    sink: &mut impl Sink,
) -> usize {
    let mut writer = FieldWriter::new(sink.spare(SPARE_MAX));
    writer.slice(&[0; N]);
    writer.scalar(key::TYPE, rpc.part.type_number(rpc.kind) as u64);
    writer.scalar(key::TO, to);
    writer.scalar(key::FROM, from);
    writer.scalar(key::INDEX, rpc.number);
    writer.scalar(key::CONTEXT, rpc.body.len() as u64);
    let written = writer.written;
    let size = written - N + rpc.body.len();
    writer.spare[..N].copy_from_slice(&front(size));
    sink.commit(written);
    sink.put_bytes(&rpc.body);
    size
}

impl Frame {
    /// True if a receiver would take this message for another kind of frame.
    #[inline]
    pub(crate) fn is_wrapped(message: &Message) -> bool {
        message.kind().is_none()
            && (Part::of(message).is_some()
                || Priority::of(message).is_some()
                || message.of_group().is_some())
    }

    pub(crate) fn unwrap(mut message: Message) -> Self {
        if let Some((part, kind)) = Part::of(&message) {
            Self::Rpc(Rpc { part, kind, number: message.index(), body: message.context.unwrap_or_default() })
        } else if let Some(priority) = Priority::of(&message) {
            Self::Bytes(priority.into(), message.context.unwrap_or_default())
        } else if let Some((group, of_replica)) = message.take_from_group() {
            Self::Group(group, of_replica)
        } else {
            Self::Raft(message)
        }
    }

    /// `members` are the sender and the receiver.
    pub(crate) fn wrap(self, members: [u64; 2]) -> Message {
        match self {
            Self::Raft(message) => message,
            Self::Group(group, message) => {
                Message { index: Some(group.0), responses: vec![message], ..head(IN_GROUP, members) }
            }
            Self::Bytes(kind, bytes) => Priority::from(kind).message(members, bytes),
            Self::Rpc(Rpc { part, kind, number, body }) => part.message(kind, members, number, body),
        }
    }
}

impl Message {
    /// `members` are the sender and the receiver.
    pub(crate) fn head_of_file(members: [u64; 2], size: u64, of_engine: Bytes) -> Self {
        Self { index: Some(size), context: Some(of_engine), ..head(FILE, members) }
    }

    pub(crate) fn is_head_of_file(&self) -> bool {
        self.type_number() == FILE
    }

    /// The group and the replica's message, if this message wraps those.
    pub(crate) fn of_group(&self) -> Option<(GroupId, &Self)> {
        match &self.responses[..] {
            [message] if self.type_number() == IN_GROUP => Some((GroupId(self.index()), message)),
            _ => None,
        }
    }

    pub(crate) fn take_from_group(&mut self) -> Option<(GroupId, Self)> {
        let (group, _) = self.of_group()?;
        Some((group, self.responses.pop()?))
    }
}

impl Part {
    const ALL: [Self; 3] = [Self::Request, Self::Response, Self::Refusal];

    fn type_number(self, kind: StreamKind) -> i32 {
        FIRST_RPC + 2 * self as i32 + i32::from(kind == StreamKind::Message)
    }

    /// What a message wraps, and the stream that carries it; `None` for all other messages.
    pub(crate) fn of(message: &Message) -> Option<(Self, StreamKind)> {
        let number = usize::try_from(message.type_number().checked_sub(FIRST_RPC)?).ok()?;
        Some((*Self::ALL.get(number / 2)?, StreamKind::ALL[number % 2]))
    }

    /// Wraps a part of the request with this number, between these two members.
    pub(crate) fn message(self, kind: StreamKind, members: [u64; 2], number: u64, body: Bytes) -> Message {
        Message { index: Some(number), context: Some(body), ..head(self.type_number(kind), members) }
    }
}

impl Priority {
    /// The priority of an engine's wrapped message; `None` for all other messages.
    pub(crate) const fn of(message: &Message) -> Option<Self> {
        match message.type_number() {
            URGENT => Some(Self::Urgent),
            BULK => Some(Self::Bulk),
            _ => None,
        }
    }

    /// Wraps the bytes of an engine, between these two members.
    pub(crate) fn message(self, members: [u64; 2], bytes: Bytes) -> Message {
        let number = match self {
            Self::Urgent => URGENT,
            Self::Bulk => BULK,
        };
        Message { context: Some(bytes), ..head(number, members) }
    }
}
