//! The files of a member.
//!
//! ```text
//!   member.wal                   who this member is, its snapshot's index and members, its vote, and later entries
//!   0000000000000064.snap.db     the state after entry 0x64, saved here or received
//!   *.part                       is being written
//! ```
//!
//! A file gets its name when it is whole and durable. A snapshot file counts once the log names it; older ones are removed
//! after that. Files of other names are left alone.

pub(crate) mod log_file;
pub(crate) mod record;
pub(crate) mod snapshot_file;

use std::io;

use crate::Failure;
use crate::rules::Rule;

/// The format of the files that this release writes, and the highest one that it reads.
const FORMAT: u32 = 1;

/// Each file begins with eight bytes that name its kind, and its format.
const HEADER_BYTES: usize = 12;

/// A directory, real or simulated.
pub(crate) trait Dir: Clone {
    type File: File;

    fn names(&self) -> io::Result<Vec<String>>;
    fn has(&self, name: &str) -> io::Result<bool>;
    /// Creates an empty file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    fn open(&self, name: &str) -> io::Result<Self::File>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names of all files durable.
    fn sync(&self) -> io::Result<()>;
}

pub(crate) trait File {
    fn size(&self) -> io::Result<u64>;
    /// Fills the whole buffer.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn truncate(&self, size: u64) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
}

/// Writes the file `part` and renames it. After a crash `name` is the former file or the whole new one.
fn replace<F: Dir>(
    dir: &F,
    part: &str,
    name: &str,
    write: impl FnOnce(&F::File) -> io::Result<()>,
) -> io::Result<()> {
    let file = dir.create(part)?;
    write(&file)?;
    if Rule::FileIsSynced.holds() {
        file.sync()?;
    }
    dir.rename(part, name)?;
    if Rule::DirectoryIsSynced.holds() { dir.sync() } else { Ok(()) }
}

fn header(magic: &[u8; 8]) -> Vec<u8> {
    [&magic[..], &FORMAT.to_le_bytes()].concat()
}

fn check_header(name: &str, magic: &[u8; 8], bytes: &[u8]) -> Result<(), Failure> {
    match bytes.strip_prefix(magic).and_then(<[u8]>::first_chunk).copied().map(u32::from_le_bytes) {
        Some(FORMAT) => Ok(()),
        Some(format) if format > FORMAT => Err(Failure::Format(name.to_owned())),
        _ => Err(Failure::Damaged(format!("{name} does not begin like a file of a member"))),
    }
}
