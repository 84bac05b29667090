//! One type for the codecs of both streams.

use std::ops::Range;

use bytes::Bytes;

use super::decode::decode_message;
use super::{
    Batch, DecodeError, Dialect, FrameLimits, MessageDecoder, MsgAppV2Decoder, MsgAppV2Encoder, Sink,
    StreamKind, encode_message,
};
use crate::id::MemberId;
use crate::raftpb::Message;

/// The encoder of one connection.
#[derive(Clone, Debug)]
pub enum Encoder {
    /// For a `msgapp` stream.
    Msgapp(MsgAppV2Encoder),
    /// For a `message` stream, which has no state.
    Message(Dialect),
}

impl Encoder {
    /// An encoder for a new connection on which `local` sends to `remote`.
    pub fn new(kind: StreamKind, local: MemberId, remote: MemberId, dialect: Dialect) -> Self {
        match kind {
            StreamKind::Msgapp => Self::Msgapp(MsgAppV2Encoder::new(local, remote, dialect)),
            StreamKind::Message => Self::Message(dialect),
        }
    }

    /// Writes one frame. Returns the protobuf size of the message, which rafthttp's byte metrics count.
    pub fn encode(&mut self, message: &Message, sink: &mut impl Sink) -> usize {
        match self {
            Self::Msgapp(encoder) => encoder.encode(message, sink),
            Self::Message(dialect) => encode_message(message, *dialect, sink),
        }
    }

    /// Writes a link heartbeat. Returns its protobuf size, even if its frame is a single byte.
    pub fn encode_link_heartbeat(&mut self, sink: &mut impl Sink) -> usize {
        self.encode(&Message::link_heartbeat(), sink)
    }
}

/// The result of one call of [`Decoder::decode`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Decoded {
    /// Size of the decoded units; the caller removes them from the front.
    pub consumed: usize,
    /// Number of link heartbeats, which are not passed on.
    pub link_heartbeats: usize,
    /// Protobuf size of all messages, link heartbeats included: rafthttp's `peer_received_bytes_total`. For
    /// messages with an omitted head this is the size in the dialect of [`Decoder::sized_as`].
    pub message_bytes: usize,
    /// Protobuf size of the link heartbeats.
    pub link_heartbeat_bytes: usize,
    /// Number of messages that are known to pass [`screen`](super::screen), because the decoder reconstructed
    /// their heads and checked that their entries are contiguous. The others are unchecked.
    pub screened: usize,
}

/// One call of a decoder.
pub(super) struct Decoding<'a> {
    pub(super) bytes: &'a Bytes,
    pub(super) out: &'a mut Batch,
    pub(super) done: Decoded,
}

impl<'a> Decoding<'a> {
    pub(super) fn new(bytes: &'a Bytes, out: &'a mut Batch) -> Self {
        Self { bytes, out, done: Decoded::default() }
    }

    /// The bytes after the consumed bytes.
    #[inline(always)]
    pub(super) fn front(&self) -> &'a [u8] {
        &self.bytes[self.done.consumed..]
    }

    /// Decodes the message in `range`, and counts its bytes.
    pub(super) fn decode_message(
        &mut self,
        range: Range<usize>,
        limits: &FrameLimits,
    ) -> Result<(), DecodeError> {
        self.done.message_bytes += range.len();
        let result = decode_message(self.out.push_any(), self.bytes, range, limits);
        if result.is_err() {
            self.out.pop();
        }
        result
    }

    /// Removes and counts the last message, of `bytes` bytes, if it is a link heartbeat.
    pub(super) fn drop_link_heartbeat(&mut self, bytes: usize) {
        if self.out.last().is_some_and(Message::is_link_heartbeat) {
            self.done.link_heartbeats += 1;
            self.done.link_heartbeat_bytes += bytes;
            self.out.pop();
        }
    }

    /// Counts a link heartbeat that has its own frame; `bytes` is its size as a message.
    pub(super) fn count_link_heartbeat(&mut self, bytes: usize) {
        self.done.link_heartbeats += 1;
        self.done.message_bytes += bytes;
        self.done.link_heartbeat_bytes += bytes;
    }
}

