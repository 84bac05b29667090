//! Reads the compressed frames of a link. Their pieces form a stream of ordinary frames, which a second reader decodes with the same
//! limits and budgets.

use std::time::Instant;

use bytes::{Buf, Bytes};

use super::{ReadError, Step, StreamReader, StreamReaderConfig};
use crate::buf::Pool;
use crate::proto::codec::link::COMPRESSED;
use crate::proto::codec::{Batch, DecodeError};
use crate::proto::compression::{Decompressor, Unreadable};
use crate::proto::stream::format::FrameDecoder;

/// One read can hold a thousand times its size. Other work of the thread runs after so many bytes.
#[cfg(feature = "io")]
const TURN_BYTES: usize = 256 << 10;

const INVALID: ReadError = ReadError::Frame(DecodeError::InvalidLinkFrame(COMPRESSED));

#[derive(Debug)]
pub(super) struct Expansion {
    config: StreamReaderConfig,
    pool: Pool,
    decompressor: Decompressor,
    /// Made for the first piece.
    reader: Option<StreamReader>,
    /// The decompressed bytes that are not yet decoded. `None` before the piece is decompressed.
    piece: Option<Bytes>,
    bytes_in_turn: usize,
}

impl Expansion {
    pub(super) fn new(config: &StreamReaderConfig, pool: Pool) -> Self {
        let decompressor = Decompressor::default();
        Self { config: config.clone(), pool, decompressor, reader: None, piece: None, bytes_in_turn: 0 }
    }

    /// Decodes one step of the piece in `body`. Returns the piece's bytes that the step has taken.
    fn decode_step(&mut self, body: &[u8], now: Instant, out: &mut Batch) -> Result<usize, ReadError> {
        let piece = match &mut self.piece {
            Some(piece) => piece,
            none => none.insert(self.decompressor.decompress(body).map_err(|error| match error {
                Unreadable::Invalid => INVALID,
                Unreadable::NoRoom => ReadError::NoRoom,
            })?),
        };
        let new = || StreamReader::for_plain_link(&self.config, &[], self.pool.clone(), now);
        let reader = self.reader.get_or_insert_with(new);
        if reader.decode_step(now, out)? == Step::More {
            return Ok(0);
        }
        if piece.is_empty() {
            self.piece = None;
            return Ok(0);
        }
        let room = reader.spare();
        let count = room.len().min(piece.len());
        piece.copy_to_slice(&mut room[..count]);
        reader.commit(now, count)?;
        self.bytes_in_turn += count;
        Ok(count)
    }
}

impl StreamReader {
    /// Makes a compressed frame an error, because the hello has not offered to decompress.
    #[cfg(feature = "io")]
    pub(crate) fn refuse_compressed(&mut self) {
        self.expansion = None;
    }

    /// Decodes the current compressed frame, until it ends or has brought a message.
    #[inline(never)]
    pub(super) fn decode_compressed(&mut self, now: Instant, out: &mut Batch) -> Result<(), ReadError> {
        let (FrameDecoder::Link(decoder), Some(expansion)) = (&mut self.decoder, &mut self.expansion) else {
            return Err(INVALID);
        };
        let messages = out.count();
        let heartbeats = self.link_heartbeats;
        while let Some(body) = decoder.compressed.as_ref().filter(|_| out.count() == messages) {
            let step = expansion.decode_step(body, now, out);
            if let Some(reader) = &mut expansion.reader {
                let received = reader.take_received();
                self.received.message_bytes += received.message_bytes;
                self.received.link_heartbeat_bytes += received.link_heartbeat_bytes;
                self.received.screened += received.screened;
                self.link_heartbeats += std::mem::take(&mut reader.link_heartbeats);
                decoder.is_peer_discarding |= reader.link().is_some_and(|link| link.is_peer_discarding);
                decoder.echo = reader.take_echo().or(decoder.echo);
            }
            self.slow.bytes += step? as u64;
            if expansion.piece.is_none() {
                decoder.compressed = None;
            }
        }
        if out.count() > messages || self.link_heartbeats > heartbeats {
            self.slow = super::SlowWindow { since: now, bytes: 0 };
        }
        Ok(())
    }

    pub(super) fn is_inside_compressed_frame(&self) -> bool {
        self.expansion
            .as_ref()
            .and_then(|expansion| expansion.reader.as_ref())
            .is_some_and(Self::is_inside_frame)
    }

    /// A plain frame must not interrupt a compressed one, or heartbeats could keep its memory for ever.
    pub(super) fn check_no_compressed_frame_is_open(&self) -> Result<(), ReadError> {
        if self.is_inside_compressed_frame() { Err(INVALID) } else { Ok(()) }
    }

    /// Returns true if the caller should let other work run before the next step.
    #[cfg(feature = "io")]
    pub(crate) fn take_turn_is_over(&mut self) -> bool {
        let busy = self.expansion.as_mut().filter(|expansion| expansion.bytes_in_turn >= TURN_BYTES);
        busy.map(|expansion| expansion.bytes_in_turn = 0).is_some()
    }
}
