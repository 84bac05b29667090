//! Prepares the storage for redb's recovery, which trusts everything that it reads.
//!
//! After a failed fsync Linux keeps the pages in its cache and marks them clean. redb would find their checksums valid, and
//! build later commits on pages that a power cut loses.

use std::fs::File;
use std::io;
use std::ops::Range;

use redb::StorageBackend;
use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::io::Errno;
use twox_hash::XxHash3_128;

/// The header of redb's file formats 2 and 3, as the design document of redb specifies it.
const HEADER_BYTES: usize = 320;
const MAGIC: &[u8] = b"redb\x1a\x0a\xa9\x0d\x0a";
const FLAGS_OFFSET: usize = MAGIC.len();
/// Five numbers: the page size, the header pages and the most data pages of a region, the full regions, and the data pages of the last.
const LAYOUT_OFFSET: usize = 12;
const SLOT_OFFSETS: [usize; 2] = [64, 192];
const SLOT_BYTES: usize = 128;

/// The flags: the index of the primary commit slot; the file is not closed; the primary is from a two-phase commit.
const PRIMARY: u8 = 1;
const RECOVERY_REQUIRED: u8 = 2;
const TWO_PHASE: u8 = 4;

/// The bytes that are rewritten at a time.
const REWRITE_BYTES_MAX: usize = 1 << 20;

/// After a crash, makes everything that can be read from a file durable. `storage` is the same file.
pub(super) fn rewrite_file(file: &File, storage: &impl StorageBackend) -> io::Result<()> {
    if !has_crashed(storage)? {
        return Ok(());
    }
    // Holes stay holes: the disk may be nearly full.
    let mut end = 0;
    loop {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        end = seek(file, SeekFrom::Hole(start))?;
        rewrite(storage, start..end)?;
    }
    storage.sync_data(false)?;
    // Evict the page cache, so that redb checks what is on disk. Evicting without the rewrite can leave pages
    // that ext4 refuses to read.
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// After a crash, makes everything that can be read from the application's storage durable.
pub(super) fn rewrite_backend(storage: &impl StorageBackend) -> io::Result<()> {
    if !has_crashed(storage)? {
        return Ok(());
    }
    rewrite(storage, 0..storage.len()?)?;
    storage.sync_data(false)
}

fn has_crashed(storage: &impl StorageBackend) -> io::Result<bool> {
    Ok(header(storage)?.is_some_and(|header| header[FLAGS_OFFSET] & RECOVERY_REQUIRED != 0))
}

/// Marks pages dirty. Their bytes do not change, so a crash in here does no harm.
fn rewrite(storage: &impl StorageBackend, range: Range<u64>) -> io::Result<()> {
    range.clone().step_by(REWRITE_BYTES_MAX).try_for_each(|offset| {
        let len = (range.end - offset).min(REWRITE_BYTES_MAX as u64) as usize;
        storage.write(offset, &storage.read(offset, len)?)
    })
}

/// Refuses a file that is shorter than its header says, at which redb would panic. Extending it could roll a durable commit back.
pub(super) fn check_length(storage: &impl StorageBackend) -> io::Result<()> {
    let Some(header) = header(storage)? else { return Ok(()) };
    let numbers = header[LAYOUT_OFFSET..].as_chunks().0;
    let [page_bytes, header_pages, region_pages, full_regions, last_pages] =
        std::array::from_fn(|at| u128::from(u32::from_le_bytes(numbers[at])));
    let last_region = if last_pages > 0 { header_pages + last_pages } else { 0 };
    let needed = page_bytes * (1 + full_regions * (header_pages + region_pages) + last_region);
    match storage.len()? {
        length if u128::from(length) >= needed => Ok(()),
        length => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the file is cut short, to {length} of {needed} bytes"),
        )),
    }
}

/// Overwrites a commit slot that a power cut has torn with the other slot, which holds the last complete commit.
///
/// Before 4.2, redb writes a torn slot back with a valid checksum when its repair begins. After a crash
/// during the repair it mistakes that slot for the latest commit, and rolls back a durable commit. A crash in
/// this function leaves the slot torn.
pub(super) fn replace_torn_slot(storage: &impl StorageBackend) -> io::Result<()> {
    let Some(header) = header(storage)? else { return Ok(()) };
    let slots = SLOT_OFFSETS.map(|offset| &header[offset..][..SLOT_BYTES]);
    let (torn, whole) = match slots.map(has_valid_checksum) {
        [false, true] => (0, 1),
        [true, false] => (1, 0),
        _ => return Ok(()),
    };
    let flags = header[FLAGS_OFFSET];
    if flags & TWO_PHASE != 0 && usize::from(flags & PRIMARY) == torn {
        // That slot was durable before it became the primary, so it is corrupt and not torn.
        return Ok(());
    }
    storage.write(SLOT_OFFSETS[torn] as u64, slots[whole])?;
    storage.sync_data(false)
}

/// `None` if the storage is empty or belongs to another program.
fn header(storage: &impl StorageBackend) -> io::Result<Option<Vec<u8>>> {
    if storage.len()? < HEADER_BYTES as u64 {
        return Ok(None);
    }
    Ok(Some(storage.read(0, HEADER_BYTES)?).filter(|header| header.starts_with(MAGIC)))
}

fn has_valid_checksum(slot: &[u8]) -> bool {
    slot.split_last_chunk().is_some_and(|(data, sum)| XxHash3_128::oneshot(data) == u128::from_le_bytes(*sum))
}
