//! The log file of a child process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::thread;

/// A test that fails prints this many lines of each log.
const LAST_LINES: usize = 60;

/// The log of a member, over all its restarts. If a test fails while it has this, the end of the log is printed.
#[derive(Debug)]
pub struct Log(PathBuf);

impl Log {
    /// The file need not exist.
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// Opens the file for an output of a process.
    pub fn open(&self) -> File {
        File::options().create(true).append(true).open(&self.0).expect("a log")
    }

    /// Returns everything that was logged so far.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.0).unwrap_or_default()).into_owned()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if thread::panicking() && self.0.exists() {
            let text = self.text();
            let lines = Vec::from_iter(text.lines());
            let end = &lines[lines.len().saturating_sub(LAST_LINES)..];
            eprintln!("---- the end of {}\n{}", self.0.display(), end.join("\n"));
        }
    }
}
