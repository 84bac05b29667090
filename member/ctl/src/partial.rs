//! The hidden file into which a backup is fetched. Its process locks it, so one without a lock is abandoned.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use tempfile::NamedTempFile;

const PREFIX: &str = ".raftring-ctl-";
const SUFFIX: &str = ".part";

/// Another run may remove a new file before it is locked.
const ATTEMPTS_MAX: usize = 8;

pub(crate) fn create(directory: &Path) -> io::Result<NamedTempFile> {
    for _ in 0..ATTEMPTS_MAX {
        let file = tempfile::Builder::new().prefix(PREFIX).suffix(SUFFIX).tempfile_in(directory)?;
        // On a file system without locks, no run removes the file either.
        let _ = file.as_file().lock();
        if fs::exists(file.path())? {
            return Ok(file);
        }
    }
    Err(io::Error::other("another program deletes new files in its directory"))
}

/// Removes what SIGKILL or a power cut has left, as far as this user may.
pub(crate) fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let is_partial =
            entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX));
        if is_partial && let Ok(_locked) = lock(&entry.path()) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn lock(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    file.try_lock()?;
    Ok(file)
}
