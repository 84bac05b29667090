//! Sources that need no file at the sender.

use std::hash::{BuildHasher, RandomState};
use std::{fmt, io};

use bytes::Bytes;

use super::SnapshotSource;

/// Sends bytes that are in memory. Clones share them, and a transfer resumes if a clone is sent again.
#[derive(Clone)]
pub struct MemorySource {
    bytes: Bytes,
    /// A hash of the bytes would take long, so the tag is random.
    tag: u64,
}

impl MemorySource {
    /// A source of these bytes, which are not copied.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self { bytes: bytes.into(), tag: RandomState::new().hash_one(()) }
    }
}

impl SnapshotSource for MemorySource {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        io::Read::read(&mut self.bytes.get(offset as usize..).unwrap_or_default(), buffer)
    }

    fn tag(&self) -> Option<Vec<u8>> {
        Some(self.tag.to_le_bytes().into())
    }
}

impl fmt::Debug for MemorySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemorySource").field("size", &self.size()).finish_non_exhaustive()
    }
}

/// Sends the chunks of an iterator, one behind the other, so a state can be serialized while it is sent.
///
/// The iterator runs on a helper thread and may block. An error or a panic fails the transfer, which never resumes. If another thread
/// makes the chunks, the iterator must return an error when that thread fails, or the receiver would take a part for the whole.
pub struct ChunkSource<I> {
    chunks: std::iter::Fuse<I>,
    /// What the last read has left of a chunk.
    rest: Bytes,
}

impl<I: Iterator> ChunkSource<I> {
    /// A source of these chunks, which may have any sizes.
    pub fn new(chunks: I) -> Self {
        Self { chunks: chunks.fuse(), rest: Bytes::new() }
    }
}

impl<B: Into<Bytes>, I: Iterator<Item = io::Result<B>> + Send + 'static> SnapshotSource for ChunkSource<I> {
    fn size(&self) -> u64 {
        0
    }

    fn knows_size(&self) -> bool {
        false
    }

    fn read_at(&mut self, _offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            // The reader would repeat a call that was interrupted, and so skip the chunk.
            self.rest = chunk.map_err(io::Error::other)?.into();
        }
        let part = self.rest.split_to(self.rest.len().min(buffer.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

impl<I> fmt::Debug for ChunkSource<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkSource").finish_non_exhaustive()
    }
}
