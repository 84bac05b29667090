//! The frame format of a connection: an etcd stream, or a link between raftring members.

use std::borrow::Borrow;

use bytes::Bytes;

use super::write_buffer::{BodyFraming, WriteBuffer};
use super::writer::StreamWriterConfig;
use crate::proto::codec::link::{LinkDecoder, LinkEncoder};
use crate::proto::codec::{Batch, DecodeError, Decoded, Decoder, EncodedRun, Encoder};
use crate::proto::compression;
use crate::proto::frame::FrameRef;
use crate::raftpb::Message;

/// What a connection carries to its reader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StreamFormat {
    /// One of etcd's streams, in the body of a response.
    Etcd(BodyFraming),
    /// A [link](crate::manual::link), whose frames have no other framing.
    Link,
}

/// Encodes the messages of one connection.
#[derive(Debug)]
pub(super) enum FrameEncoder {
    Etcd(Encoder),
    Link(LinkEncoder),
}

impl FrameEncoder {
    /// An encoder, and the framing of what it encodes.
    pub(super) fn new(format: StreamFormat, config: &StreamWriterConfig) -> (Self, BodyFraming) {
        let &StreamWriterConfig { kind, dialect, local, remote, .. } = config;
        match format {
            StreamFormat::Etcd(framing) => (Self::Etcd(Encoder::new(kind, local, remote, dialect)), framing),
            StreamFormat::Link => (Self::Link(LinkEncoder::new(local, remote)), BodyFraming::UntilClose),
        }
    }

    /// Returns the size that rafthttp's byte metrics count.
    #[inline(always)]
    pub(super) fn encode(&mut self, frame: FrameRef<'_>, write_buffer: &mut WriteBuffer) -> usize {
        match (self, frame) {
            (Self::Link(encoder), _) => encoder.encode_frame(frame, write_buffer),
            (Self::Etcd(encoder), FrameRef::Raft(message)) => encoder.encode(message, write_buffer),
            // The frame was admitted for a link that has just closed. Its loss is reported with that link.
            (Self::Etcd(_), _) => 0,
        }
    }

    #[inline]
    pub(super) fn encode_run<M: Borrow<Message>>(
        &mut self,
        run: &[M],
        write_buffer: &mut WriteBuffer,
    ) -> EncodedRun {
        match self {
            Self::Etcd(_) => EncodedRun::default(),
            Self::Link(encoder) => encoder.encode_run(run, write_buffer),
        }
    }

    pub(super) fn encode_link_heartbeat(&mut self, write_buffer: &mut WriteBuffer) -> usize {
        match self {
            Self::Etcd(encoder) => encoder.encode_link_heartbeat(write_buffer),
            Self::Link(encoder) => encoder.encode_link_heartbeat(write_buffer),
        }
    }

    /// Encodes the end of the stream, so that the reader knows that nothing is missing.
    pub(super) fn encode_end(&mut self, write_buffer: &mut WriteBuffer) {
        match self {
            Self::Etcd(_) => write_buffer.end_body(),
            Self::Link(encoder) => _ = encoder.encode_end("", write_buffer),
        }
    }
}

/// Decodes the messages of one connection.
#[derive(Debug)]
pub(super) enum FrameDecoder {
    Etcd(Decoder),
    Link(LinkDecoder),
}

impl FrameDecoder {
    #[inline]
    pub(super) fn decode_to(&mut self, bytes: &Bytes, out: &mut Batch) -> Result<Decoded, DecodeError> {
        match self {
            Self::Etcd(decoder) => decoder.decode_to(bytes, out),
            Self::Link(decoder) => decoder.decode_units(bytes, out),
        }
    }

    #[inline]
    pub(super) fn next_unit(&self, front: &[u8]) -> Result<usize, DecodeError> {
        match self {
            Self::Etcd(decoder) => decoder.next_unit(front),
            Self::Link(decoder) => decoder.next_unit(front),
        }
    }

    /// True if nothing is missing when the connection ends after `rest`. A link always announces its end.
    pub(super) fn ends_cleanly(&self, rest: &[u8]) -> bool {
        match self {
            Self::Etcd(decoder) => decoder.ends_cleanly(rest),
            Self::Link(_) => false,
        }
    }

    #[inline]
    pub(super) const fn link(&self) -> Option<&LinkDecoder> {
        if let Self::Link(decoder) = self { Some(decoder) } else { None }
    }

    /// The body of a compressed frame, which precedes all further frames.
    #[inline]
    pub(super) const fn compressed(&self) -> Option<&Bytes> {
        match self {
            Self::Link(decoder) if compression::IS_BUILT => decoder.compressed.as_ref(),
            _ => None,
        }
    }

    pub(super) const fn is_inside_frame(&self) -> bool {
        match self {
            Self::Etcd(decoder) => decoder.is_inside_frame(),
            Self::Link(decoder) => decoder.is_inside_frame(),
        }
    }

    pub(super) fn kept_bytes(&self) -> usize {
        match self {
            Self::Etcd(decoder) => decoder.kept_bytes(),
            Self::Link(decoder) => decoder.kept_bytes(),
        }
    }
}
