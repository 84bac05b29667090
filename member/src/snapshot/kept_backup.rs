//! The file with the state of a kept replica, which is a [backup](super::backup) of one shard.

use std::io::{self, BufRead, BufReader, Read as _, Write};

use super::backup::{Label, inspect_backup_shards, read_label};
use super::checkpoint::Checkpoint;
use super::snapshot_file::{self, BeforeWrite, CHECKSUM_BYTES, FileReader, PART, START_BYTES};
use crate::Failure;
use crate::disk::{Dir, File as _, replace};
use crate::wire::hello::Identity;

pub(crate) const NAME: &str = "state.backup";

/// Writes the file durably, and returns the size of its snapshot.
pub(crate) fn write(
    dir: &impl Dir,
    identity: &Identity,
    checkpoint: &Checkpoint,
    before_write: BeforeWrite<'_>,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u64> {
    // The label has the size of the snapshot, so it is written last, and is padded to the room that was left for it.
    let mut label = Label { kept_padding: vec![0], ..Label::of(identity, checkpoint, u64::MAX) };
    let room = label.to_bytes().len();
    replace(dir, PART, NAME, |file| {
        label.file_bytes = snapshot_file::write_at(file, room as u64, &checkpoint.head, before_write, save)?;
        label.kept_padding = vec![0; 1 + room - label.to_bytes().len()];
        file.write_at(0, &label.to_bytes())?;
        Ok(label.file_bytes)
    })
}

/// Verifies the file, and returns a reader of what `StateMachine::save` wrote.
pub(crate) fn read(dir: &impl Dir) -> Result<impl BufRead, Failure> {
    inspect_backup_shards(FileReader::whole(dir.open(NAME)?)?, &[])?;
    let mut file = BufReader::new(FileReader::whole(dir.open(NAME)?)?);
    let label = read_label(&mut file)?;
    let mut snapshot = file.take(label.file_bytes.saturating_sub(CHECKSUM_BYTES));
    let mut start = [0; START_BYTES as usize];
    snapshot.read_exact(&mut start)?;
    let head_bytes = start.last_chunk().map_or(0, |length| u32::from_le_bytes(*length));
    io::copy(&mut snapshot.by_ref().take(head_bytes.into()), &mut io::sink())?;
    Ok(snapshot)
}
