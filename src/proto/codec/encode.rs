//! Encodes entries and messages as protobuf by hand: in one pass, without allocations, with payloads passed
//! to the sink by reference. The bytes are the same as prost's for the fields that the dialect writes.
//!
//! Everything between two payloads is one `spare` and one `commit`:
//!
//! ```text
//!   | type to from term logTerm index | 3a len type term index 22 len | data | ... | commit reject ...
//!   '-------------- spare ------------'------------- spare -----------'-bytes-'    '---- spare ----
//! ```

use bytes::Bytes;
use prost::Message as _;

use super::size::{self, BLANK_SNAPSHOT, enum_bits};
use super::varint::{FieldWriter, VARINT_BYTES_MAX};
use super::{Dialect, SPARE_MAX, Sink};
use crate::raftpb::{Entry, Message, Snapshot};

/// Keys: field number times 8, plus 0 for a varint or 2 for length-delimited ("Protobuf: messages" in
/// [the protocol](crate::manual::protocol)).
pub(super) mod key {
    pub(crate) const ENTRY_TYPE: u8 = 0x08;
    pub(crate) const ENTRY_TERM: u8 = 0x10;
    pub(crate) const ENTRY_INDEX: u8 = 0x18;
    pub(crate) const ENTRY_DATA: u8 = 0x22;

    pub(crate) const TYPE: u8 = 0x08;
    pub(crate) const TO: u8 = 0x10;
    pub(crate) const FROM: u8 = 0x18;
    pub(crate) const TERM: u8 = 0x20;
    pub(crate) const LOG_TERM: u8 = 0x28;
    pub(crate) const INDEX: u8 = 0x30;
    pub(crate) const ENTRIES: u8 = 0x3a;
    pub(crate) const COMMIT: u8 = 0x40;
    pub(crate) const SNAPSHOT: u8 = 0x4a;
    pub(crate) const REJECT: u8 = 0x50;
    pub(crate) const REJECT_HINT: u8 = 0x58;
    pub(crate) const CONTEXT: u8 = 0x62;
    pub(crate) const VOTE: u8 = 0x68;
    pub(crate) const RESPONSES: u8 = 0x72;

    pub(crate) const SNAPSHOT_DATA: u8 = 0x0a;
}

/// Maximum size of everything before an entry's data: the entry's length (8 bytes, or a key and a varint),
/// type, term, index, and key and length of the data.
const ENTRY_PREFIX_MAX: usize = 5 * (1 + VARINT_BYTES_MAX);

/// More than one entry's prefix and all fields of a message after its entries.
const FIELDS_MAX: usize = 3 * ENTRY_PREFIX_MAX;

/// Data up to this size is copied into the sink's current piece, together with the fields around it.
const INLINE_DATA_MAX: usize = 1 << 10;

const _: () = assert!(FIELDS_MAX <= SPARE_MAX);

/// Writes `message` as plain protobuf: the body of `POST /raft`. Returns its size.
pub fn encode_bare_message(message: &Message, dialect: Dialect, sink: &mut impl Sink) -> usize {
    put_message(|_| [], message, dialect, sink)
}

