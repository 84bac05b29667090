//! Snapshots of the state: files of this server, and databases that etcd members send.
//!
//! ```text
//!   <data-dir>/snapshots/0000000000000064.state      written here: index in hexadecimal
//!   <data-dir>/snapshots/new.part                    is being written
//!   <data-dir>/received/0000000000000064.snap.db     received with a MsgSnap: such a file, or etcd's database
//! ```
//!
//! A file gets its final name when it is complete and durable. It counts once the log refers to it; other
//! files are left over from a crash and are removed.

use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use fs_err::{self as fs, File};
use raftring::raftpb::Message;
use raftring::{FileSource, SnapshotFolder};
use rustix::fs::fstatvfs;

use crate::state::State;

const BUFFER_BYTES: usize = 1 << 20;

/// Free space that a received snapshot must leave for the log and for its copy in `snapshots`. A percentage
/// would be too much on a large disk, and a member without a snapshot is of no use.
const RESERVED_BYTES: u64 = 256 << 20;

/// Free space that a snapshot of this member must leave for the log. It is less, because without the snapshot the log
/// cannot be compacted and takes ever more space.
const LOG_RESERVED_BYTES: u64 = 64 << 20;

/// Bytes of a snapshot that are written and fsynced at once.
const STEP_BYTES: usize = 8 << 20;

const PART: &str = "new.part";

#[derive(Clone)]
pub(crate) struct Snapshots {
    folder: PathBuf,
    /// Where the transport stores received snapshots.
    pub(crate) received: SnapshotFolder,
    /// See [`LOG_RESERVED_BYTES`].
    reserved_bytes: u64,
}

impl Snapshots {
    pub(crate) fn open(data_dir: &Path) -> Result<Self> {
        let folder = data_dir.join("snapshots");
        fs::create_dir_all(&folder)?;
        // Left over from a crash, if there is one.
        let _ = fs::remove_file(folder.join(PART));
        let received = data_dir.join("received");
        // Received files are read at once, so these are left over from a crash.
        if received.exists() {
            fs::remove_dir_all(&received)?;
        }
        let folder_of = |error| anyhow!("{}: {error}", received.display());
        let received = SnapshotFolder::open(&received).map_err(folder_of)?.with_reserve(RESERVED_BYTES, 0);
        Ok(Self { folder, received, reserved_bytes: LOG_RESERVED_BYTES })
    }

    pub(crate) fn load(&self, index: u64) -> Result<State> {
        let path = self.file(index);
        let load = || State::load(&mut BufReader::with_capacity(BUFFER_BYTES, File::open(&path)?));
        load().with_context(|| format!("the snapshot {}", path.display()))
    }

    /// Persists a snapshot of a state. This may take long.
    ///
    /// # Errors
    /// Also if the disk has too little free space. Nothing is left of the snapshot then.
    pub(crate) fn save(&self, state: &State) -> Result<()> {
        let part = self.folder.join(PART);
        self.write(state, &part).inspect_err(|_| drop(fs::remove_file(&part)))?;
        fs::rename(&part, self.file(state.applied()))?;
        File::open(&self.folder)?.sync_all()?;
        Ok(())
    }

    fn write(&self, state: &State, part: &Path) -> Result<()> {
        let file = File::create(part)?;
        let part = Part { file, reserved_bytes: self.reserved_bytes };
        let mut output = BufWriter::with_capacity(STEP_BYTES, part);
        state.save(&mut output)?;
        output.flush()?;
        Ok(())
    }

    /// Opens a file for sending. It can be read to its end even if it is removed meanwhile.
    pub(crate) fn source(&self, index: u64) -> io::Result<FileSource> {
        FileSource::open(self.file(index))
    }

    /// Removes all complete files except the file of `index`.
    pub(crate) fn keep_only(&self, index: u64) -> Result<()> {
        let kept = self.file(index);
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path != kept && path.file_name().is_none_or(|name| name != PART) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Reads the file of a received MsgSnap, and persists its state as a snapshot of this member.
    pub(crate) fn accept(&self, message: &Message) -> Result<State> {
        let path = self.received.file(message.snapshot_index());
        let state = load_received(message, &path);
        // Even if the file is invalid, because nothing else removes it before the next start.
        fs::remove_file(&path)?;
        let state = state?;
        self.save(&state)?;
        Ok(state)
    }

    /// Removes the file of a received MsgSnap, if it has one.
    pub(crate) fn discard(&self, message: &Message) {
        let _ = fs::remove_file(self.received.file(message.snapshot_index()));
    }

    fn file(&self, index: u64) -> PathBuf {
        self.folder.join(format!("{index:016x}.state"))
    }
}

/// A file whose every write is durable and leaves some space free on the disk.
struct Part {
    file: File,
    reserved_bytes: u64,
}

impl Write for Part {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let disk = fstatvfs(&self.file)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free.saturating_sub(bytes.len() as u64) < self.reserved_bytes {
            let advice = "the disk is almost full: free some space, or the log will fill it";
            return Err(io::Error::new(io::ErrorKind::StorageFull, advice));
        }
        self.file.write_all(bytes)?;
        // Not one fsync at the end, because the log's fsyncs would wait for it.
        self.file.sync_data()?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn load_received(message: &Message, path: &Path) -> Result<State> {
    let snapshot = message.snapshot.as_deref().context("a MsgSnap without a snapshot")?;
    let (index, term) = (message.snapshot_index(), message.snapshot_term());
    let mut input = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let state = if input.fill_buf()?.starts_with(State::MAGIC) {
        State::load(&mut input)?
    } else {
        let metadata = raft::eraftpb::Snapshot::from(snapshot.clone()).metadata.unwrap_or_default();
        let conf_state = metadata.conf_state.unwrap_or_default();
        State::load_etcd(snapshot.data.as_deref().unwrap_or_default(), path, index, term, &conf_state)?
    };
    ensure!(state.applied() == index, "a snapshot of {index} that holds the state at {}", state.applied());
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_left_of_a_snapshot_that_was_not_completed() {
        let data = tempfile::tempdir().expect("a folder");
        let files = || fs::read_dir(data.path().join("snapshots")).expect("a folder").count();
        let mut snapshots = Snapshots::open(data.path()).expect("a folder");
        snapshots.reserved_bytes = u64::MAX;
        let error = snapshots.save(&State::new()).expect_err("so much is never free");
        assert!(error.to_string().contains("almost full"), "{error}");
        assert_eq!(files(), 0);

        fs::write(snapshots.folder.join(PART), "of a process that was killed").expect("written");
        let snapshots = Snapshots::open(data.path()).expect("a folder");
        assert_eq!(files(), 0);
        snapshots.save(&State::new()).expect("there is space");
        assert_eq!((files(), snapshots.load(0).expect("it is complete").applied()), (1, 0));
    }
}
