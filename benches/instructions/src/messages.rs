//! What the client and the server send. With Raft's messages, the server is a follower and a leader by turns.

use bytes::Bytes;
use raftring::raftpb::{Entry, Message, MessageType};

pub(crate) const SERVER: u64 = 1;
pub(crate) const CLIENT: u64 = 2;

pub(crate) const PAYLOAD: Bytes = Bytes::from_static(&[7; 64]);

pub(crate) fn question(number: u64) -> Message {
    message(CLIENT, SERVER, number, number.is_multiple_of(2))
}

/// An append gets an ack, and an ack gets the next append.
pub(crate) fn answer(question: &Message) -> Message {
    message(SERVER, CLIENT, question.index(), question.entries.is_empty())
}

fn message(from: u64, to: u64, index: u64, is_append: bool) -> Message {
    let kind = if is_append { MessageType::MsgApp } else { MessageType::MsgAppResp };
    let mut message = Message {
        r#type: Some(kind as i32),
        from: Some(from),
        to: Some(to),
        term: Some(1),
        index: Some(index),
        ..Message::default()
    };
    if is_append {
        message.log_term = Some(1);
        message.commit = Some(index);
        message.entries =
            vec![Entry { r#type: Some(0), term: Some(1), index: Some(index + 1), data: Some(PAYLOAD) }];
    }
    message
}
