//! A state with its own storage: an append-only file, which writes each byte of the user's once.
//!
//! The file has a frame for each batch of writes: the index of the last one, the length of their data, and the data.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use raftring_member::{Entry, Sharded, StateMachine};

use super::Sum;
use crate::meter::SNAPSHOTS;

const NAME: &str = "rows";
const HEADER_BYTES: u64 = 16;

pub(super) struct Database {
    dir: PathBuf,
    file: File,
    sum: Sum,
    applied: u64,
}

impl Database {
    /// Cuts off a frame that a crash has left incomplete.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(dir.join(NAME))?;
        File::open(dir)?.sync_all()?;
        let number_at = |offset| {
            let mut bytes = [0; 8];
            file.read_exact_at(&mut bytes, offset).map(|()| u64::from_le_bytes(bytes))
        };
        let (size, mut end, mut sum, mut applied) = (file.metadata()?.len(), 0, 0, 0);
        while let Some(rest) = size.checked_sub(end + HEADER_BYTES) {
            let (index, length) = (number_at(end)?, number_at(end + 8)?);
            if length > rest {
                break;
            }
            (end, sum, applied) = (end + HEADER_BYTES + length, sum + length, index);
        }
        file.set_len(end)?;
        Ok(Self { dir: dir.to_owned(), file, sum: Sum(sum), applied })
    }

    fn append(&mut self, writes: &[Entry<'_>]) {
        let Some(last) = writes.last() else { return };
        let length = writes.iter().map(|write| write.data.len() as u64).sum();
        let header = [last.index, length].map(u64::to_le_bytes);
        let parts = [header.as_flattened()].into_iter().chain(writes.iter().map(|write| write.data));
        self.file.write_all(&parts.collect::<Vec<_>>().concat()).expect("the disk takes the rows");
        self.applied = last.index;
    }
}

impl StateMachine for Database {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        self.append(&[write]);
        self.sum.apply(write)
    }

    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = Vec<u8>> {
        self.append(writes);
        writes.iter().map(|write| self.sum.apply(*write))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        SNAPSHOTS.fetch_add(1, Ordering::Relaxed);
        io::copy(&mut File::open(self.dir.join(NAME))?, to).map(drop)
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.file.set_len(0)?;
        io::copy(from, &mut self.file)?;
        Self::open(&self.dir)
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.file.sync_data().map(|()| true)
    }

    fn applied(&self) -> u64 {
        self.applied
    }
}

impl Sharded for Database {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        self.sum.query(query)
    }
}
