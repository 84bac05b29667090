//! The snapshot files of backups that are being read. A slow reader must not hold disk space that the log or a database needs.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, Weak};

use fs_err::File;

use super::host::spawn;
use crate::error::lock;

/// The open file of a backup, or `None` once the member has closed the file to free its space.
type SharedFile = Mutex<Option<File>>;

#[derive(Default)]
pub(super) struct BackupFiles(Vec<Weak<SharedFile>>);

pub(super) struct BackupFile(Arc<SharedFile>);

impl BackupFiles {
    pub(super) fn add(&mut self, file: File) -> BackupFile {
        let shared = Arc::new(Mutex::new(Some(file)));
        self.0.push(Arc::downgrade(&shared));
        BackupFile(shared)
    }

    /// If less than the reserve is free, fails the readers whose deleted files are larger than the free space. Returns true if
    /// there was such a reader.
    pub(super) fn make_room(&mut self, free_bytes: impl FnOnce() -> io::Result<u64>, reserve: u64) -> bool {
        self.0.retain(|file| file.strong_count() > 0);
        if self.0.is_empty() {
            return false;
        }
        match free_bytes() {
            Ok(free) if free < reserve => self.close_larger_than(free),
            _ => false,
        }
    }

    /// Closes the deleted files that only a backup keeps open, and that are larger than `bytes`. Returns true if there was such a
    /// file.
    fn close_larger_than(&self, bytes: u64) -> bool {
        let frees_enough =
            |file: &mut File| file.metadata().is_ok_and(|it| it.nlink() == 0 && it.len() > bytes);
        let mut files = Vec::new();
        for shared in self.0.iter().filter_map(Weak::upgrade) {
            // A file that is being read is locked, and is closed at a later call.
            if let Ok(mut slot) = shared.try_lock()
                && let Some(file) = slot.take_if(frees_enough)
            {
                files.push(file);
            }
        }
        let has_any = !files.is_empty();
        if has_any {
            // Freeing the blocks of a large file takes long.
            drop(spawn("raft-remove", move || drop(files)));
        }
        has_any
    }
}

impl Read for BackupFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let cause = "the backup was cancelled, because its member's disk is nearly full";
        lock(&self.0).as_mut().ok_or_else(|| io::Error::new(io::ErrorKind::StorageFull, cause))?.read(buffer)
    }
}
