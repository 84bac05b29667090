//! Stands in for `zstd.rs` without the feature `zstd`. No setting or hello then leads here.

#![allow(clippy::needless_pass_by_ref_mut, reason = "the signatures are those of `zstd.rs`")]

use std::io;

pub(super) enum Encoder {}

impl Encoder {
    pub(super) fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn compress<'a>(
        &mut self,
        _: impl Iterator<Item = &'a [u8]>,
        _: &mut Vec<u8>,
    ) -> io::Result<()> {
        match *self {}
    }
}

pub(super) const fn compressed_size(bytes: &[u8]) -> usize {
    bytes.len()
}

pub(super) enum Decoder {}

impl Decoder {
    pub(super) const fn new() -> Option<Self> {
        None
    }

    pub(super) const fn decompress(&mut self, _: &[u8]) -> Option<&[u8]> {
        match *self {}
    }
}
