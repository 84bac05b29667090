//! Encoders and decoders for streams and their messages. See [the protocol](crate::manual::protocol), "Frames" and "Protobuf".
//!
//! ```text
//!   Message --> Encoder --(message, msgappv2)--> encode --> Sink     written in one pass
//!   Bytes   --> Decoder --(message, msgappv2)--> decode --> Message  payloads are slices of Bytes
//!                                                 | anything unusual
//!                                                 '--> memory_check --> prost
//! ```

mod append;
mod batch;
mod decode;
mod dialect;
mod encode;
mod limits;
pub(crate) mod link;
mod memory_check;
mod message;
mod msgappv2;
mod screen;
mod sink;
mod size;
mod stream;
mod varint;
mod wrapped;

pub use super::stream_kind::StreamKind;
pub use batch::Batch;
pub use decode::decode_bare_message;
pub use dialect::Dialect;
pub use encode::encode_bare_message;
pub use limits::{DecodeError, FrameLimits};
pub(crate) use link::EncodedRun;
#[cfg(feature = "io")]
pub(crate) use memory_check::fits_decoder;
pub use message::{MessageDecoder, encode_message};
pub use msgappv2::{MsgAppV2Decoder, MsgAppV2Encoder, encode_app_entries};
#[cfg(feature = "io")]
pub(crate) use screen::is_forwarded;
pub use screen::{Implausible, screen};
pub use sink::{SPARE_MAX, Sink, VecSink};
pub use size::{entry_size, message_size, snapshot_size};
pub use stream::{Decoded, Decoder, Encoder};

/// A frame's integer, 8 bytes big endian, if it is complete.
#[inline]
fn frame_integer(front: &[u8]) -> Option<u64> {
    front.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}
