//! A source whose bytes are in memory.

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
