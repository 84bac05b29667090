//! Makes one backup with shards out of others, while it is read: with more shards, or with the shards of two backups.
//!
//! Only the labels change. The snapshot files are passed on as they are, and the reader of the result verifies them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::time::SystemTime;

use super::backup::{Label, read_start, unreadable};
use super::labels::labels;
use super::snapshot_file::head_in;
use crate::wire::version::PROTOCOL_OF_APP_VERSIONS;
use crate::{Failure, SHARDS_MAX};

/// Returns a backup with more shards, for [`restore`](crate::restore) or [`restore_part`](crate::restore_part). `shards` is a
/// multiple of the present number.
///
/// The keys of an old shard belong to several new shards. Each of those reads the snapshot of the old shard at its first start,
/// and keeps its own keys through [`Sharded::restore_own`](crate::Sharded::restore_own). They share the snapshot's file, unless the
/// file system has no hard links.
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
pub fn split_backup<R: Read + Seek>(mut backup: R, shards: u16) -> Result<impl Read + use<R>, Failure> {
    let pieces = read_pieces(&mut backup, NEWER)?;
    Rearranged::new(vec![backup], pieces).split(shards)
}

/// Returns the shards of `backup`, and from `older` those that it lacks, such as a shard that had failed. Both are backups of the
/// same cluster. The later writes to those shards are lost, so report [`FilledBackup::filled`] to the operator. With `shards` the
/// result is also [split](split_backup).
///
/// # Errors
/// [`Failure::Backup`] if a backup cannot be read, or the backups are of two clusters. A restored cluster counts as another one.
/// Also if the backups may be in the wrong order: `older` is ahead in a shard that both have, or supplies no shard.
/// The state of a [kept replica](crate::ShardHealth::kept) in `backup` may be behind.
/// [`Failure::Layout`] if a backup has no shards, or `shards` is no multiple of the present number.
pub fn fill_backup<R: Read + Seek>(
    mut backup: R,
    mut older: R,
    shards: Option<u16>,
) -> Result<FilledBackup<R>, Failure> {
    let mut pieces = read_pieces(&mut backup, NEWER)?;
    let older_pieces = read_pieces(&mut older, OLDER).map_err(|failure| match failure {
        Failure::Backup(cause) => Failure::Backup(format!("the older backup: {cause}")),
        failure => failure,
    })?;
    pieces.extend(choose_filling(&pieces, older_pieces)?);
    let mut rearranged = Rearranged::new(vec![backup, older], pieces);
    if let Some(shards) = shards {
        rearranged = rearranged.split(shards)?;
    }
    let filled = rearranged.describe_filled()?;
    Ok(FilledBackup { rearranged, filled })
}

/// The bytes of the backup that [`fill_backup`] makes of two backups.
pub struct FilledBackup<R> {
    rearranged: Rearranged<R>,
    filled: Vec<FilledShard>,
}

/// A shard that [`fill_backup`] takes from the older backup.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct FilledShard {
    /// The number of the shard. After a split it is the new number.
    pub shard: u16,
    /// The [`Backup::index`](crate::Backup::index) of the shard in the older backup.
    pub index: u64,
    /// The [time](crate::Entry::time) of the shard's last write in the older backup, if it has a write.
    pub last_write: Option<SystemTime>,
}

impl<R> FilledBackup<R> {
    /// Returns the shards that come from the older backup, in order. There is at least one.
    pub fn filled(&self) -> &[FilledShard] {
        &self.filled
    }
}

impl<R: Read + Seek> Read for FilledBackup<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.rearranged.read(buffer)
    }
}

impl<R> fmt::Debug for FilledBackup<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FilledBackup").field("filled", &self.filled).finish_non_exhaustive()
    }
}

/// Returns the pieces of `older` that `newer` lacks. Fails unless the backups are of one cluster, and in this order.
fn choose_filling(newer: &[Piece], mut older: Vec<Piece>) -> Result<Vec<Piece>, Failure> {
    let refuse = |cause: &str| Err(Failure::Backup(cause.to_owned()));
    if !newer[0].label.is_of_same_cluster(&older[0].label) {
        return refuse(
            "the two backups are of two clusters: give two backups that were taken since the last restore",
        );
    }
    // The term comes first, because the recovery of a shard raises its term, and can lower its Raft index.
    let last_entry = |piece: &Piece| (piece.label.term, piece.label.index);
    let present = BTreeMap::from_iter(newer.iter().map(|piece| (piece.label.shard, piece)));
    // The state of a kept replica is meant to replace a later one.
    let is_ahead = |piece: &&Piece| {
        let newer = present.get(&piece.label.shard).filter(|it| !it.label.is_of_kept_replica());
        newer.is_some_and(|newer| last_entry(piece) > last_entry(newer))
    };
    if let Some(shard) = older.iter().filter(is_ahead).map(|piece| piece.label.shard).min() {
        return refuse(&format!("the older backup is ahead in shard {shard}: exchange the two backups"));
    }
    older.retain(|piece| !present.contains_key(&piece.label.shard));
    if older.is_empty() {
        return refuse("the older backup supplies no shard: exchange the two backups, or restore only one");
    }
    Ok(older)
}

/// The positions of the backups in `Rearranged::sources`.
const NEWER: usize = 0;
const OLDER: usize = 1;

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
    fn new(sources: Vec<R>, pieces: Vec<Piece>) -> Self {
        Self { sources, pieces: pieces.into(), label: Cursor::default(), source: NEWER, unread_bytes: 0 }
    }

    fn describe_filled(&mut self) -> Result<Vec<FilledShard>, Failure> {
        let older = &mut self.sources[OLDER];
        let mut filled = Vec::new();
        for Piece { label, offset, .. } in self.pieces.iter().filter(|piece| piece.source == OLDER) {
            older.seek(SeekFrom::Start(*offset)).map_err(|error| unreadable(&error))?;
            let start = read_start(older.by_ref().take(label.file_bytes))?;
            let damaged =
                |_| Failure::Backup(format!("shard {} of the older backup is damaged", label.shard));
            let head = head_in(&start).map_err(damaged)?;
            let shard = label.shard as u16;
            filled.push(FilledShard { shard, index: head.write_index(), last_write: head.last_write_time() });
        }
        filled.sort_by_key(|filled| filled.shard);
        Ok(filled)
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

/// Returns at least one piece. Fails unless all pieces are different shards of one cluster.
fn read_pieces(backup: impl Read + Seek, source: usize) -> Result<Vec<Piece>, Failure> {
    let mut pieces = Vec::<Piece>::new();
    for found in labels(backup) {
        let (label, offset) = found?;
        if label.shards == 0 {
            return Err(Failure::Layout(
                "the backup is of a cluster without shards: restore it as it is".to_owned(),
            ));
        }
        if pieces.first().is_some_and(|first| !first.label.is_of_same_cluster(&label)) {
            return Err(Failure::Backup("it has shards of two clusters".to_owned()));
        }
        if pieces.iter().any(|piece| piece.label.shard == label.shard) {
            return Err(Failure::Backup(format!("it has shard {} twice", label.shard)));
        }
        pieces.push(Piece { label, source, offset });
    }
    Ok(pieces)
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
