//! The contexts of raft-rs's entries. They are sent in the `context` of their message, because etcd's entries
//! have no such field, and neither etcd nor raft-rs reads the context of a MsgApp or a MsgProp.
//!
//! ```text
//!   ff 72 66 74 63 74 78 01 | skipped | length | context | skipped | length | context | ...
//!   '------- PREFIX -------' '---- the first one -------' '--- the next one ---------'
//! ```
//!
//! `skipped` is the number of entries without a context that precede the entry with this context. `skipped`
//! and `length` are varints. If no entry has a context, the message has none either.

use ::raft::eraftpb::{Entry, MessageType};
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::Refused;
use super::codec::copied;

/// The prefix of such a `context`, with the format version. A context without it belongs to the message
/// itself.
const PREFIX: [u8; 8] = *b"\xffrftctx\x01";

/// Whether messages of this type carry the contexts of their entries. ReadIndex messages do not.
fn carries(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppend | MessageType::MsgPropose)
}

/// Moves the contexts out of the entries of a message to be sent. Returns the message's `context`.
pub(super) fn gather(kind: MessageType, own: Bytes, entries: &mut [Entry]) -> Result<Bytes, Refused> {
    if !carries(kind) {
        return Ok(own);
    }
    if entries.iter().all(|entry| entry.context.is_empty()) {
        return if own.starts_with(&PREFIX) { Err(Refused::Context) } else { Ok(own) };
    }
    if !own.is_empty() {
        return Err(Refused::Context);
    }
    // Both varints of an entry usually take 2 bytes, and seldom more than 4.
    let len: usize = entries.iter().map(|entry| entry.context.len() + 4).sum();
    let mut gathered = Vec::with_capacity(PREFIX.len() + len);
    gathered.extend_from_slice(&PREFIX);
    let mut skipped = 0;
    for entry in entries {
        let context = std::mem::take(&mut entry.context);
        if context.is_empty() {
            skipped += 1;
            continue;
        }
        encode_varint(skipped, &mut gathered);
        encode_varint(context.len() as u64, &mut gathered);
        gathered.extend_from_slice(&context);
        skipped = 0;
    }
    Ok(gathered.into())
}

/// Restores the contexts of a received message's entries from its `context`. Returns the message's own context.
pub(super) fn scatter<'a>(
    kind: MessageType,
    context: &'a [u8],
    entries: &mut [Entry],
) -> Result<&'a [u8], Refused> {
    let Some(mut rest) = context.strip_prefix(&PREFIX).filter(|_| carries(kind)) else { return Ok(context) };
    let mut entries = entries.iter_mut();
    while !rest.is_empty() {
        let (skipped, context) = take_next(&mut rest).ok_or(Refused::EntryContexts)?;
        entries.nth(skipped).ok_or(Refused::EntryContexts)?.set_context(copied(context));
    }
    Ok(&[])
}

/// The next context in `bytes`, and the number of entries without one before it.
fn take_next<'a>(bytes: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let mut length = || usize::try_from(decode_varint(bytes).ok()?).ok();
    let (skipped, len) = (length()?, length()?);
    Some((skipped, bytes.split_off(..len)?))
}
