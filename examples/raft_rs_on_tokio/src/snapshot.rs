//! Sends the map to a follower as a file, and reads such a file.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use raft::SnapshotStatus;
use raftring::snapshots::FileSource;
use raftring::{Bytes, Peers};
use redb::ReadableTable;
use tempfile::NamedTempFile;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::spawn_blocking;

use crate::store::{Map, View};

/// One file is sent so often before Raft is told of a failure, and asks for a newer snapshot.
const ATTEMPTS_MAX: usize = 60;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A snapshot on its way to one follower. Dropping this cancels it.
pub(crate) struct Transfer(oneshot::Receiver<()>);

impl Transfer {
    /// `message` is raft-rs's `MsgSnapshot`, and `view` the map at its index. The file is made in `directory`.
    pub(crate) fn start(peers: Peers, to: u64, message: Bytes, view: View, directory: PathBuf) -> Self {
        let (mut done, outcome) = oneshot::channel();
        tokio::spawn(async move {
            let sent = tokio::select! {
                sent = send(&peers, to, message, view, directory) => sent,
                () = done.closed() => return,
            };
            match sent {
                Ok(()) => _ = done.send(()),
                Err(error) => eprintln!("the snapshot for member {to} has failed: {error:#}"),
            }
        });
        Self(outcome)
    }

    /// Returns `None` while the transfer runs.
    pub(crate) fn status(&mut self) -> Option<SnapshotStatus> {
        match self.0.try_recv() {
            Ok(()) => Some(SnapshotStatus::Finish),
            Err(TryRecvError::Closed) => Some(SnapshotStatus::Failure),
            Err(TryRecvError::Empty) => None,
        }
    }
}

/// Cancels a transfer whose outcome nobody awaits any more.
struct CancelOnDrop(raftring::snapshots::SnapshotHandle);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

async fn send(peers: &Peers, to: u64, message: Bytes, view: View, directory: PathBuf) -> Result<()> {
    let file = spawn_blocking(move || write(&view, &directory)).await??;
    eprintln!("built a snapshot for member {to}");
    let mut attempts = 0;
    loop {
        // The same message and the same file resume where the last attempt has ended.
        let mut transfer = CancelOnDrop(peers.send_file(to, message.clone(), FileSource::open(file.path())?));
        let outcome = (&mut transfer.0).await;
        attempts += 1;
        if outcome.is_ok() || attempts == ATTEMPTS_MAX {
            return Ok(outcome?);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The file has each key and each value behind its length.
fn write(view: &View, directory: &Path) -> Result<NamedTempFile> {
    let mut file = BufWriter::new(NamedTempFile::new_in(directory)?);
    for row in view.iter()? {
        let (key, value) = row?;
        for field in [key.value().as_bytes(), value.value()] {
            file.write_all(&u32::try_from(field.len())?.to_le_bytes())?;
            file.write_all(field)?;
        }
    }
    Ok(file.into_inner()?)
}

pub(crate) fn read(path: &Path, map: &mut Map<'_>) -> Result<()> {
    let mut file = BufReader::new(File::open(path)?);
    while !file.fill_buf()?.is_empty() {
        let key = String::from_utf8(read_field(&mut file)?)?;
        map.insert(&*key, &read_field(&mut file)?[..])?;
    }
    Ok(())
}

fn read_field(file: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let mut field = vec![0; u32::from_le_bytes(length) as usize];
    file.read_exact(&mut field)?;
    Ok(field)
}
