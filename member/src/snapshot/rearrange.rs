//! Makes one backup with shards out of others, while it is read: with more shards, or with the shards of two backups.
//!
//! Only the labels change. The snapshot files are passed on as they are, and the reader of the result verifies them.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Cursor, Read, Seek, SeekFrom};

use super::backup::{Label, read_label, unreadable};
use crate::wire::version::PROTOCOL_OF_APP_VERSIONS;
use crate::{Failure, SHARDS_MAX};

/// Returns a backup with more shards, for [`restore`](crate::restore) or [`restore_part`](crate::restore_part). `shards` is a
/// multiple of the present number.
///
/// The keys of an old shard belong to several new shards. Each of those begins with the whole state of the old shard, and drops
/// the other keys through [`Sharded::retain`](crate::Sharded::retain) at its first start. So the restore needs the disk space of
/// the backup times the factor, until each new shard has taken a snapshot.
///
/// ```no_run
/// # fn job(config: raftring_member::Config) -> Result<(), Box<dyn std::error::Error>> {
/// let backup = raftring_member::split_backup(std::fs::File::open("shop.backup")?, 32)?;
/// raftring_member::restore("data", &config, backup)?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// [`Failure::Backup`] if the backup cannot be read, and [`Failure::Layout`] if it has no shards or `shards` is no multiple.
pub fn split_backup<R: Read + Seek>(backup: R, shards: u16) -> Result<impl Read + use<R>, Failure> {
    Rearranged::of(vec![backup])?.split(shards)
}

/// Returns the shards of `backup`, and from `older` those that it lacks, such as a shard that had failed. Both are backups of the
/// same cluster. The later writes to those shards are lost. With `shards` the result is also [split](split_backup).
///
/// # Errors
/// [`Failure::Backup`] if a backup cannot be read or the backups are of two clusters. [`Failure::Layout`] if a backup has no
/// shards, or `shards` is no multiple of the present number.
pub fn fill_backup<R: Read + Seek>(
    backup: R,
    older: R,
    shards: Option<u16>,
) -> Result<impl Read + use<R>, Failure> {
    let filled = Rearranged::of(vec![backup, older])?;
    match shards {
        Some(shards) => filled.split(shards),
        None => Ok(filled),
    }
}

/// The backup of one shard.
#[derive(Clone)]
struct Piece {
    label: Label,
    /// The position in `Rearranged::sources` of the backup with the snapshot file, and the offset of that file.
    source: usize,
    offset: u64,
}

struct Rearranged<R> {
    sources: Vec<R>,
    /// The pieces that have not begun.
    pieces: VecDeque<Piece>,
    /// The rest of the present piece: its label, and then `unread_bytes` of this source.
    label: Cursor<Vec<u8>>,
    source: usize,
    unread_bytes: u64,
}

impl<R: Read + Seek> Rearranged<R> {
    /// Takes each shard from the first source that has it.
    fn of(mut sources: Vec<R>) -> Result<Self, Failure> {
        let mut pieces = VecDeque::<Piece>::new();
        for (source, backup) in sources.iter_mut().enumerate() {
            let taken = BTreeSet::from_iter(pieces.iter().map(|piece| piece.label.shard));
            for (label, offset) in read_labels(backup)? {
                if pieces.front().is_some_and(|first| first.label.cluster != label.cluster) {
                    return Err(Failure::Backup("it has shards of two clusters".to_owned()));
                }
                if !taken.contains(&label.shard) {
                    pieces.push_back(Piece { label, source, offset });
                }
            }
        }
        Ok(Self { sources, pieces, label: Cursor::default(), source: 0, unread_bytes: 0 })
    }

    /// The shard of a key is its hash modulo the number of shards. So the children of a shard have its number modulo the old number.
    fn split(mut self, shards: u16) -> Result<Self, Failure> {
        let old = self.pieces[0].label.shards;
        let new = u32::from(shards);
        if new < old || !new.is_multiple_of(old) || shards > SHARDS_MAX {
            return Err(Failure::Layout(format!(
                "the backup has {old} shards, and cannot be split into {new}: give a multiple of {old}, up to {SHARDS_MAX}"
            )));
        }
        if new == old {
            return Ok(self);
        }
        let mut children = VecDeque::new();
        for parent in &self.pieces {
            for shard in (parent.label.shard..new).step_by(old as usize) {
                let protocol = PROTOCOL_OF_APP_VERSIONS;
                let label =
                    Label { shard, shards: new, protocol, has_foreign_keys: true, ..parent.label.clone() };
                children.push_back(Piece { label, ..*parent });
            }
        }
        self.pieces = children;
        Ok(self)
    }
}

/// Returns the label of each shard with the offset of its snapshot file. There is at least one.
fn read_labels(backup: &mut (impl Read + Seek)) -> Result<Vec<(Label, u64)>, Failure> {
    let failed = |error: io::Error| unreadable(&error);
    let size = backup.seek(SeekFrom::End(0)).map_err(failed)?;
    let mut labels: Vec<(Label, u64)> = Vec::new();
    let mut next = 0;
    while labels.is_empty() || next < size {
        backup.seek(SeekFrom::Start(next)).map_err(failed)?;
        let label = read_label(backup)?;
        if label.shards == 0 {
            return Err(Failure::Layout(
                "the backup is of a cluster without shards: restore it as it is".to_owned(),
            ));
        }
        let fits = |(other, _): &(Label, u64)| other.shard != label.shard && other.shards == label.shards;
        if label.shard >= label.shards || !labels.iter().all(fits) {
            return Err(Failure::Backup(format!(
                "it has shard {} twice, or of another cluster",
                label.shard
            )));
        }
        let offset = backup.stream_position().map_err(failed)?;
        next = offset.saturating_add(label.file_bytes);
        labels.push((label, offset));
    }
    if next > size { Err(failed(io::ErrorKind::UnexpectedEof.into())) } else { Ok(labels) }
}

impl<R: Read + Seek> Read for Rearranged<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_label_read = self.label.position() == self.label.get_ref().len() as u64;
        if is_label_read && self.unread_bytes == 0 {
            let Some(Piece { label, source, offset }) = self.pieces.pop_front() else { return Ok(0) };
            self.sources[source].seek(SeekFrom::Start(offset))?;
            self.label = Cursor::new(label.to_bytes());
            self.source = source;
            self.unread_bytes = label.file_bytes;
        }
        match self.label.read(buffer)? {
            0 => {
                let length = self.sources[self.source].by_ref().take(self.unread_bytes).read(buffer)?;
                self.unread_bytes -= length as u64;
                Ok(length)
            }
            length => Ok(length),
        }
    }
}
