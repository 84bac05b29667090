//! The four kinds of message that travel between two members. Queues, faults, statistics and delivery work on these types.
//!
//! A further kind is a variant of both enums. The compiler then names each place that must decide about it: its queue in
//! `data_path/send/admission.rs`, its bytes in `codec/link/encoder.rs`, and its destination in `data_path/receive/delivery.rs`.
//! These places must be found by hand:
//!
//! - its frame type and decoder in `codec/link/`, and `unwrap` in `codec/wrapped.rs`;
//! - a feature bit in the hello, because an older member closes a link at an unknown frame type. `peer/dial.rs` turns it into
//!   a level of `Carries` (`data_path/send/stream/mod.rs`);
//! - `Receiver::screen`, its cost on a link with credits, and its waiting list.

use bytes::Bytes;

use super::stream_kind::StreamKind;
use crate::id::GroupId;
use crate::raftpb::{ClassCounts, Message, MessageClass, Priority};

/// One message of any kind. Only a link carries the last three.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Frame {
    /// A message between the members' own Raft.
    Raft(Message),
    /// A message between two replicas of a Raft group.
    Group(GroupId, Message),
    /// An engine's own message, on the stream of its priority.
    Bytes(StreamKind, Bytes),
    Rpc(Rpc),
}

/// A borrowed [`Frame`]. Most messages are encoded from the caller's memory, and never become an owned one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameRef<'a> {
    Raft(&'a Message),
    Group(GroupId, &'a Message),
    Bytes(StreamKind, &'a Bytes),
    Rpc(&'a Rpc),
}

/// A request, or the answer to one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rpc {
    pub(crate) part: Part,
    /// An answer takes the same stream as its request.
    pub(crate) kind: StreamKind,
    /// The number that the requester has given the request.
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Part {
    /// The body needs a response.
    Request,
    Response,
    /// The request is refused: no response follows.
    Refusal,
}

impl Frame {
    #[inline]
    pub(crate) const fn view(&self) -> FrameRef<'_> {
        match self {
            Self::Raft(message) => FrameRef::Raft(message),
            Self::Group(group, message) => FrameRef::Group(*group, message),
            Self::Bytes(kind, bytes) => FrameRef::Bytes(*kind, bytes),
            Self::Rpc(rpc) => FrameRef::Rpc(rpc),
        }
    }

    pub(crate) fn class(&self) -> MessageClass {
        self.view().class()
    }

    /// `POST /raft` carries no other kind.
    pub(crate) fn into_raft(self) -> Option<Message> {
        match self {
            Self::Raft(message) => Some(message),
            _ => None,
        }
    }
}

impl<'a> FrameRef<'a> {
    #[inline]
    pub(crate) fn class(self) -> MessageClass {
        match self {
            Self::Raft(message) | Self::Group(_, message) => message.class(),
            Self::Bytes(kind, _) => Priority::from(kind).into(),
            Self::Rpc(_) => MessageClass::Other,
        }
    }

    #[inline]
    pub(crate) fn payload_bytes(self) -> usize {
        match self {
            Self::Raft(message) | Self::Group(_, message) => message.payload_bytes(),
            Self::Bytes(_, body) | Self::Rpc(Rpc { body, .. }) => body.len(),
        }
    }

    /// The parts of variable size.
    pub(crate) fn payloads(self) -> impl Iterator<Item = &'a Bytes> {
        let (message, body) = match self {
            Self::Raft(message) | Self::Group(_, message) => (Some(message), None),
            Self::Bytes(_, body) | Self::Rpc(Rpc { body, .. }) => (None, Some(body)),
        };
        message.into_iter().flat_map(Message::payloads).chain(body)
    }
}

impl From<Message> for Frame {
    fn from(message: Message) -> Self {
        Self::Raft(message)
    }
}

impl<'a> FromIterator<&'a Frame> for ClassCounts {
    fn from_iter<I: IntoIterator<Item = &'a Frame>>(frames: I) -> Self {
        let mut counts = Self::default();
        for frame in frames {
            counts.add(frame.class(), 1);
        }
        counts
    }
}