/// Writes the `front` for the message's size, then `message`, and returns that size.
pub(super) fn put_message<const N: usize, S: Sink>(
    front: impl Fn(usize) -> [u8; N],
    message: &Message,
    dialect: Dialect,
    sink: &mut S,
) -> usize {
    // A message of scalars is a single piece. Measuring it is faster than computing its size.
    let is_measured = message.is_scalars();
    let mut size = if is_measured { 0 } else { size::message_size(message, dialect) };
    let fill = dialect.fills_message();
    let mut writer = FieldWriter::new(sink.spare(SPARE_MAX));
    writer.slice(&front(size));
    put_scalar(&mut writer, key::TYPE, enum_bits(message.r#type), fill);
    put_scalar(&mut writer, key::TO, message.to, fill);
    put_scalar(&mut writer, key::FROM, message.from, fill);
    put_scalar(&mut writer, key::TERM, message.term, fill);
    put_scalar(&mut writer, key::LOG_TERM, message.log_term, fill);
    put_scalar(&mut writer, key::INDEX, message.index, fill);
    for entry in &message.entries {
        if writer.left() < FIELDS_MAX {
            writer = next_piece(writer.written, None, sink);
        }
        writer.scalar(key::ENTRIES, size::entry_size(entry, dialect) as u64);
        put_entry_fields(&mut writer, entry, dialect);
        if let Some(data) = &entry.data {
            writer = next_piece(writer.written, Some(data), sink);
        }
    }
    put_scalar(&mut writer, key::COMMIT, message.commit, fill);
    if let Some(snapshot) = &message.snapshot {
        let snapshot = size::filled_snapshot(snapshot, dialect);
        writer.scalar(key::SNAPSHOT, snapshot.encoded_len() as u64);
        let Snapshot { data, metadata } = snapshot;
        if let Some(data) = data {
            writer.scalar(key::SNAPSHOT_DATA, data.len() as u64);
            writer = next_piece(writer.written, Some(&data), sink);
        }
        let rest = Snapshot { data: None, metadata }.encode_to_vec();
        writer = next_piece(writer.written, Some(&rest.into()), sink);
    } else if dialect == Dialect::V3_4 {
        writer.slice(&BLANK_SNAPSHOT);
    }
    put_scalar(&mut writer, key::REJECT, message.reject.map(u64::from), fill);
    put_scalar(&mut writer, key::REJECT_HINT, message.reject_hint, fill);
    if let Some(context) = &message.context {
        writer.scalar(key::CONTEXT, context.len() as u64);
        writer = next_piece(writer.written, Some(context), sink);
    }
    if dialect != Dialect::V3_4 {
        put_scalar(&mut writer, key::VOTE, message.vote, dialect == Dialect::V3_6);
        // Never used by etcd. Sizes are computed again at each level of nesting.
        for response in &message.responses {
            writer.scalar(key::RESPONSES, size::message_size(response, dialect) as u64);
            let written = writer.written;
            sink.commit(written);
            encode_bare_message(response, dialect, sink);
            writer = FieldWriter::new(sink.spare(SPARE_MAX));
        }
    }
    let written = writer.written;
    if is_measured {
        size = written - N;
        writer.spare[..N].copy_from_slice(&front(size));
    }
    sink.commit(written);
    size
}

/// Writes the entries of a frame between `front` and `back`. `put` writes everything before an entry's data.
///
/// As much as fits is written in one piece: a frame of one small entry, for example.
pub(super) fn put_entry_frames<const N: usize, S: Sink>(
    front: [u8; N],
    entries: &[Entry],
    mut put: impl FnMut(&mut FieldWriter<'_>, &Entry),
    back: &[u8],
    sink: &mut S,
) {
    let mut writer = FieldWriter::new(sink.spare(SPARE_MAX));
    writer.slice(&front);
    for entry in entries {
        if writer.left() < ENTRY_PREFIX_MAX {
            writer = next_piece(writer.written, None, sink);
        }
        put(&mut writer, entry);
        match &entry.data {
            Some(data) if data.len() <= INLINE_DATA_MAX.min(writer.left()) => writer.slice(data),
            Some(data) => writer = next_piece(writer.written, Some(data), sink),
            None => {}
        }
    }
    if writer.left() < back.len() {
        writer = next_piece(writer.written, None, sink);
    }
    writer.slice(back);
    let written = writer.written;
    sink.commit(written);
}

/// Commits the `written` bytes of a piece, appends `payload`, and begins the next piece.
fn next_piece<'a, S: Sink>(written: usize, payload: Option<&Bytes>, sink: &'a mut S) -> FieldWriter<'a> {
    sink.commit(written);
    if let Some(payload) = payload {
        sink.put_bytes(payload);
    }
    FieldWriter::new(sink.spare(SPARE_MAX))
}

/// Writes a scalar if it is set, or a zero if the dialect requires it.
#[inline(always)]
fn put_scalar(writer: &mut FieldWriter<'_>, key: u8, value: Option<u64>, fill: bool) {
    match value {
        Some(value) => writer.scalar(key, value),
        None if fill => writer.slice(&[key, 0]),
        None => {}
    }
}

/// Writes everything of `entry` except for its data.
fn put_entry_fields(writer: &mut FieldWriter<'_>, entry: &Entry, dialect: Dialect) {
    let fill = dialect.fills_message();
    put_scalar(writer, key::ENTRY_TYPE, enum_bits(entry.r#type), fill);
    put_scalar(writer, key::ENTRY_TERM, entry.term, fill);
    put_scalar(writer, key::ENTRY_INDEX, entry.index, fill);
    if let Some(data) = &entry.data {
        writer.scalar(key::ENTRY_DATA, data.len() as u64);
    }
}

/// Writes the length of `entry` and everything before its data. Returns its size within a message, with key and
/// length.
pub(super) fn put_entry_front(writer: &mut FieldWriter<'_>, entry: &Entry, dialect: Dialect) -> usize {
    let len = size::entry_size(entry, dialect);
    writer.slice(&(len as u64).to_be_bytes());
    put_entry_fields(writer, entry, dialect);
    size::delimited_size(len)
}
