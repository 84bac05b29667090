//! Snapshot databases: the sources from which an application sends them, and the sinks that persist them at
//! the receiver.
//!
//! Calls of one source or sink never overlap, but may come from different threads.

use std::io;

use thiserror::Error;

mod chunks;
#[cfg(feature = "io")]
mod files;
mod memory;

pub use chunks::ChunkSource;
#[cfg(feature = "io")]
pub(crate) use files::TemporaryFile;
#[cfg(feature = "io")]
pub use files::{FileSink, FileSource, SnapshotFolder};
pub use memory::MemorySource;

/// A database to send with a snapshot, or the file of an engine. [`FileSource`](crate::FileSource) sends a file,
/// [`MemorySource`] bytes in memory, and [`ChunkSource`] what is written while it is sent.
///
/// `read_at` is called on helper threads and may block. The other methods are called on the thread that
/// sends the snapshot. The source is dropped when the transfer has ended.
pub trait SnapshotSource: Send + 'static {
    /// Returns the size of the database in bytes. It is called once; the transfer fails if the source then returns
    /// more or fewer bytes.
    fn size(&self) -> u64;

    /// Returns false if the size is not known in advance. `size` and `tag` are not called then, and the source is read once, in
    /// order, until it ends.
    fn knows_size(&self) -> bool {
        true
    }

    /// Reads into `buffer`, beginning at `offset`. Returns the number of bytes read, which is 0 only at the end.
    ///
    /// # Errors
    /// The transfer fails with this error.
    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Returns a tag that identifies the content: sources with the same tag must hold the same bytes. It allows an
    /// interrupted transfer to resume when the application sends the same snapshot again, if the receiver is
    /// raftring too.
    ///
    /// A source with a tag is read twice: first for the checksum of all its bytes, and then to send them. The transfer fails if the
    /// two reads differ. A source without a tag is read once, in order, so a change goes unnoticed and its transfer never resumes.
    fn tag(&self) -> Option<Vec<u8>> {
        None
    }
}

/// Persists a received database. [`FileSink`](crate::FileSink) writes a file.
///
/// Methods are called on helper threads and may block. A sink that is dropped without [`SnapshotSink::commit`] must
/// remove what it has written.
///
/// The transport checks only the bytes that it passes to [`SnapshotSink::write`]. A sink may wait for minutes until its transfer
/// resumes, and `commit` must fail if it has lost or changed any bytes.
pub trait SnapshotSink: Send + 'static {
    /// Writes the next bytes, in order.
    ///
    /// # Errors
    /// The transfer fails. [`SinkError::Space`] is answered with status 507, other errors with 500.
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError>;

    /// Makes the database durable, after all bytes were written. Then `Raft::process` receives the message.
    ///
    /// # Errors
    /// As [`SnapshotSink::write`].
    fn commit(self: Box<Self>) -> Result<(), SinkError>;
}

/// A received database cannot be persisted.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum SinkError {
    /// The application does not accept snapshots: it does not implement `Raft::snapshot_sink`.
    #[error("this member takes no snapshots: its Raft::snapshot_sink gives none")]
    Unsupported,
    /// The disk is full, or would be with this database.
    #[error("not enough disk space")]
    Space,
    /// Any other error. The sender receives the text.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for SinkError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Space,
            _ => Self::Failed(error.to_string()),
        }
    }
}
