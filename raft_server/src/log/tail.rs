//! Distinguishes a torn write at the end of the log, after a crash, from corruption.
//!
//! ```text
//!   head │ record │ record │ half a record, zeros      torn: it was never synced, and is cut off
//!   head │ record │ ????????? │ record │ record        damaged: these records were acknowledged
//! ```
//!
//! raft-engine truncates its newest file at the first record that it cannot read, whatever follows. Each of
//! our writes is fsynced before the next begins, so a crash can only tear the last write. If whole records
//! follow, the disk has lost data that this member had acknowledged, and the member must not vote again.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use fs_err as fs;

/// The header of a file: a magic, then the version and the record alignment in eight bytes each.
const FILE_HEAD: &[u8] =
    b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0";

/// A record's length and compression, and where its items begin.
const HEAD_BYTES: usize = 16;

/// The size of the checksum over a record's items, at the end of the record.
const CHECKSUM_BYTES: usize = 4;

/// Reads the newest file in `folder`, before the engine opens it. Returns the length of a torn write at its
/// end, which the engine will truncate.
///
/// # Errors
/// If the file cannot be read, or whole records follow a broken record.
pub(super) fn check(folder: &Path) -> Result<usize> {
    let Some((path, number)) = newest(folder)? else { return Ok(0) };
    let bytes = fs::read(&path)?;
    // Files are preallocated.
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut end = if bytes.starts_with(FILE_HEAD) { FILE_HEAD.len() } else { 0 };
    let mut at = end;
    while at < written {
        match record_bytes(&bytes[at..], number) {
            Some(_) if at > end => bail!(
                "{} is damaged at byte {end}, and whole records follow: this member has lost what it had \
                 acknowledged; remove it from the cluster and add it as a new one",
                path.display()
            ),
            Some(length) => (at, end) = (at + length, at + length),
            None => at += 1,
        }
    }
    Ok(written.saturating_sub(end))
}

/// The file that the engine writes to, and its number, which is part of the checksums in it.
fn newest(folder: &Path) -> Result<Option<(PathBuf, u32)>> {
    if !folder.exists() {
        return Ok(None);
    }
    let files = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let logs = files.into_iter().filter(|path| path.extension().is_some_and(|end| end == "raftlog"));
    let Some(path) = logs.max() else { return Ok(None) };
    let number = path.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
    let number = number.with_context(|| format!("{} is not a file of the log", path.display()))?;
    // The engine uses the lower half, too.
    Ok(Some((path, number as u32)))
}

/// The length of the record that `bytes` begin with; `None` if the record is incomplete.
fn record_bytes(bytes: &[u8], file: u32) -> Option<usize> {
    let number = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    let length = usize::try_from(number(0)? >> 8).ok()?;
    let items = usize::try_from(number(8)?).ok()?;
    if items < HEAD_BYTES || items + CHECKSUM_BYTES >= length {
        return None;
    }
    let (items, checksum) = bytes.get(..length)?[items..].split_last_chunk::<CHECKSUM_BYTES>()?;
    (crc32fast::hash(items) ^ file == u32::from_le_bytes(*checksum)).then_some(length)
}
