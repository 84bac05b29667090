//! What a follower answers: one ack for each packet with appends. Its port selects its protocol and its id.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use raftring::raftpb::{Entry, Message, MessageType};

use crate::meter::LEADER;

/// Each protocol has so many ports.
const PORTS: u16 = 1_000;

const TERM: u64 = 7;

/// The frames of `docs/transport/link.md`. The plain leaders have the same heads, and no handshake.
pub(crate) const HEAD_BYTES: usize = 8;
const HELLO: u8 = 0;
const RUN: u8 = 2;
pub(crate) const MESSAGE: u8 = 3;
const HEARTBEAT: u8 = 4;
const ECHO: u8 = 5;
pub(crate) const OPAQUE: u8 = 7;

const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.6.0\r\nX-Etcd-Cluster-ID: 1000\r\nConnection: raftring-link\r\n\r\n";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    Raft = 7,
    Engine,
    Plain,
}

pub(crate) fn address(protocol: Protocol, id: u64) -> SocketAddr {
    ([10, 77, 0, 2], protocol as u16 * PORTS + id as u16).into()
}

/// Makes `message` the append of the entry at `index`, without an allocation if it was one before.
pub(crate) fn set_append(message: &mut Message, to: u64, index: u64) {
    if message.entries.is_empty() {
        let data = Some(Bytes::from_static(&[7; 64]));
        message.entries.push(Entry { r#type: Some(0), term: Some(TERM), index: None, data });
        message.r#type = Some(MessageType::MsgApp as i32);
        message.from = Some(LEADER);
        message.term = Some(TERM);
        message.log_term = Some(TERM);
    }
    message.to = Some(to);
    message.index = Some(index - 1);
    message.commit = Some(index - 1);
    message.entries[0].index = Some(index);
}

/// An engine's append has the size of Raft's. Its ack has only the index.
pub(crate) fn append_of_engine(index: u64) -> Bytes {
    [&index.to_le_bytes()[..], &[7; 88]].concat().into()
}

pub(crate) fn put_head(to: &mut Vec<u8>, kind: u8, flags: u8, size: usize) {
    to.put_u32_le(size as u32);
    to.extend([kind, flags, 0, 0]);
}

pub(crate) fn put_message(to: &mut Vec<u8>, message: &Message) {
    put_head(to, MESSAGE, 0, 8 + message.encoded_len());
    to.put_u64_le(0);
    message.encode_raw(to);
}

pub(crate) fn decode_message(body: &[u8]) -> Result<Message> {
    Ok(Message::decode(&body[8..])?)
}

/// Takes the type and the body of the first frame, if that is complete.
pub(crate) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([size @ .., kind, _, _, _], rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*size) as usize)?;
    *bytes = rest;
    Some((*kind, body))
}

pub(crate) struct Follower {
    id: u64,
    protocol: Protocol,
    awaits_request: bool,
    heartbeats: u8,
    unread: Vec<u8>,
}

impl Follower {
    pub(crate) fn at(port: u16) -> Result<Self> {
        let protocols = [Protocol::Raft, Protocol::Engine, Protocol::Plain];
        let protocol =
            protocols.into_iter().find(|it| *it as u16 == port / PORTS).context("an unknown port")?;
        let awaits_request = protocol != Protocol::Plain;
        Ok(Self { id: (port % PORTS).into(), protocol, awaits_request, heartbeats: 0, unread: Vec::new() })
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], answer: &mut Vec<u8>) -> Result<()> {
        self.unread.extend_from_slice(bytes);
        let mut rest = &self.unread[..];
        if self.awaits_request {
            let Some(end) = rest.windows(4).position(|it| it == b"\r\n\r\n") else { return Ok(()) };
            rest.advance(end + 4);
            answer.extend(RESPONSE);
            self.awaits_request = false;
        }
        let mut last_append = None;
        while let Some((kind, body)) = take_frame(&mut rest) {
            match kind {
                HELLO => {
                    let features = if self.protocol == Protocol::Engine { 3 } else { 1 };
                    put_head(answer, HELLO, 0, 24);
                    answer.extend([self.id, 1, features].map(u64::to_le_bytes).as_flattened());
                }
                HEARTBEAT => {
                    self.heartbeats += 1;
                    put_head(answer, HEARTBEAT, 0, 0);
                    put_head(answer, ECHO, self.heartbeats, 0);
                }
                RUN | MESSAGE | OPAQUE => last_append = Some((kind, body)),
                _ => {}
            }
        }
        match last_append {
            Some((OPAQUE, body)) => {
                put_head(answer, OPAQUE, 1, 8);
                answer.extend(&body[..8]);
            }
            Some((RUN, body)) => self.put_ack(last_index_of_run(body), answer),
            Some((_, body)) => self.put_ack(decode_message(body)?.index() + 1, answer),
            None => {}
        }
        self.unread.drain(..self.unread.len() - rest.len());
        Ok(())
    }

    fn put_ack(&self, index: u64, answer: &mut Vec<u8>) {
        let ack = Message {
            r#type: Some(MessageType::MsgAppResp as i32),
            from: Some(self.id),
            to: Some(LEADER),
            term: Some(TERM),
            index: Some(index),
            ..Message::default()
        };
        put_message(answer, &ack);
    }
}

/// A run has a group, a term and an index, and then a size, a commit index and the data of each entry.
fn last_index_of_run(mut body: &[u8]) -> u64 {
    body.advance(16);
    let mut index = body.get_u64_le();
    while !body.is_empty() {
        let size = body.get_u32_le() as usize;
        body.advance(4 + size);
        index += 1;
    }
    index
}
