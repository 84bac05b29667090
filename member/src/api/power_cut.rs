//! What a power cut leaves of a state machine's files, for [`LocalCluster::crash`](crate::LocalCluster::crash).
//!
//! A process can neither observe the calls of `fsync` nor read what the disk has below a dirty page. So there are only two
//! outcomes, both of which a real power cut can have: the files as they are, or as they were at the start of the member. The
//! second outcome needs proof that nothing was synced since. The proof uses `write_bytes` in `/proc/thread-self/io`, which grows
//! when a thread dirties a clean page:
//!
//! - Each page that has changed is dirty: writing it again adds nothing to that count.
//! - No page was synced and then changed again: the thread of the state machine has dirtied exactly as much as is dirty.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use fs_err as fs;
use fs_err::os::unix::fs::FileExt;
use rustix::param::page_size;

use crate::system::room::is_own;

/// The largest total size of the files, which are copied into memory.
const IMAGE_BYTES_MAX: u64 = 256 << 20;

/// How long the copy is retried while other threads change the files.
const COPY_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts to copy the files.
const COPY_PAUSE: Duration = Duration::from_millis(10);

/// The directories and the regular files of a state machine, at one moment. A directory comes before its files.
#[derive(Default, PartialEq)]
pub(super) struct Image {
    directories: BTreeMap<PathBuf, Permissions>,
    files: BTreeMap<PathBuf, FileImage>,
}

#[derive(PartialEq)]
struct FileImage {
    permissions: Permissions,
    bytes: Vec<u8>,
}

/// The synced files at the start of a member.
pub(super) struct Synced {
    image: Image,
    /// The bytes that the state machine's thread had dirtied until then.
    dirtied: u64,
}

impl Synced {
    /// Copies and fsyncs the files. Call this on the state machine's thread.
    pub(super) fn take(dir: &Path) -> io::Result<Self> {
        let image = Image::take(dir)?;
        for path in image.files.keys() {
            fs::File::open(path)?.sync_all()?;
        }
        Ok(Self { image, dirtied: dirtied()? })
    }

    /// True if the files have changed, and no change has reached the disk. The check writes to the files, so they must be
    /// replaced afterwards.
    fn is_all_that_is_durable(&self, now: &Image) -> io::Result<bool> {
        let by_state = dirtied()? - self.dirtied;
        // A removal or a truncation may be durable without any page.
        let has_only_grown = |(path, old): (_, &FileImage)| {
            now.files.get(path).is_some_and(|new| new.bytes.len() >= old.bytes.len())
        };
        if by_state == 0 || !self.image.files.iter().all(has_only_grown) {
            return Ok(false);
        }
        let mut dirty = 0;
        let mut has_changed = false;
        for (path, FileImage { bytes: new, .. }) in &now.files {
            let old = self.image.bytes(path);
            let file = fs::OpenOptions::new().write(true).open(path)?;
            // Writes the same bytes again, and returns the size of the pages among them that were clean.
            let clean_bytes = |offset: usize, bytes: &[u8]| {
                let before = dirtied()?;
                file.write_all_at(bytes, offset as u64)?;
                io::Result::Ok(dirtied()? - before)
            };
            let mut old_pages = old.chunks(page_size());
            for (at, page) in new.chunks(page_size()).enumerate() {
                if old_pages.next() != Some(page) && clean_bytes(at * page_size(), page)? > 0 {
                    return Ok(false);
                }
            }
            dirty += (new.len().next_multiple_of(page_size()) as u64).saturating_sub(clean_bytes(0, new)?);
            if old != new {
                has_changed = true;
                // On tmpfs, and without the kernel's accounting, a synced page would pass for dirty, too.
                file.sync_data()?;
                if clean_bytes(0, &new[..1])? == 0 {
                    return Ok(false);
                }
            }
        }
        Ok(has_changed && dirty == by_state)
    }
}

impl Image {
    /// Returns the files that survive a power cut now, and whether they lack changes. Call this on the state machine's thread,
    /// which must do no work afterwards.
    pub(super) fn after_power_cut(dir: &Path, synced: Option<Synced>) -> io::Result<(Self, bool)> {
        let mut image = Self::take(dir)?;
        let Some(synced) = synced.filter(|synced| synced.is_all_that_is_durable(&image).unwrap_or(false))
        else {
            return Ok((image, false));
        };
        // The name of a new file may be durable, so such a file survives as an empty one.
        for (path, file) in &mut image.files {
            file.bytes = synced.image.bytes(path).to_vec();
        }
        Ok((image, true))
    }

    /// Replaces the files of a state machine that was dropped.
    pub(super) fn put_back(&self, dir: &Path) -> io::Result<()> {
        let Listing { directories, files } = list(dir)?;
        for path in files.keys() {
            fs::remove_file(path)?;
        }
        for path in directories.keys().rev() {
            if !self.directories.contains_key(path) {
                fs::remove_dir_all(path)?;
            }
        }
        for (path, permissions) in &self.directories {
            fs::create_dir_all(path)?;
            fs::set_permissions(path, permissions.clone())?;
        }
        for (path, file) in &self.files {
            fs::write(path, &file.bytes)?;
            fs::set_permissions(path, file.permissions.clone())?;
        }
        Ok(())
    }

    /// Copies the files. A database may have threads that write, so a copy counts only if the next copy is equal.
    fn take(dir: &Path) -> io::Result<Self> {
        let began = Instant::now();
        while began.elapsed() < COPY_TIME_MAX {
            match Self::read(dir).and_then(|image| Ok((Self::read(dir)? == image).then_some(image))) {
                Ok(Some(image)) => return Ok(image),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => thread::sleep(COPY_PAUSE),
            }
        }
        Err(io::Error::other("other threads change them all the time"))
    }

    fn read(dir: &Path) -> io::Result<Self> {
        let Listing { directories, files } = list(dir)?;
        if files.values().map(std::fs::Metadata::len).fold(0, u64::saturating_add) > IMAGE_BYTES_MAX {
            return Err(io::Error::other(format!("they have more than {} MiB", IMAGE_BYTES_MAX >> 20)));
        }
        let mut image = Self { directories, ..Self::default() };
        for (path, metadata) in files {
            let mut bytes = Vec::new();
            // A file that has grown meanwhile differs from the next copy.
            fs::File::open(&path)?.take(metadata.len()).read_to_end(&mut bytes)?;
            image.files.insert(path, FileImage { permissions: metadata.permissions(), bytes });
        }
        Ok(image)
    }

    fn bytes(&self, path: &Path) -> &[u8] {
        self.files.get(path).map_or(&[], |file| &file.bytes)
    }
}

#[derive(Default)]
struct Listing {
    directories: BTreeMap<PathBuf, Permissions>,
    files: BTreeMap<PathBuf, std::fs::Metadata>,
}

/// Lists the directories and regular files under `root`, except the member's own files. Links are not followed.
fn list(root: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let mut left = vec![root.to_owned()];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if directory == root && is_own(&entry.file_name().to_string_lossy()) {
                continue;
            }
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                listing.directories.insert(entry.path(), metadata.permissions());
                left.push(entry.path());
            } else if metadata.is_file() {
                listing.files.insert(entry.path(), metadata);
            }
        }
    }
    Ok(listing)
}

/// Returns the bytes of the clean pages that this thread has made dirty.
fn dirtied() -> io::Result<u64> {
    let text = fs::read_to_string("/proc/thread-self/io")?;
    let bytes = text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
    bytes.ok_or_else(|| io::ErrorKind::InvalidData.into())
}
