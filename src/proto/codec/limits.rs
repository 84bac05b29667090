//! Limits of the decoders, and their errors.

use crate::raftpb::Entry;

/// Limits of one frame. Lengths are checked when they arrive, before memory is allocated.
///
/// A decoder's memory is a multiple of the bytes received, apart from payloads, which are slices of those bytes: an
/// empty entry takes 72 bytes, twice that while its vector grows, and at least 2 on the wire. All repeated parts of a
/// message except for its entries share [`FrameLimits::EXTRAS_BYTES_MAX`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FrameLimits {
    /// Maximum size of a message, or of an AppEntries frame's entries with their lengths, inclusive. 512 MiB, as
    /// rafthttp's `readBytesLimit` on the `message` stream.
    pub frame_bytes_max: usize,
    /// Maximum number of entries in a frame. Default: 2^20.
    pub entries_max: usize,
}

impl FrameLimits {
    /// Maximum size of decoded responses, snapshots and member ids in one message: 1 MiB is 131,072 ids.
    pub const EXTRAS_BYTES_MAX: usize = 1 << 20;

    /// Maximum number of entries for which memory is reserved because a frame declares them: 72 KiB.
    pub const ENTRIES_RESERVED_MAX: usize = 1024;

    pub(super) const fn check_len(&self, len: u64) -> Result<usize, DecodeError> {
        if len > self.frame_bytes_max as u64 {
            return Err(DecodeError::FrameOverLimit { len, max: self.frame_bytes_max });
        }
        Ok(len as usize)
    }

    pub(super) const fn check_entries(&self, count: u64) -> Result<usize, DecodeError> {
        if count > self.entries_max as u64 {
            return Err(DecodeError::EntriesOverLimit { count, max: self.entries_max });
        }
        Ok(count as usize)
    }
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self { frame_bytes_max: 512 << 20, entries_max: 1 << 20 }
    }
}

// The documentation above assumes this size.
const _: () = assert!(size_of::<Entry>() == 72);

/// The stream's data is invalid. The connection must be closed because the next frame cannot be found.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// A frame exceeds [`FrameLimits::frame_bytes_max`]. Has the text of etcd, which operators search for.
    #[error("rafthttp: error limit exceeded")]
    FrameOverLimit {
        /// The declared length in bytes, or the sum so far.
        len: u64,
        /// The limit.
        max: usize,
    },
    /// A frame has more entries than [`FrameLimits::entries_max`].
    #[error("a frame of {count} entries exceeds the limit of {max}")]
    EntriesOverLimit {
        /// The declared number, or the number so far.
        count: u64,
        /// The limit.
        max: usize,
    },
    /// Rarely used fields of a message would take more than [`FrameLimits::EXTRAS_BYTES_MAX`].
    #[error("too many responses or members in one message")]
    ExtrasOverLimit,
    /// A frame type that msgappv2 does not have.
    #[error("failed to parse type {0} in msgappv2 stream")]
    UnknownFrameType(u8),
    /// A frame of a link has an unknown type, or its size does not fit its contents.
    #[error("invalid frame of type {0} on a link")]
    InvalidLinkFrame(u8),
    /// Invalid protobuf, or a known field with a wrong wire type.
    #[error("{0}")]
    Protobuf(#[from] prost::DecodeError),
}
