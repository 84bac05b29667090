//! The body of a compressed snapshot: a mark in the length of its message, and then the database in frames of a link. A piece that
//! is sent as it is has an opaque frame.

use std::io;

use bytes::Bytes;

use crate::buf::Chain;
use crate::proto::codec::link::{OPAQUE, frame_head};
use crate::proto::compression::Compressor;

/// The first byte of the message's length. Any receiver that does not know it refuses that length, so it never stores the frames.
pub(super) const MARK: u8 = 0x80;

#[derive(Debug, Default)]
pub(crate) struct SnapshotCompressor(Compressor);

impl SnapshotCompressor {
    pub(crate) fn mark(envelope: &[u8]) -> Bytes {
        [&[MARK], &envelope[1..]].concat().into()
    }

    /// Returns the frame of the next piece of the database.
    pub(crate) fn frame(&mut self, piece: Bytes) -> io::Result<Bytes> {
        let chain = Chain::from(piece.clone());
        if self.0.wants(&chain) {
            return self.0.compress(&chain, chain.len());
        }
        Ok([&frame_head(OPAQUE, 0, piece.len())[..], &piece].concat().into())
    }
}
