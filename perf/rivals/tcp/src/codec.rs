//! How a message is written behind its length.

use anyhow::{Context as _, Result, bail};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use raftring::raftpb::{Entry, Message, MessageType};
use raftring_perf::ack_only::{Received, Wire, count_entries};

/// The first byte of an append with its [`Position`]. No protobuf message begins with it.
const APPEND: u8 = 0;

/// The first byte of an append that continues the previous one, and so needs no position, as in etcd's `msgappv2`.
const NEXT_APPEND: u8 = 1;

/// The first byte, and the commit index.
const HEAD_BYTES: usize = 1 + 8;

/// The length before a message.
const LENGTH_BYTES_MAX: usize = 5;

const POSITION_BYTES: usize = 5 * 8;

/// The type, the term and the length of an entry.
const ENTRY_HEAD_BYTES: usize = 1 + 8 + 4;

const ENTRY_LENGTH_AT: usize = 1 + 8;

const HAS_ROOM: &str = "a Vec has room for everything";

/// The encoding of a program.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Codec {
    /// All messages as prost encodes them.
    #[default]
    Prost,
    /// Appends with integers of fixed width, and all other messages as prost encodes them.
    FixedWidth,
}

/// Where an append begins. Each end of a connection remembers where the previous append has ended.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
pub(crate) struct Position {
    to: u64,
    from: u64,
    term: u64,
    log_term: u64,
    index: u64,
}

impl Position {
    fn of(append: &Message) -> Self {
        Self {
            to: append.to(),
            from: append.from(),
            term: append.term(),
            log_term: append.log_term(),
            index: append.index(),
        }
    }

    fn behind(self, entries: &[Entry]) -> Self {
        Self { index: self.index.wrapping_add(entries.len() as u64), ..self }
    }

    fn encode(self, out: &mut Vec<u8>) {
        let fields = [self.to, self.from, self.term, self.log_term, self.index];
        out.extend_from_slice(fields.map(u64::to_le_bytes).as_flattened());
    }

    fn decode(body: &mut &[u8]) -> Result<Self> {
        Ok(Self {
            to: body.try_get_u64_le()?,
            from: body.try_get_u64_le()?,
            term: body.try_get_u64_le()?,
            log_term: body.try_get_u64_le()?,
            index: body.try_get_u64_le()?,
        })
    }
}

impl Codec {
    /// Encodes messages for connections at any position. Returns the position at their end.
    pub(crate) fn encode_shared(self, messages: &[Message]) -> (Bytes, Position) {
        let size = |message: &Message| {
            let entries = message.entries.iter().map(|entry| ENTRY_HEAD_BYTES + entry.data().len());
            LENGTH_BYTES_MAX + HEAD_BYTES + entries.sum::<usize>()
        };
        let mut bytes = Vec::with_capacity(POSITION_BYTES + messages.iter().map(size).sum::<usize>());
        let mut next = Position::default();
        messages.iter().for_each(|message| self.encode(message, &mut bytes, &mut next));
        (bytes.into(), next)
    }

    #[inline]
    pub(crate) fn encode(self, message: &Message, out: &mut Vec<u8>, next: &mut Position) {
        if self == Self::FixedWidth && message.is(MessageType::MsgApp) && message.context.is_none() {
            encode_append(message, out, next);
        } else {
            message.encode_length_delimited(out).expect(HAS_ROOM);
        }
    }

    /// Takes one message off the front of `whole`. `message` must be empty.
    #[inline]
    pub(crate) fn decode(self, message: &mut Message, whole: &mut Bytes, next: &mut Position) -> Result<()> {
        if self == Self::FixedWidth {
            let mut rest = &whole[..];
            let length = prost::decode_length_delimiter(&mut rest)?;
            if let Some((append @ [APPEND | NEXT_APPEND, ..], later)) = rest.split_at_checked(length) {
                decode_append(message, append, whole, next)?;
                whole.advance(whole.len() - later.len());
                return Ok(());
            }
        }
        Ok(message.merge_length_delimited(whole)?)
    }
}

fn encode_append(message: &Message, out: &mut Vec<u8>, next: &mut Position) {
    let entry_bytes: usize = message.entries.iter().map(|entry| ENTRY_HEAD_BYTES + entry.data().len()).sum();
    let position = Position::of(message);
    if position == *next {
        prost::encode_length_delimiter(HEAD_BYTES + entry_bytes, out).expect(HAS_ROOM);
        out.push(NEXT_APPEND);
    } else {
        prost::encode_length_delimiter(HEAD_BYTES + POSITION_BYTES + entry_bytes, out).expect(HAS_ROOM);
        out.push(APPEND);
        position.encode(out);
    }
    *next = position.behind(&message.entries);
    out.extend_from_slice(&message.commit().to_le_bytes());
    for entry in &message.entries {
        out.push(entry.r#type.unwrap_or(0) as u8);
        out.extend_from_slice(&entry.term().to_le_bytes());
        out.extend_from_slice(&(entry.data().len() as u32).to_le_bytes());
        out.extend_from_slice(entry.data());
    }
}

/// `body` is a part of `whole`, whose slices become the payloads.
fn decode_append(message: &mut Message, mut body: &[u8], whole: &Bytes, next: &mut Position) -> Result<()> {
    let position = if body.try_get_u8()? == APPEND { Position::decode(&mut body)? } else { *next };
    let Message { r#type, to, from, term, log_term, index, commit, entries, .. } = message;
    *r#type = Some(MessageType::MsgApp as i32);
    *to = Some(position.to);
    *from = Some(position.from);
    *term = Some(position.term);
    *log_term = Some(position.log_term);
    *index = Some(position.index);
    *commit = Some(body.try_get_u64_le()?);
    while !body.is_empty() {
        let kind = body.try_get_u8()?;
        let term = body.try_get_u64_le()?;
        let length = body.try_get_u32_le()? as usize;
        let data = body.split_off(..length).context("an entry is cut")?;
        entries.push(Entry {
            r#type: Some(kind.into()),
            term: Some(term),
            index: index.map(|previous| previous + 1 + entries.len() as u64),
            data: Some(whole.slice_ref(data)),
        });
    }
    *next = position.behind(entries);
    Ok(())
}

/// [`Codec::FixedWidth`] for a follower that only acks.
#[derive(Default)]
pub(crate) struct FixedWidthWire {
    /// The index at which the previous append has ended.
    next: u64,
}

impl Wire for FixedWidthWire {
    fn read(&mut self, bytes: &[u8], received: &mut Received, _: &mut Vec<u8>) -> Result<usize> {
        let mut rest = bytes;
        while let Some((mut body, behind)) = split_message(rest) {
            let index = match body.try_get_u8()? {
                APPEND => Position::decode(&mut body)?.index,
                NEXT_APPEND => self.next,
                _ => bail!("a follower got a message that is no append"),
            };
            let _commit = body.try_get_u64_le()?;
            let entries = count_entries::<ENTRY_HEAD_BYTES, ENTRY_LENGTH_AT>(body)?;
            received.append(index, entries);
            self.next = index + entries;
            rest = behind;
        }
        Ok(bytes.len() - rest.len())
    }

    fn write_ack(&self, ack: &Message, out: &mut Vec<u8>) -> Result<()> {
        Ok(ack.encode_length_delimited(out)?)
    }
}

/// Returns the first message without its length, and what follows it; `None` if it is cut.
#[inline]
pub(crate) fn split_message(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = prost::decode_length_delimiter(&mut bytes).ok()?;
    bytes.split_at_checked(length)
}
