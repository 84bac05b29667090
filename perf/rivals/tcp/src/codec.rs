//! How a message is written behind its length.

use anyhow::{Context as _, Result};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use raftring::raftpb::{Entry, Message, MessageType};

/// No protobuf message begins with this byte.
const APPEND: u8 = 0;

/// That byte, and six integers.
const HEAD_BYTES: usize = 1 + 6 * 8;

/// The type, the term and the length of an entry.
const ENTRY_HEAD_BYTES: usize = 1 + 8 + 4;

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

impl Codec {
    #[inline]
    pub(crate) fn encode(self, message: &Message, out: &mut Vec<u8>) {
        if self == Self::FixedWidth && message.is(MessageType::MsgApp) && message.context.is_none() {
            encode_append(message, out);
        } else {
            message.encode_length_delimited(out).expect(HAS_ROOM);
        }
    }

    /// Takes one message off the front of `whole`. `message` must be empty.
    #[inline]
    pub(crate) fn decode(self, message: &mut Message, whole: &mut Bytes) -> Result<()> {
        if self == Self::FixedWidth {
            let mut rest = &whole[..];
            let length = prost::decode_length_delimiter(&mut rest)?;
            if let Some(([APPEND, body @ ..], later)) = rest.split_at_checked(length) {
                decode_append(message, body, whole)?;
                whole.advance(whole.len() - later.len());
                return Ok(());
            }
        }
        Ok(message.merge_length_delimited(whole)?)
    }
}

fn encode_append(message: &Message, out: &mut Vec<u8>) {
    let entry_bytes: usize = message.entries.iter().map(|entry| ENTRY_HEAD_BYTES + entry.data().len()).sum();
    prost::encode_length_delimiter(HEAD_BYTES + entry_bytes, out).expect(HAS_ROOM);
    out.push(APPEND);
    let head =
        [message.to(), message.from(), message.term(), message.log_term(), message.index(), message.commit()];
    out.extend_from_slice(head.map(u64::to_le_bytes).as_flattened());
    for entry in &message.entries {
        out.push(entry.r#type.unwrap_or(0) as u8);
        out.extend_from_slice(&entry.term().to_le_bytes());
        out.extend_from_slice(&(entry.data().len() as u32).to_le_bytes());
        out.extend_from_slice(entry.data());
    }
}

/// `body` is a part of `whole`, whose slices become the payloads.
fn decode_append(message: &mut Message, mut body: &[u8], whole: &Bytes) -> Result<()> {
    let Message { r#type, to, from, term, log_term, index, commit, entries, .. } = message;
    *r#type = Some(MessageType::MsgApp as i32);
    for field in [to, from, term, log_term, &mut *index, commit] {
        *field = Some(body.try_get_u64_le()?);
    }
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
    Ok(())
}
