//! Compresses the bytes of one connection with their history. See [the link protocol](crate::manual::link), "Compression".
//!
//! ```text
//!   a write --> Compressor::wants? -- no --> as it is
//!                      '------------ yes --> pieces of 64 KiB --> one `compressed` frame each --> Decompressor
//! ```
//!
//! All pieces of a connection continue one zstd stream, which ends with the connection. So a loss never leaves the two ends with
//! different histories.

#[cfg(feature = "zstd")]
mod zstd;
#[cfg(not(feature = "zstd"))]
#[path = "no_zstd.rs"]
mod zstd;

use std::{fmt, io};

use bytes::Bytes;

use crate::buf::{Budget, Chain, NoRoom, Share};
use crate::proto::codec::link::{COMPRESSED, HEAD_BYTES, frame_head};

pub(crate) const IS_BUILT: bool = cfg!(feature = "zstd");

/// The most that one frame holds before compression. It takes less than a millisecond.
pub(crate) const PIECE_BYTES: usize = 64 << 10;

/// The largest body of a frame. zstd adds a few bytes to data that do not shrink.
pub(crate) const BODY_BYTES_MAX: usize = PIECE_BYTES + 512;

/// The history has 256 KiB. A peer's larger window is refused before it takes memory.
#[cfg(feature = "zstd")]
const WINDOW_LOG: u32 = 18;

/// The most that a [`Decompressor`] holds: the window, zstd's tables and blocks, and one piece.
const DECOMPRESSOR_BYTES: usize = 1 << 20;

/// The histories of links have their own budget, so that no frame waits for memory which only the end of a link would free.
#[cfg(feature = "io")]
pub(crate) static OF_LINKS: Budget = Budget::new();

/// A shorter write, such as an ack, would not save a tenth of its IP packet.
const WRITE_BYTES_MIN: usize = 64;

/// The gain is judged after each write with which this many bytes are complete.
const JUDGED_BYTES: usize = 32 << 10;

/// The sample of a long write is taken at so many places.
const SAMPLED_PLACES: usize = 16;

/// Compression pauses after this many poor results in a row.
const POOR_RESULTS_MAX: usize = 4;

/// A pause spares this part of the bytes since the last gain. So it ends soon after random data, however long those were.
const SKIPPED_PART: usize = 8;
const SKIPPED_BYTES_MAX: usize = 16 << 20;

/// Bytes before and after compression, including those that were sent as they are.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Sizes {
    pub(crate) before: usize,
    pub(crate) after: usize,
}

impl Sizes {
    const fn add(&mut self, before: usize, after: usize) {
        self.before += before;
        self.after += after;
    }

    /// True if compression has saved a sixteenth.
    const fn has_gained(self) -> bool {
        self.after <= self.before - self.before / 16
    }
}

#[derive(Default)]
pub(crate) struct Compressor {
    /// Made for the first piece, so a connection that carries only acks takes no memory.
    encoder: Option<zstd::Encoder>,
    unjudged: Sizes,
    /// The results and the bytes since the last gain.
    poor_results: usize,
    poor_bytes: usize,
    /// The bytes that may still be sent without a try.
    skips: usize,
    uncounted: Sizes,
}

impl Compressor {
    /// Decides about a whole write. If this returns true, pass all of it to [`Compressor::compress`].
    pub(crate) fn wants(&mut self, write: &Chain) -> bool {
        let bytes = write.len();
        if self.unjudged.before >= JUDGED_BYTES {
            let sizes = std::mem::take(&mut self.unjudged);
            self.judge(sizes.has_gained(), sizes.before);
        }
        if bytes <= self.skips {
            self.skips -= bytes;
            self.poor_bytes = self.poor_bytes.saturating_add(bytes);
        } else if bytes > PIECE_BYTES && !sample(write).has_gained() {
            self.judge(false, bytes);
        } else if bytes >= WRITE_BYTES_MIN {
            return true;
        }
        self.uncounted.add(bytes, bytes);
        false
    }

