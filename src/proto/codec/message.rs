//! The `message` stream ("`message` stream" in [the protocol](crate::manual::protocol), etcd's `msg_codec.go`).
//!
//! ```text
//!   0        8           8 + n
//!   | n (BE) | Message   |        frames follow each other directly
//! ```

use bytes::Bytes;

use super::encode::put_message;
use super::limits::{DecodeError, FrameLimits};
use super::stream::Decoding;
use super::{Batch, Decoded, Dialect, Sink, frame_integer};
use crate::raftpb::Message;

pub(super) const LENGTH_BYTES: usize = 8;

/// Writes one frame, as `messageEncoder.encode` does. Returns its size without the 8-byte length.
pub fn encode_message(message: &Message, dialect: Dialect, sink: &mut impl Sink) -> usize {
    put_message(|size| (size as u64).to_be_bytes(), message, dialect, sink)
}

/// Decodes frames, as `messageDecoder.decode` does. A unit is one whole frame.
#[derive(Clone, Debug)]
pub struct MessageDecoder {
    limits: FrameLimits,
}

impl MessageDecoder {
    /// For a new connection.
    pub const fn new(limits: FrameLimits) -> Self {
        Self { limits }
    }

    /// As [`Decoder::decode_to`](crate::proto::codec::Decoder::decode_to).
    pub fn decode(&self, bytes: &Bytes, out: &mut Batch) -> Result<Decoded, DecodeError> {
        let mut step = Decoding::new(bytes, out);
        loop {
            let front = step.front();
            let unit = self.next_unit(front)?;
            if unit > front.len() {
                return Ok(step.done);
            }
            let start = step.done.consumed;
            step.decode_message(start + LENGTH_BYTES..start + unit, &self.limits)?;
            step.drop_link_heartbeat(unit - LENGTH_BYTES);
            step.done.consumed += unit;
        }
    }

    /// As [`Decoder::next_unit`](crate::proto::codec::Decoder::next_unit).
    pub fn next_unit(&self, front: &[u8]) -> Result<usize, DecodeError> {
        match frame_integer(front) {
            Some(len) => Ok(LENGTH_BYTES + self.limits.check_len(len)?),
            None => Ok(LENGTH_BYTES),
        }
    }

    /// As [`Decoder::ends_cleanly`](crate::proto::codec::Decoder::ends_cleanly).
    pub const fn ends_cleanly(&self, rest: &[u8]) -> bool {
        matches!(rest.len(), 0 | LENGTH_BYTES)
    }
}
