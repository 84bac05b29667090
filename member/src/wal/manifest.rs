//! The manifest, `member.wal`, which says where the log begins. Each checkpoint replaces the file.
//!
//! ```text
//!   header | manifest | CRC-32 of everything before (4)
//! ```
//!
//! In format 1 this file was the whole log. So a release that knows only that format refuses the directory by the header.

use std::io;

use bytes::Bytes;
use prost::Message as _;

use super::frame::Salt;
use super::record::HardState;
use crate::Failure;
use crate::disk::{Dir, File as _, HEADER_BYTES, header, replace};

pub(crate) const NAME: &str = "member.wal";
const PART: &str = "member.wal.part";
pub(super) const MAGIC: &[u8; 8] = b"RAFTRWAL";
pub(super) const FORMAT: u32 = 2;

/// The format in a data directory with shards, where the file has only a header. The file keeps every release from taking that
/// directory for an empty one.
const FORMAT_OF_SHARDS: u32 = 1_001;

pub(crate) fn mark_shards(dir: &impl Dir) -> io::Result<()> {
    replace(dir, PART, NAME, |file| file.write_at(0, &header(MAGIC, FORMAT_OF_SHARDS)))
}

pub(crate) fn has_shards(dir: &impl Dir) -> io::Result<bool> {
    if !dir.has(NAME)? {
        return Ok(false);
    }
    let file = dir.open(NAME)?;
    let mut start = vec![0; file.size()?.min(HEADER_BYTES as u64) as usize];
    file.read_at(0, &mut start)?;
    Ok(start == header(MAGIC, FORMAT_OF_SHARDS))
}

/// What the owner of a log keeps in the manifest, in the protobuf fields 1 and 2. The log uses the base only through this trait.
pub(crate) trait Base: prost::Message + Clone + Default {
    /// The owner's id, which differs between any two owners.
    fn id(&self) -> u64;
    /// The index and the term of the last entry that the owner no longer needs from the log.
    fn last_entry(&self) -> (u64, u64);
    /// True if a later release has written the base. Such a log is refused, and not mistaken for one that lacks entries.
    fn is_of_later_release(&self) -> bool;
    /// True for one of many logs that are seldom written. Such a log keeps no spare segments and no open file, and does not
    /// preallocate blocks with zeros.
    fn is_written_seldom(&self) -> bool;
    /// Removes the owner's files that are older than this base, which is durable.
    fn remove_old_files(&self, dir: &impl Dir) -> io::Result<()>;
    /// Converts the base in a log of [format 1](super::format1).
    fn from_format_1(dir: &impl Dir, bytes: Bytes) -> Result<Self, Failure>;
}

#[derive(Clone, Default)]
pub(crate) struct Manifest<B> {
    /// The owner's last checkpoint. The base's entry never goes back, is committed, and is at most the log's last entry.
    pub(crate) base: B,
    /// The hard state of the last durable frame at the checkpoint, or the initial hard state of a new log. Later frames override
    /// it.
    pub(crate) hard_state: HardState,
    /// The number of the segment with which this log was created. A received snapshot or a recovery creates a new log.
    pub(super) origin_segment: u64,
    /// The number of the segment with the first frame. The number begins at `origin_segment`, and each truncation may raise it.
    pub(super) first_segment: u64,
    /// The size that the first segment is durably known to have.
    pub(super) first_segment_bytes: u64,
}

/// The protobuf fields that follow the fields of the base. Earlier releases write no `first_segment_bytes`.
#[derive(prost::Message)]
struct LogFields {
    #[prost(message, required, tag = "3")]
    hard_state: HardState,
    #[prost(uint64, tag = "4")]
    origin_segment: u64,
    #[prost(uint64, tag = "5")]
    first_segment: u64,
    #[prost(uint64, tag = "6")]
    first_segment_bytes: u64,
}

impl<B: Base> Manifest<B> {
    /// Returns the manifest of a new log. `Writer::create` fills in the segment numbers.
    pub(crate) const fn new(base: B, hard_state: HardState) -> Self {
        Self { base, hard_state, origin_segment: 0, first_segment: 0, first_segment_bytes: 0 }
    }

    pub(super) fn salt(&self) -> Salt {
        Salt { owner: self.base.id(), origin_segment: self.origin_segment }
    }

    pub(super) fn write(&self, dir: &impl Dir) -> io::Result<()> {
        let Self { ref base, hard_state, origin_segment, first_segment, first_segment_bytes } = *self;
        let fields = LogFields { hard_state, origin_segment, first_segment, first_segment_bytes };
        let mut bytes = [header(MAGIC, FORMAT), base.encode_to_vec(), fields.encode_to_vec()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        replace(dir, PART, NAME, |file| file.write_at(0, &bytes))
    }

    /// Returns `None` unless the whole file is intact.
    pub(super) fn decode(file: &[u8]) -> Option<Self> {
        let (bytes, checksum) = file.split_last_chunk()?;
        if crc32fast::hash(bytes).to_le_bytes() != *checksum {
            return None;
        }
        let body = bytes.get(HEADER_BYTES..)?;
        let LogFields { hard_state, origin_segment, first_segment, first_segment_bytes } =
            LogFields::decode(body).ok()?;
        Some(Self {
            base: B::decode(body).ok()?,
            hard_state,
            origin_segment,
            first_segment,
            first_segment_bytes,
        })
    }
}