    fn judge(&mut self, has_gained: bool, bytes: usize) {
        self.poor_results = if has_gained { 0 } else { POOR_RESULTS_MAX.min(self.poor_results + 1) };
        self.poor_bytes = if has_gained { 0 } else { self.poor_bytes.saturating_add(bytes) };
        let pauses = self.poor_results == POOR_RESULTS_MAX;
        self.skips = if pauses { SKIPPED_BYTES_MAX.min(self.poor_bytes / SKIPPED_PART) } else { 0 };
    }

    /// Returns the frame for the first `bytes` of the chain.
    pub(crate) fn compress(&mut self, chain: &Chain, bytes: usize) -> io::Result<Bytes> {
        assert!(bytes <= PIECE_BYTES, "the receiver would refuse a longer piece");
        let encoder = match &mut self.encoder {
            Some(encoder) => encoder,
            none => none.insert(zstd::Encoder::new()?),
        };
        let mut frame = Vec::with_capacity(HEAD_BYTES + bytes + BODY_BYTES_MAX - PIECE_BYTES);
        frame.resize(HEAD_BYTES, 0);
        encoder.compress(part(chain, 0, bytes), &mut frame)?;
        let head = frame_head(COMPRESSED, 0, frame.len() - HEAD_BYTES);
        frame[..HEAD_BYTES].copy_from_slice(&head);

        self.uncounted.add(bytes, frame.len());
        self.unjudged.add(bytes, frame.len());
        Ok(frame.into())
    }

    /// Returns the sizes since the last call.
    pub(crate) fn take_sizes(&mut self) -> Sizes {
        std::mem::take(&mut self.uncounted)
    }
}

/// Compresses some parts of a long write alone, because all of that write must then take the same way.
fn sample(write: &Chain) -> Sizes {
    let bytes = JUDGED_BYTES / SAMPLED_PLACES;
    let stride = write.len() / SAMPLED_PLACES;
    // Equal distances could hit only the random ones of alternating messages.
    let at = |place| part(write, stride * place + place * place * 389 % (stride - bytes), bytes);
    let sample = Vec::from_iter((0..SAMPLED_PLACES).flat_map(at)).concat();
    Sizes { before: sample.len(), after: zstd::compressed_size(&sample) }
}

/// The slices of so many bytes of a chain, from `start` on.
fn part(chain: &Chain, start: usize, bytes: usize) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    chain.slices().map_while(move |slice| {
        let wanted =
            start.saturating_sub(at).min(slice.len())..(start + bytes).checked_sub(at)?.min(slice.len());
        at += slice.len();
        Some(&slice[wanted])
    })
}

/// Why a frame was not decompressed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Unreadable {
    /// The frame is damaged, or its window or its piece is too large.
    Invalid,
    /// The allocation of the history has failed. The same frame may be tried again.
    NoRoom,
}

/// Reserves the memory of one [`Decompressor`].
pub(crate) fn reserve_history(budget: &'static Budget) -> Result<Share, NoRoom> {
    let mut share = Share::of(budget);
    share.resize_without_slot(DECOMPRESSOR_BYTES)?;
    Ok(share)
}

/// Its owner [reserves](reserve_history) its memory, which is allocated for the first piece.
#[derive(Default)]
pub(crate) struct Decompressor {
    decoder: Option<zstd::Decoder>,
}

impl Decompressor {
    /// Returns the piece in the body of a frame.
    pub(crate) fn decompress(&mut self, body: &[u8]) -> Result<Bytes, Unreadable> {
        let decoder = match &mut self.decoder {
            Some(decoder) => decoder,
            none => none.insert(zstd::Decoder::new().ok_or(Unreadable::NoRoom)?),
        };
        decoder.decompress(body).map(Bytes::copy_from_slice).ok_or(Unreadable::Invalid)
    }
}

impl fmt::Debug for Compressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compressor").field("skips", &self.skips).finish_non_exhaustive()
    }
}

impl fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decompressor").finish_non_exhaustive()
    }
}

#[cfg(feature = "zstd")]
#[cfg(test)]
mod tests;
