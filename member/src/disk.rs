//! The data directory of a member, real or simulated, and what all its files have in common.
//!
//! ```text
//!   member.wal                    the manifest: who this member is, its checkpoint, and the first segment of its log
//!   member-0000000000000007.wal   a segment of the log, or a spare one
//!   0000000000000064.snap.db      the state after entry 0x64, written here or received
//!   *.part                        a file that is being written
//!   member.probe                  an idle member overwrites its one byte, to learn whether the disk works
//!   restoring                     marks that a restore has begun, and has not succeeded
//! ```
//!
//! The manifest and a snapshot get their final names only when they are complete and durable. A snapshot or a segment is in use
//! once the manifest refers to it; older ones are removed after that. Files with other names are left alone.

use std::{fmt, io};

use crate::Failure;
use crate::rules::Rule;

/// The size of a file's header: eight magic bytes that name its kind, and four bytes for its format.
pub(crate) const HEADER_BYTES: usize = 12;

/// The reserve is at most the volume's size divided by this number.
const RESERVE_DIVISOR: u64 = 10;

/// A directory, real or simulated.
pub(crate) trait Dir: Clone {
    type File: File;

    fn names(&self) -> io::Result<Vec<String>>;
    fn has(&self, name: &str) -> io::Result<bool>;
    /// Creates an empty file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    fn open(&self, name: &str) -> io::Result<Self::File>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Makes a hard link to the file with this name in `from`. Some file systems have no links.
    fn link(&self, name: &str, from: &Self) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Fsyncs the directory, which makes the names of its files durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns the free bytes on the volume, minus the bytes that are reserved.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Reserves `bytes` for writes that cannot be refused any more, in place of the former amount. Child directories share the
    /// amount.
    fn reserve_bytes(&self, bytes: u64);
    /// Returns a subdirectory, which need not exist. The handle keeps no descriptor open.
    fn child(&self, name: &str) -> Self;
    /// Creates a subdirectory unless it exists. Its name is durable after the next `sync` of this directory.
    fn create_child(&self, name: &str) -> io::Result<Self>;
    /// Removes a subdirectory with all its contents.
    fn remove_child(&self, name: &str) -> io::Result<()>;
    /// Returns the space that the files in this directory and below it take. Files that cannot be examined do not count.
    fn total_bytes(&self) -> u64;
}

pub(crate) trait File {
    fn size(&self) -> io::Result<u64>;
    /// The size without the holes. It only guides preallocation, so an estimate will do.
    fn allocated_bytes(&self) -> io::Result<u64> {
        self.size()
    }

    /// Appends a hole up to this size.
    fn extend_to(&self, size: u64) -> io::Result<()>;
    /// Fills the whole buffer.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Drops the synced pages of the file from the page cache, because they are seldom read.
    fn uncache(&self) {}

    fn sync(&self) -> io::Result<()>;
}

/// Returns the bytes that a snapshot must leave free, so that the log and a database do not run out of disk space.
pub(crate) fn reserve(log_bytes: u64, volume_bytes: u64) -> u64 {
    log_bytes.min(volume_bytes / RESERVE_DIVISOR)
}

/// Fails unless the reserve stays free after a snapshot has grown by `bytes`.
pub(crate) fn check_room(dir: &impl Dir, bytes: u64, reserve: u64) -> io::Result<()> {
    let free = dir.free_bytes()?;
    if free >= bytes.saturating_add(reserve) {
        return Ok(());
    }
    let text = format!(
        "the snapshot does not fit, with {} KiB left of which {} KiB must stay free for the log",
        free >> 10,
        reserve >> 10
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Writes the file `part`, and renames it to `name`. After a crash, `name` is either the former file or the complete new one.
pub(crate) fn replace<F: Dir, T, E: From<io::Error>>(
    dir: &F,
    part: &str,
    name: &str,
    write: impl FnOnce(&F::File) -> Result<T, E>,
) -> Result<T, E> {
    let file = dir.create(part)?;
    let written = write(&file)?;
    if Rule::FileIsSynced.holds() {
        file.sync()?;
    }
    dir.rename(part, name)?;
    if Rule::DirectoryIsSynced.holds() {
        dir.sync()?;
    }
    Ok(written)
}

pub(crate) fn deleted(file: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{file} was deleted while the member was running"))
}

pub(crate) fn header(magic: &[u8; 8], format: u32) -> Vec<u8> {
    [&magic[..], &format.to_le_bytes()].concat()
}

/// Returns the format of a file, if it is one that this release reads.
pub(crate) fn read_header(
    name: &str,
    magic: &[u8; 8],
    format_max: u32,
    bytes: &[u8],
) -> Result<u32, Failure> {
    match bytes.strip_prefix(magic).and_then(<[u8]>::first_chunk).copied().map(u32::from_le_bytes) {
        Some(format) if format > format_max => Err(Failure::Format(name.to_owned())),
        Some(format @ 1..) => Ok(format),
        _ => Err(Failure::Damaged(format!("{name} does not begin like a file of a member"))),
    }
}

/// Returns the numbers of the files whose names the function `name` can produce, in order.
pub(crate) fn numbered(
    dir: &impl Dir,
    prefix: &str,
    suffix: &str,
    name: fn(u64) -> String,
) -> io::Result<Vec<u64>> {
    let number = |file: String| {
        let digits = file.strip_prefix(prefix)?.strip_suffix(suffix)?;
        u64::from_str_radix(digits, 16).ok().filter(|number| name(*number) == file)
    };
    let mut numbers: Vec<_> = dir.names()?.into_iter().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// The CRC-32 of a file.
#[derive(Default)]
pub(crate) struct Checksum(pub(crate) crc32fast::Hasher);

impl Checksum {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// True if the last four bytes were the checksum of all earlier bytes: the CRC-32 of such data is a constant.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.clone().finalize() == 0x2144_df1c
    }
}

/// Durably replaces a file by a header, `body`, and the CRC-32 of both.
pub(crate) fn write_sealed(
    dir: &impl Dir,
    name: &str,
    magic: &[u8; 8],
    format: u32,
    body: &[u8],
) -> io::Result<()> {
    let mut bytes = [&header(magic, format), body].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    replace(dir, &format!("{name}.part"), name, |file| file.write_at(0, &bytes))
}

/// Returns the body of a file from [`write_sealed`], or `None` if the file is damaged or has more than `bytes_max`.
pub(crate) fn read_sealed(
    dir: &impl Dir,
    name: &str,
    magic: &[u8; 8],
    format: u32,
    bytes_max: u64,
) -> Result<Option<Vec<u8>>, Failure> {
    let file = dir.open(name)?;
    let mut bytes = vec![0; file.size()?.min(bytes_max) as usize];
    file.read_at(0, &mut bytes)?;
    match read_header(name, magic, format, &bytes) {
        Err(Failure::Damaged(_)) => return Ok(None),
        result => result?,
    };
    let intact =
        bytes.split_last_chunk().filter(|(body, checksum)| crc32fast::hash(body).to_le_bytes() == **checksum);
    Ok(intact.and_then(|(body, _)| body.get(HEADER_BYTES..)).map(<[u8]>::to_vec))
}
