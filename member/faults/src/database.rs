//! The state's own storage: one file, which each commit replaces.
//!
//! Only some writes are committed at once. So after a kill the file is anywhere between the last sync and the last write, as a
//! database is after a power cut.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// One write in so many is committed without a sync.
const WRITES_PER_COMMIT: u64 = 100;

#[derive(Clone)]
pub(crate) struct Database {
    path: PathBuf,
    writes: u64,
}

impl Database {
    /// Also returns the contents of the last commit.
    pub(crate) fn open(directory: &Path) -> (Self, Option<String>) {
        let path = directory.join("database");
        let contents = path.exists().then(|| fs::read_to_string(&path).expect("a readable database"));
        (Self { path, writes: 0 }, contents)
    }

    pub(crate) fn note_write(&mut self, contents: impl FnOnce() -> String) {
        self.writes += 1;
        if self.writes.is_multiple_of(WRITES_PER_COMMIT) {
            // Without a sync nothing is promised. If the disk stays full, the next sync reports that.
            let _ = self.commit(&contents(), |_| Ok(()));
        }
    }

    pub(crate) fn sync(&self, contents: &str) -> io::Result<()> {
        self.commit(contents, File::sync_data)
    }

    fn commit(&self, contents: &str, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
        let next = self.path.with_extension("next");
        let mut file = File::create(&next)?;
        file.write_all(contents.as_bytes())?;
        sync(&file)?;
        fs::rename(next, &self.path)
    }
}
