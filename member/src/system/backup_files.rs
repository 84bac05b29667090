//! The snapshot files of backups that are being read. A slow reader must not keep the space that the log or a database needs.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, Weak};

use fs_err::File;

use super::host::spawn;
use crate::error::lock;

/// `None` once the member has taken the file back.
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

    /// If less than the reserve is free, fails the readers that keep more. Returns true if there was one.
    pub(super) fn make_room(&mut self, free_bytes: impl FnOnce() -> io::Result<u64>, reserve: u64) -> bool {
        self.0.retain(|file| file.strong_count() > 0);
        !self.0.is_empty() && free_bytes().is_ok_and(|free| free < reserve && self.close_larger_than(free))
    }

    /// Closes the files that only a backup keeps, and that are larger than this. Returns true if there was one.
    fn close_larger_than(&self, bytes: u64) -> bool {
        let is_worth_it =
            |file: &mut File| file.metadata().is_ok_and(|it| it.nlink() == 0 && it.len() > bytes);
        // A file that is being read is closed at a later call.
        let take = |file: Arc<SharedFile>| file.try_lock().ok()?.take_if(is_worth_it);
        let files: Vec<_> = self.0.iter().filter_map(Weak::upgrade).filter_map(take).collect();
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
