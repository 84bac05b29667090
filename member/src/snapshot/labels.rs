//! Finds the shards in a backup by their labels, without reading their snapshots.

use std::io::{self, Read, Seek, SeekFrom};
use std::iter;

use super::backup::{Label, read_label, unreadable};
use crate::Failure;

/// One shard that [`list_backup`] has found, or the whole state of a cluster without shards.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListedShard {
    /// The name of the cluster.
    pub name: String,
    /// The number of the shard, or 0 for the backup of a [`Member`](crate::Member).
    pub shard: u16,
    /// The number of shards of the cluster, or 0 for the backup of a [`Member`](crate::Member).
    pub shards: u16,
    /// True for the state of a [kept replica](crate::ShardHealth::kept), which may have no other copy.
    pub is_kept: bool,
}

/// Lists the shards in a backup, in a part of a backup, or in any concatenation of backups. Use it to learn what a file has before
/// you replace the file. The call reads only a few bytes of each shard, and so does not [verify](crate::verify_backup) the shards.
///
/// # Errors
/// The last item is [`Failure::Backup`] if the backup is empty, truncated, or damaged between two snapshots. It is
/// [`Failure::Format`] for the backup of a later release.
pub fn list_backup(backup: impl Read + Seek) -> impl Iterator<Item = Result<ListedShard, Failure>> {
    labels(backup).map(|found| {
        let (label, _) = found?;
        let is_kept = label.is_of_kept_replica();
        let Label { name, shard, shards, .. } = label;
        Ok(ListedShard { name, shard: shard as u16, shards: shards as u16, is_kept })
    })
}

/// Yields the label of each shard with the offset of its snapshot file. There is at least one item, and an error is the last item.
pub(super) fn labels(mut backup: impl Read + Seek) -> impl Iterator<Item = Result<(Label, u64), Failure>> {
    let mut next = Some(0);
    iter::from_fn(move || {
        let found = label_at(&mut backup, next.take()?).transpose()?;
        if let Ok((label, offset)) = &found {
            next = Some(offset.saturating_add(label.file_bytes));
        }
        Some(found)
    })
}

/// Returns `None` if the previous shard ends exactly at the end of the backup.
fn label_at(backup: &mut (impl Read + Seek), start: u64) -> Result<Option<(Label, u64)>, Failure> {
    let failed = |error: io::Error| unreadable(&error);
    let size = backup.seek(SeekFrom::End(0)).map_err(failed)?;
    if start > size {
        return Err(failed(io::ErrorKind::UnexpectedEof.into()));
    }
    if start == size && size > 0 {
        return Ok(None);
    }
    backup.seek(SeekFrom::Start(start)).map_err(failed)?;
    let label = read_label(backup)?;
    if label.shard >= label.shards.max(1) {
        return Err(Failure::Backup(format!("it has shard {} of only {} shards", label.shard, label.shards)));
    }
    Ok(Some((label, backup.stream_position().map_err(failed)?)))
}
