//! All calls of the zstd library.

use std::io;

use zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd_safe::{CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer};

use super::{PIECE_BYTES, WINDOW_LOG};

/// With the history, higher levels gain little and cost much.
const LEVEL: i32 = 1;

pub(super) struct Encoder(pub(super) CCtx<'static>);

fn error(code: usize) -> io::Error {
    io::Error::other(format!("zstd: {}", zstd_safe::get_error_name(code)))
}

fn check_room(out: &OutBuffer<'_, Vec<u8>>) -> io::Result<()> {
    if out.pos() < out.capacity() {
        Ok(())
    } else {
        Err(io::Error::other("zstd: a piece has outgrown its frame"))
    }
}

impl Encoder {
    pub(super) fn new() -> io::Result<Self> {
        let mut context = CCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
        context.set_parameter(CParameter::CompressionLevel(LEVEL)).map_err(error)?;
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).map_err(error)?;
        Ok(Self(context))
    }

    /// Appends all that the decoder needs for these slices to `out`, whose capacity must suffice.
    pub(super) fn compress<'a>(
        &mut self,
        slices: impl Iterator<Item = &'a [u8]>,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let filled = out.len();
        let mut out = OutBuffer::around_pos(out, filled);
        for slice in slices {
            let mut input = InBuffer::around(slice);
            // zstd promises only some progress in each call.
            while input.pos() < slice.len() {
                check_room(&out)?;
                self.0
                    .compress_stream2(&mut out, &mut input, ZSTD_EndDirective::ZSTD_e_continue)
                    .map_err(error)?;
            }
        }
        while self.0.flush_stream(&mut out).map_err(error)? > 0 {
            check_room(&out)?;
        }
        Ok(())
    }
}

/// The size of these bytes, when they are compressed without a history.
pub(super) fn compressed_size(bytes: &[u8]) -> usize {
    let mut out = Vec::with_capacity(zstd_safe::compress_bound(bytes.len()));
    zstd_safe::compress(&mut out, bytes, LEVEL).unwrap_or(bytes.len())
}

pub(super) struct Decoder {
    pub(super) context: DCtx<'static>,
    /// It has room for more than a piece, so a piece that is too long shows.
    piece: Vec<u8>,
}

impl Decoder {
    pub(super) fn new() -> Option<Self> {
        let mut context = DCtx::try_create()?;
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG)).ok()?;
        Some(Self { context, piece: Vec::with_capacity(PIECE_BYTES + 1) })
    }

    /// Returns `None` if the bytes are invalid, or hold more than a piece.
    pub(super) fn decompress(&mut self, bytes: &[u8]) -> Option<&[u8]> {
        self.piece.clear();
        let mut input = InBuffer::around(bytes);
        let mut out = OutBuffer::around(&mut self.piece);
        // One call need not take all input, even if there is room for its output.
        while input.pos() < bytes.len() {
            let before = (input.pos(), out.pos());
            self.context.decompress_stream(&mut out, &mut input).ok()?;
            if (input.pos(), out.pos()) == before || out.pos() > PIECE_BYTES {
                return None;
            }
        }
        Some(&self.piece)
    }
}
