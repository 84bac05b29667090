//! Measures whether the next snapshot would fit on the disk. A state in a database takes no snapshot until another member needs
//! one, which is too late to learn that the snapshot does not fit.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::directory::Directory;
use super::periodic::Periodic;
use crate::disk::Dir as _;
use crate::error::lock;
use crate::wal::segments::PROBE;

/// The time between two measurements.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// The most files of the application that a measurement visits.
const FILES_MAX: usize = 100_000;

pub(super) struct Room {
    dir: Directory,
    reserve: u64,
    rounds: Periodic,
    /// The result of the last round.
    last: Arc<Mutex<Measurement>>,
}

#[derive(Clone, Copy)]
struct Measurement {
    /// The free bytes beyond the reserve.
    room: u64,
    /// The size of the application's files in the data directory.
    application_bytes: u64,
}

impl Room {
    pub(super) fn new(dir: &Directory, reserve: u64) -> Self {
        let last = Arc::new(Mutex::new(Measurement { room: room(dir, reserve), application_bytes: 0 }));
        Self { dir: dir.clone(), reserve, rounds: Periodic::new("raft-room", INTERVAL), last }
    }

    /// Returns the free bytes beyond the reserve, and the estimated size of the next snapshot. The estimate is the size of the
    /// last snapshot, or of the application's files in the data directory if that is larger. Also starts a measurement if one is
    /// due.
    pub(super) fn last(&mut self, snapshot_bytes: u64) -> (u64, u64) {
        if self.rounds.is_due() {
            let dir = self.dir.clone();
            let reserve = self.reserve;
            let last = Arc::clone(&self.last);
            self.rounds.start(move || {
                let measured = Measurement {
                    room: room(&dir, reserve),
                    application_bytes: application_bytes(dir.path()),
                };
                *lock(&last) = measured;
            });
        }
        let Measurement { room, application_bytes } = *lock(&self.last);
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

/// Returns the total size of the application's files under `root`. Files that vanish or cannot be read count as empty, and links
/// are not followed.
pub(super) fn application_bytes(root: &Path) -> u64 {
    let mut directories = vec![root.to_owned()];
    let mut bytes = 0;
    let mut left = FILES_MAX;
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
        for name in own {
            fs::write(dir.path().join(name), [0; 100]).expect("a file");
        }
        for name in ["kv.redb", "db/1.wal"] {
            fs::write(dir.path().join(name), [0; 7]).expect("a file");
        }
        assert_eq!(application_bytes(dir.path()), 14);
    }
}
