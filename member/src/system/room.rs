//! Measures whether the next snapshot would fit. A state in a database takes none until a member needs it, which is too late to learn that.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::directory::Directory;
use super::periodic::Periodic;
use crate::disk::Dir as _;
use crate::error::lock;
use crate::wal::segments::PROBE;

pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// The application's files count up to this number.
const FILES_MAX: usize = 100_000;

pub(super) struct Room {
    dir: Directory,
    reserve: u64,
    rounds: Periodic,
    /// The free bytes beyond the reserve, and the size of the application's files. Each round replaces both.
    last: Arc<Mutex<(u64, u64)>>,
}

impl Room {
    pub(super) fn new(dir: &Directory, reserve: u64) -> Self {
        let last = Arc::new(Mutex::new((room(dir, reserve), 0)));
        Self { dir: dir.clone(), reserve, rounds: Periodic::new("raft-room", INTERVAL), last }
    }

    /// Returns the free bytes beyond the reserve, and the estimated size of the next snapshot: that of the last one, or of the
    /// application's files in the data directory if that is larger.
    pub(super) fn last(&mut self, snapshot_bytes: u64) -> (u64, u64) {
        if self.rounds.is_due() {
            let (dir, reserve, last) = (self.dir.clone(), self.reserve, Arc::clone(&self.last));
            self.rounds.start(move || {
                let measured = (room(&dir, reserve), application_bytes(dir.path()));
                *lock(&last) = measured;
            });
        }
        let (room, application_bytes) = *lock(&self.last);
        (room, application_bytes.max(snapshot_bytes))
    }
}

fn room(dir: &Directory, reserve: u64) -> u64 {
    dir.free_bytes().unwrap_or(0).saturating_sub(reserve)
}

/// True for the names of the member's files.
pub(crate) fn is_own(name: &str) -> bool {
    let whole = name.strip_suffix(".part").unwrap_or(name);
    (whole == "member.wal" || whole.starts_with("member-")) && whole.ends_with(".wal")
        || whole.ends_with(".snap.db")
        || name == "state.part"
        || name == PROBE
}

/// Files that vanish or cannot be read count as empty, and links are not followed.
pub(super) fn application_bytes(root: &Path) -> u64 {
    let (mut directories, mut bytes, mut left) = (vec![root.to_owned()], 0, FILES_MAX);
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten().take(left) {
            left -= 1;
            match entry.metadata() {
                Ok(file) if file.is_dir() => directories.push(entry.path()),
                Ok(file) if directory != root || !is_own(&entry.file_name().to_string_lossy()) => {
                    bytes += file.len()
                }
                _ => {}
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_files_of_the_application_count() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("db")).expect("a directory");
        let own = ["member.wal", "member-0000000000000001.wal", "0000000000000007.snap.db", "state.part"];
        own.iter().for_each(|name| fs::write(dir.path().join(name), [0; 100]).expect("a file"));
        ["kv.redb", "db/1.wal"]
            .iter()
            .for_each(|name| fs::write(dir.path().join(name), [0; 7]).expect("a file"));
        assert_eq!(application_bytes(dir.path()), 14);
    }
}
