//! Requests and responses on links: messages of types that raft does not have.

use bytes::Bytes;

use crate::proto::stream_kind::StreamKind;
use crate::raftpb::Message;

/// The first message type of requests. The `msgapp` link has the even numbers.
const FIRST_TYPE: i32 = 64;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Part {
    /// An opaque request body, which needs a response.
    Request,
    /// An opaque response body.
    Response,
    /// The request is refused: no response follows.
    Refusal,
}

impl Part {
    const ALL: [Self; 3] = [Self::Request, Self::Response, Self::Refusal];

    /// What a message is, and the link that carries it; `None` for raft's messages.
    pub fn of(message: &Message) -> Option<(Self, StreamKind)> {
        let number = usize::try_from(message.type_number().checked_sub(FIRST_TYPE)?).ok()?;
        Some((*Self::ALL.get(number / 2)?, StreamKind::ALL[number % 2]))
    }

    /// The message for the request with this number, between the members `from` and `to`.
    pub fn message(self, kind: StreamKind, [from, to]: [u64; 2], number: u64, body: Bytes) -> Message {
        Message {
            r#type: Some(FIRST_TYPE + 2 * self as i32 + i32::from(kind == StreamKind::Message)),
            from: Some(from),
            to: Some(to),
            index: Some(number),
            context: Some(body),
            ..Message::default()
        }
    }
}
