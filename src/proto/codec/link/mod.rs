//! The frames of a link between two raftring members. See [the link protocol](crate::manual::link).
//!
//! ```text
//!   0       4      5       6      8
//!   | size  | type | flags | 0 0  | body: `size` bytes
//! ```

mod decoder;
mod encoder;
mod greeting;

#[cfg(any(test, feature = "test-support"))]
pub use decoder::LinkDecoded;
pub use decoder::LinkDecoder;
pub(crate) use decoder::parse_head;
pub use encoder::{EncodedRun, LinkEncoder};
pub(crate) use greeting::write_end;
pub use greeting::{Greeting, Hello, parse_greeting};

/// The beginning of every frame.
pub(crate) const HEAD_BYTES: usize = 8;

/// The number of the raft group, in front of every message.
const GROUP_BYTES: usize = 8;

/// The body of an append before its entries, and of a run before its messages.
const APPEND_BYTES: usize = GROUP_BYTES + 32;
const RUN_BYTES: usize = GROUP_BYTES + 16;

/// The prefix before an entry's data, and before the data of a message in a run.
const ENTRY_BYTES: usize = 16;
const RUN_MESSAGE_BYTES: usize = 8;

/// Maximum size of an `end` frame's reason, and of a hello with later extensions.
const GREETING_BYTES_MAX: usize = 256;

const HELLO: u8 = 0;
const APPEND: u8 = 1;
const RUN: u8 = 2;
const MESSAGE: u8 = 3;
const HEARTBEAT: u8 = 4;
const ECHO: u8 = 5;
const END: u8 = 6;
pub(crate) const OPAQUE: u8 = 7;
const CREDIT: u8 = 8;
pub(crate) const COMPRESSED: u8 = 9;

/// The body of a credit frame.
const CREDIT_BYTES: usize = 8;

/// Frames of this and later types are skipped.
const SKIPPED: u8 = 128;

/// The sender discards what it reads from now on. Earlier releases skip this frame.
const DISCARDING: u8 = SKIPPED;

/// A feature bit of a hello: the sender accepts messages of groups other than 0.
pub(crate) const GROUPS: u64 = 1;

/// A feature bit of a hello: the sender accepts the bytes of an engine, and no messages of group 0.
pub(crate) const ENGINE: u64 = 2;

/// A feature bit of a hello: the sender is an engine that grants and obeys credits on the urgent link.
pub(crate) const CREDITS: u64 = 4;

/// A feature bit of a hello: the sender accepts compressed frames on the bulk link, and compressed snapshots.
pub(crate) const DECOMPRESSES: u64 = 8;

/// A flag of an opaque frame: the message has the priority of bulk data.
const IS_BULK: u8 = 1;

/// A flag of an entry in an append: the entry has data.
const HAS_DATA: u8 = 1;

/// The head of a frame. A size that does not fit is larger than every receiver allows.
pub(crate) fn frame_head(kind: u8, flags: u8, size: usize) -> [u8; HEAD_BYTES] {
    let [a, b, c, d] = u32::try_from(size).unwrap_or(u32::MAX).to_le_bytes();
    [a, b, c, d, kind, flags, 0, 0]
}

/// The head of a frame, and the `integers` with which its body of `size` bytes begins.
#[inline(always)]
fn frame_front<const N: usize>(kind: u8, size: usize, integers: &[u64]) -> [u8; N] {
    let mut front = [0; N];
    front[..HEAD_BYTES].copy_from_slice(&frame_head(kind, 0, size));
    for (place, integer) in front[HEAD_BYTES..].as_chunks_mut().0.iter_mut().zip(integers) {
        *place = integer.to_le_bytes();
    }
    front
}

/// The first four bytes: a size.
fn size_at(front: &[u8]) -> Option<usize> {
    front.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize)
}

/// The integers at the beginning of a body that is known to be long enough.
fn integers<const N: usize>(body: &[u8]) -> [u64; N] {
    std::array::from_fn(|n| body[8 * n..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)))
}

#[cfg(test)]
mod tests;
