//! The log of a member.

use std::env;
use std::io::Write;

use anyhow::Result;
use raft::Storage;
use raft::eraftpb::{Entry, HardState};
use raft::storage::MemStorage;
use tempfile::NamedTempFile;

/// Applied entries that are kept for followers that lag behind.
const KEPT: u64 = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Medium {
    Memory,
    Disk,
}

/// Entries are read from memory. With a file they are also written there, with the hard state, and synced.
pub(crate) struct Log {
    pub(crate) storage: MemStorage,
    file: Option<NamedTempFile>,
    bytes: Vec<u8>,
}

impl Log {
    pub(crate) fn open(members: u64, medium: Medium) -> Result<Self> {
        let storage = MemStorage::new_with_conf_state(((1..=members).collect::<Vec<_>>(), vec![]));
        // The file is beside this program, because the usual temporary directory may be in memory.
        let directory = env::current_exe()?.with_file_name("");
        let file = (medium == Medium::Disk).then(|| NamedTempFile::new_in(directory)).transpose()?;
        Ok(Self { storage, file, bytes: Vec::new() })
    }

    /// Appends what a `Ready` has, and waits until it is on disk if it must be.
    pub(crate) fn append(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<()> {
        self.storage.wl().append(entries)?;
        if let Some(state) = state {
            self.storage.wl().set_hardstate(state.clone());
        }
        let Some(file) = &mut self.file else { return Ok(()) };
        self.bytes.clear();
        for entry in entries {
            for part in [&entry.index.to_le_bytes()[..], &entry.term.to_le_bytes(), &entry.data] {
                self.bytes.extend_from_slice(part);
            }
        }
        if let Some(state) = state {
            for number in [state.term, state.vote, state.commit] {
                self.bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        if !self.bytes.is_empty() {
            file.write_all(&self.bytes)?;
        }
        if sync {
            file.as_file().sync_data()?;
        }
        Ok(())
    }

    /// Drops old entries from memory.
    pub(crate) fn compact(&self, applied: u64) -> Result<()> {
        if applied > self.storage.first_index()? + 2 * KEPT {
            self.storage.wl().compact(applied - KEPT)?;
        }
        Ok(())
    }
}