/// The decoder of one connection: incremental and in place, over the bytes of the body.
///
/// A *unit* is the smallest piece that is decoded at once: a frame, or for AppEntries its header, each of its
/// entries, and its commit.
#[derive(Clone, Debug)]
pub enum Decoder {
    /// For a `msgapp` stream.
    Msgapp(MsgAppV2Decoder),
    /// For a `message` stream.
    Message(MessageDecoder),
}

impl Decoder {
    /// A decoder for a new connection on which `remote` sends to `local`.
    pub fn new(kind: StreamKind, local: MemberId, remote: MemberId, limits: FrameLimits) -> Self {
        match kind {
            StreamKind::Msgapp => Self::Msgapp(MsgAppV2Decoder::new(local, remote, limits)),
            StreamKind::Message => Self::Message(MessageDecoder::new(limits)),
        }
    }

    /// Counts the size of omitted fields as in this dialect. It should be the receiver's own, as in rafthttp.
    pub fn sized_as(self, dialect: Dialect) -> Self {
        match self {
            Self::Msgapp(decoder) => Self::Msgapp(decoder.sized_as(dialect)),
            Self::Message(decoder) => Self::Message(decoder),
        }
    }

    /// Decodes all complete units at the front of `bytes`, and appends the completed messages to `out`, in
    /// order. Payloads are slices of `bytes`.
    ///
    /// # Errors
    /// See [`DecodeError`]. Messages decoded before the error are in `out`. The decoder must not be used
    /// again.
    pub fn decode(&mut self, bytes: &Bytes, out: &mut Vec<Message>) -> Result<Decoded, DecodeError> {
        let mut batch = Batch::from(std::mem::take(out));
        let result = self.decode_to(bytes, &mut batch);
        *out = batch.into();
        result
    }

    /// Like [`Decoder::decode`], but overwrites the spare messages of `out`.
    ///
    /// # Errors
    /// As for [`Decoder::decode`].
    pub fn decode_to(&mut self, bytes: &Bytes, out: &mut Batch) -> Result<Decoded, DecodeError> {
        match self {
            Self::Msgapp(decoder) => decoder.decode(bytes, out),
            Self::Message(decoder) => decoder.decode(bytes, out),
        }
    }

    /// The size of the next unit, at least 1. If `front` (all bytes after the consumed ones) is shorter, more
    /// data must be read; the size may then grow once, when the unit's length has arrived.
    ///
    /// # Errors
    /// If a declared length or count exceeds the limits, before memory is allocated for it.
    pub fn next_unit(&self, front: &[u8]) -> Result<usize, DecodeError> {
        match self {
            Self::Msgapp(decoder) => decoder.next_unit(front),
            Self::Message(decoder) => decoder.next_unit(front),
        }
    }

    /// True if rafthttp would report a plain EOF, not an unexpected one, for a stream that ends after `rest`
    /// (all bytes after the consumed ones): between any two fields of a frame.
    pub fn ends_cleanly(&self, rest: &[u8]) -> bool {
        match self {
            Self::Msgapp(decoder) => decoder.ends_cleanly(rest),
            Self::Message(decoder) => decoder.ends_cleanly(rest),
        }
    }

    /// True if a frame is partly decoded, whether or not the stream may end there.
    pub const fn is_inside_frame(&self) -> bool {
        match self {
            Self::Msgapp(decoder) => decoder.is_inside_frame(),
            Self::Message(_) => false,
        }
    }

    /// Memory that the decoder keeps for an incomplete frame, in bytes.
    pub fn kept_bytes(&self) -> usize {
        match self {
            Self::Msgapp(decoder) => decoder.kept_bytes(),
            Self::Message(_) => 0,
        }
    }
}
