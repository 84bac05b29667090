//! The file `member.wal`, which says where the log begins. It is replaced at each checkpoint.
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
use super::record::{Checkpoint, HardState, Identity};
use super::snapshot_file::Checksum;
use super::{Dir, File, HEADER_BYTES, header, read_header, replace};
use crate::Failure;

pub(crate) const NAME: &str = "member.wal";
const PART: &str = "member.wal.part";
pub(super) const MAGIC: &[u8; 8] = b"RAFTRWAL";
const FORMAT: u32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Manifest {
    #[prost(message, required, tag = "1")]
    pub(crate) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(crate) checkpoint: Checkpoint,
    /// It counts until the log has a frame.
    #[prost(message, required, tag = "3")]
    pub(crate) hard_state: HardState,
    /// The segment with which this log was created. A received snapshot or a recovery creates a new log.
    #[prost(uint64, tag = "4")]
    pub(super) generation: u64,
    #[prost(uint64, tag = "5")]
    pub(super) first_segment: u64,
    /// The least size of that segment. Earlier releases write 0.
    #[prost(uint64, tag = "6")]
    pub(super) first_segment_bytes: u64,
}

/// What `member.wal` contains.
pub(super) enum Found {
    Manifest(Box<Manifest>),
    Format1(Bytes),
}

impl Manifest {
    /// For a new log, which gives it its segments.
    pub(crate) const fn new(identity: Identity, checkpoint: Checkpoint, hard_state: HardState) -> Self {
        Self { identity, checkpoint, hard_state, generation: 0, first_segment: 0, first_segment_bytes: 0 }
    }

    pub(super) const fn salt(&self) -> Salt {
        Salt { member: self.identity.id, generation: self.generation }
    }

    pub(super) fn write(&self, dir: &impl Dir) -> io::Result<()> {
        let mut bytes = [header(MAGIC, FORMAT), self.encode_to_vec()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        replace(dir, PART, NAME, |file| file.write_at(0, &bytes))
    }
}

pub(super) fn read(dir: &impl Dir) -> Result<Option<Found>, Failure> {
    if !dir.has(NAME)? {
        return Ok(None);
    }
    let file = dir.open(NAME)?;
    let mut bytes = vec![0; file.size()? as usize];
    file.read_at(0, &mut bytes)?;
    if read_header(NAME, MAGIC, FORMAT, &bytes)? == 1 {
        return Ok(Some(Found::Format1(bytes.into())));
    }
    let mut checksum = Checksum::default();
    checksum.add(&bytes);
    let body = bytes.get(HEADER_BYTES..bytes.len() - 4).filter(|_| checksum.is_whole());
    let manifest = body.and_then(|body| Manifest::decode(body).ok());
    Ok(Some(Found::Manifest(Box::new(
        manifest.ok_or_else(|| Failure::Damaged(format!("{NAME} is damaged")))?,
    ))))
}
