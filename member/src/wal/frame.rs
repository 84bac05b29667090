//! A frame, which is one write to a segment.
//!
//! ```text
//!   length of the record (8) | its CRC-32 (4) | CRC-32 of these two, the place and the salt (4) | record | zeros
//! ```
//!
//! A frame fills whole blocks, so a write never touches a block that an earlier write has made durable. The top bit of the length
//! marks the last frame of a segment. Because the checksum covers the place and the salt, neither an old frame in a recycled file
//! nor user data that looks like a frame passes for a valid frame.
//!
//! A frame is written only after the fsync of the one before. So a broken frame that a valid one follows was once durable, and is
//! damage. Without a successor it is a torn write.
//!
//! The record has one more field: a size that this segment and that of the next frame are durably known to have. No crash makes a
//! file shorter than that, so a segment that was cut short does not pass for one with a torn write.

use std::io;

use bytes::Bytes;
use prost::Message as _;

use super::record::Record;
use crate::disk::File;
use crate::limits::limits;
use crate::rules::Rule;

const HEAD_BYTES: usize = 16;

/// The largest length of a record. No write comes near this limit. It rejects most old data whose checksum is right by chance.
const RECORD_BYTES_MAX: u64 = 4 << 30;

/// The bit of the length field that marks the last frame of a segment.
const CLOSES_SEGMENT: u64 = 1 << 63;

/// A position in the log: the number of a segment, and a byte offset in that segment.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Place {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

/// An input of each frame's checksum that differs between any two logs.
#[derive(Clone, Copy)]
pub(super) struct Salt {
    pub(super) owner: u64,
    pub(super) origin_segment: u64,
}

#[derive(Clone, Copy)]
pub(super) struct FrameHead {
    length: u64,
    checksum: u32,
    pub(super) closes_segment: bool,
    /// The size that this frame's segment and the next frame's segment are durably known to have. The record stores the size, so
    /// it is 0 until the whole frame is read.
    pub(super) segment_bytes: u64,
}

/// Frames begin at multiples of this number of bytes.
pub(super) fn alignment() -> u64 {
    if Rule::FrameOwnsItsBlocks.holds() { limits().block_bytes } else { 1 }
}

/// The protobuf field that follows the fields of a [`Record`]. Earlier releases do not write the field, and ignore it.
#[derive(prost::Message)]
struct Extent {
    #[prost(uint64, tag = "4")]
    segment_bytes: u64,
}

impl FrameHead {
    /// The size of the whole frame.
    pub(super) fn frame_bytes(self) -> u64 {
        (HEAD_BYTES as u64 + self.length).next_multiple_of(alignment())
    }

    /// Where the frame after the one at `place` begins.
    pub(super) fn next(self, place: Place) -> Place {
        if self.closes_segment {
            Place { segment: place.segment + 1, offset: 0 }
        } else {
            Place { offset: place.offset + self.frame_bytes(), ..place }
        }
    }

    fn encode(self, place: Place, salt: Salt) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        let flag = if self.closes_segment { CLOSES_SEGMENT } else { 0 };
        bytes[..8].copy_from_slice(&(self.length | flag).to_le_bytes());
        bytes[8..12].copy_from_slice(&self.checksum.to_le_bytes());
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes[..12]);
        hasher.update(
            [place.segment, place.offset, salt.owner, salt.origin_segment]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        bytes[12..].copy_from_slice(&hasher.finalize().to_le_bytes());
        bytes
    }
}

/// Fills `bytes` with a frame, which closes its segment if it reaches `segment_bytes`.
pub(super) fn encode(
    record: &Record,
    place: Place,
    salt: Salt,
    segment_bytes: u64,
    bytes: &mut Vec<u8>,
) -> FrameHead {
    bytes.clear();
    bytes.resize(HEAD_BYTES, 0);
    record.encode(bytes).expect("a vector grows");
    Extent { segment_bytes }.encode(bytes).expect("a vector grows");
    let body = &bytes[HEAD_BYTES..];
    let length = body.len() as u64;
    let checksum = crc32fast::hash(body);
    let mut head = FrameHead { length, checksum, closes_segment: false, segment_bytes };
    head.closes_segment = place.offset + head.frame_bytes() >= segment_bytes;
    bytes[..HEAD_BYTES].copy_from_slice(&head.encode(place, salt));
    bytes.resize(head.frame_bytes() as usize, 0);
    head
}

/// A segment that is open for reading.
pub(super) struct FrameReader<F> {
    pub(super) file: F,
    pub(super) size: u64,
    pub(super) salt: Salt,
}

impl<F: File> FrameReader<F> {
    /// Returns the frame at `place`, or `None` if no intact frame is there.
    pub(super) fn frame(&self, place: Place) -> io::Result<Option<(FrameHead, Record)>> {
        let start = place.offset + HEAD_BYTES as u64;
        let Some(head) = self.head(place)?.filter(|head| head.length <= self.size - start) else {
            return Ok(None);
        };
        let mut body = vec![0; head.length as usize];
        self.file.read_at(start, &mut body)?;
        if crc32fast::hash(&body) != head.checksum {
            return Ok(None);
        }
        let body = Bytes::from(body);
        let Ok(Extent { segment_bytes }) = Extent::decode(body.clone()) else { return Ok(None) };
        let Ok(record) = Record::decode(body) else { return Ok(None) };
        Ok(Some((FrameHead { segment_bytes, ..head }, record)))
    }

    /// True if the write of a frame has begun at `place` or later in the segment.
    pub(super) fn has_head_from(&self, place: Place) -> io::Result<bool> {
        for offset in (place.offset..self.size).step_by(alignment() as usize) {
            if self.head(Place { offset, ..place })?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn head(&self, place: Place) -> io::Result<Option<FrameHead>> {
        let mut bytes = [0; HEAD_BYTES];
        if place.offset + HEAD_BYTES as u64 > self.size {
            return Ok(None);
        }
        self.file.read_at(place.offset, &mut bytes)?;
        let fields = u128::from_le_bytes(bytes);
        let head = FrameHead {
            length: fields as u64 & !CLOSES_SEGMENT,
            checksum: (fields >> 64) as u32,
            closes_segment: fields as u64 & CLOSES_SEGMENT != 0,
            segment_bytes: 0,
        };
        let is_head = (1..=RECORD_BYTES_MAX).contains(&head.length) && head.encode(place, self.salt) == bytes;
        Ok(is_head.then_some(head))
    }
}
