//! Decodes entries and messages from protobuf.
//!
//! Fields in the form that every etcd writes (ascending, each once, the expected wire types) are decoded by hand, with
//! payloads as slices of the input. For anything else prost decodes *the same range* from its start, so that merging,
//! unknown fields, packed lists, wrong wire types and errors are handled exactly as prost does ("What decoders accept" in
//! [the protocol](crate::manual::protocol)). Only unusual senders pay for decoding twice.

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;

use super::encode::key;
use super::limits::{DecodeError, FrameLimits};
use super::memory_check;
use super::size::BLANK_SNAPSHOT;
use super::varint::{Cursor, Unusual};
use crate::raftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};

/// Decodes one message from all of `bytes`, the body of `POST /raft`. Payloads are slices of `bytes`.
///
/// # Errors
/// If the input exceeds the limits or is not a message.
pub fn decode_bare_message(bytes: &Bytes, limits: &FrameLimits) -> Result<Message, DecodeError> {
    limits.check_len(bytes.len() as u64)?;
    let mut message = Message::default();
    decode_message(&mut message, bytes, 0..bytes.len(), limits)?;
    Ok(message)
}

/// Decodes the message in `bytes[range]` into `message`, which must have no responses. All other fields are overwritten.
///
/// Messages and entries are decoded in place, because moving them causes a store-forwarding stall: a result
/// is stored word by word and loaded again as vectors before the stores have retired.
pub(super) fn decode_message(
    message: &mut Message,
    bytes: &Bytes,
    range: Range<usize>,
    limits: &FrameLimits,
) -> Result<(), DecodeError> {
    if message_in_order(message, bytes, range.clone(), limits).is_err() {
        let bytes = bytes.slice(range);
        memory_check::check(&bytes, limits)?;
        *message = Message::decode(bytes)?;
    }
    Ok(())
}

pub(super) fn decode_entry(
    entries: &mut Vec<Entry>,
    bytes: &Bytes,
    range: Range<usize>,
) -> Result<(), DecodeError> {
    if entry_in_order(entries, bytes, range.clone()).is_err() {
        entries.push(Entry::decode(bytes.slice(range))?);
    }
    Ok(())
}

/// As in prost: the low 32 bits.
fn enum_number(bits: Option<u64>) -> Option<i32> {
    bits.map(|bits| bits as i32)
}

#[inline(always)]
fn entry_in_order(entries: &mut Vec<Entry>, bytes: &Bytes, range: Range<usize>) -> Result<(), Unusual> {
    let mut cursor = Cursor::new(&bytes[..range.end], range.start);
    let r#type = enum_number(cursor.scalar(key::ENTRY_TYPE)?);
    let term = cursor.scalar(key::ENTRY_TERM)?;
    let index = cursor.scalar(key::ENTRY_INDEX)?;
    let data = cursor.delimited(key::ENTRY_DATA)?;
    cursor.done()?;
    match data {
        Some(range) => entries.push(Entry { r#type, term, index, data: Some(bytes.slice(range)) }),
        None => entries.push(Entry { r#type, term, index, data: None }),
    }
    Ok(())
}

/// Leaves `message` in an undefined state if it returns `Unusual`.
fn message_in_order(
    message: &mut Message,
    bytes: &Bytes,
    range: Range<usize>,
    limits: &FrameLimits,
) -> Result<(), Unusual> {
    let mut cursor = Cursor::new(&bytes[..range.end], range.start);
    message.r#type = enum_number(cursor.scalar(key::TYPE)?);
    message.to = cursor.scalar(key::TO)?;
    message.from = cursor.scalar(key::FROM)?;
    message.term = cursor.scalar(key::TERM)?;
    message.log_term = cursor.scalar(key::LOG_TERM)?;
    message.index = cursor.scalar(key::INDEX)?;
    entries_in_order(&mut message.entries, bytes, &mut cursor, limits)?;
    message.commit = cursor.scalar(key::COMMIT)?;
    message.snapshot = blank_snapshot(bytes, &mut cursor)?;
    message.reject = cursor.scalar(key::REJECT)?.map(|bits| bits != 0);
    message.reject_hint = cursor.scalar(key::REJECT_HINT)?;
    message.context = cursor.delimited(key::CONTEXT)?.map(|range| bytes.slice(range));
    message.vote = cursor.scalar(key::VOTE)?;
    cursor.done()
}

fn entries_in_order(
    entries: &mut Vec<Entry>,
    bytes: &Bytes,
    cursor: &mut Cursor<'_>,
    limits: &FrameLimits,
) -> Result<(), Unusual> {
    entries.clear();
    if !cursor.next_is(key::ENTRIES) {
        return Ok(());
    }
    // Counts the entries first, so that the vector is allocated once with the exact size.
    let mut hops = *cursor;
    let mut count = 0;
    while hops.delimited(key::ENTRIES)?.is_some() {
        count += 1;
    }
    if count > limits.entries_max {
        return Err(Unusual);
    }
    entries.reserve_exact(count);
    while let Some(range) = cursor.delimited(key::ENTRIES)? {
        entry_in_order(entries, bytes, range)?;
    }
    Ok(())
}

/// The blank snapshot that etcd 3.4 and 3.5 put into every message, byte for byte; prost decodes any other.
fn blank_snapshot(bytes: &[u8], cursor: &mut Cursor<'_>) -> Result<Option<Box<Snapshot>>, Unusual> {
    let start = cursor.at;
    let Some(range) = cursor.delimited(key::SNAPSHOT)? else {
        return Ok(None);
    };
    if bytes[start..range.end] != BLANK_SNAPSHOT {
        return Err(Unusual);
    }
    let conf_state = ConfState { auto_leave: Some(false), ..ConfState::default() };
    let metadata = SnapshotMetadata { conf_state: Some(conf_state), index: Some(0), term: Some(0) };
    Ok(Some(Box::new(Snapshot { data: None, metadata: Some(metadata) })))
}
