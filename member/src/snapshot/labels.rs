//! Finds and compares the shards in backups by their labels, without reading their snapshots.

use std::io::{self, Read, Seek, SeekFrom};
use std::iter;

use super::backup::{Label, read_label, unreadable};
use crate::Failure;

/// The recovery of a shard keeps the cluster's id, and moves the term on by the milliseconds since the last such
/// [gap](crate::cluster::gap), which are thousands at least. Elections rarely take this many terms between two backups.
const TERMS_OF_RECOVERY: u64 = 1_000;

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
    /// The id of the cluster, or 0 if the backup has none.
    cluster: u64,
    /// The term and the Raft index of the last entry in the snapshot.
    term: u64,
    index: u64,
}

impl ListedShard {
    /// True if this is known to be the same shard as `older`, with all of its writes. So this backup may replace that one.
    ///
    /// The result is false if `older` is ahead or is a kept replica, or if the shard may have been [recovered](crate::Shard::recover)
    /// in between. It is also false for two clusters, however many writes each has. A cluster that was restored, recovered or started
    /// empty is another one, and so is that of a backup without shards from release 0.9.0 or earlier.
    #[must_use]
    pub fn continues(&self, older: &Self) -> bool {
        let is_same_shard = self.cluster != 0 && (self.cluster, self.shard) == (older.cluster, older.shard);
        let is_same_log = self.term.checked_sub(older.term).is_some_and(|terms| terms < TERMS_OF_RECOVERY);
        is_same_shard && is_same_log && self.index >= older.index && !older.is_kept
    }
}

/// Returns the first bytes of a backup with the id of its cluster added to the label, if that has none. `start` must have the
/// whole label.
#[must_use]
pub fn add_cluster_id(mut start: &[u8], cluster: u64) -> Option<Vec<u8>> {
    let label = read_label(&mut start).ok().filter(|label| label.cluster == 0)?;
    Some([&Label { cluster, ..label }.to_bytes(), start].concat())
}

/// Lists the shards in a backup, in a part of a backup, or in any concatenation of backups. Replace a file only if the new
/// backup [continues](ListedShard::continues) each of its shards. The call reads only a few bytes of each shard, and so does not
/// [verify](crate::verify_backup) the shards.
///
/// # Errors
/// The last item is [`Failure::Backup`] if the backup is empty, truncated, or damaged between two snapshots. It is
/// [`Failure::Format`] for the backup of a later release.
pub fn list_backup(backup: impl Read + Seek) -> impl Iterator<Item = Result<ListedShard, Failure>> {
    labels(backup).map(|found| {
        let (label, _) = found?;
        let is_kept = label.is_of_kept_replica();
        let Label { name, shard, shards, cluster, term, index, .. } = label;
        Ok(ListedShard { name, shard: shard as u16, shards: shards as u16, is_kept, cluster, term, index })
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

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;
    use crate::apply::progress::Position;
    use crate::cluster::gap;

    fn label(cluster: u64, term: u64, index: u64) -> Label {
        Label { cluster, term, index, ..Label::default() }
    }

    fn listed(bytes: Vec<u8>) -> ListedShard {
        list_backup(Cursor::new(bytes)).next().expect("an item").expect("a label")
    }

    fn continues(new: &Label, old: &Label) -> bool {
        listed(new.to_bytes()).continues(&listed(old.to_bytes()))
    }

    #[test]
    fn only_the_same_shard_of_the_same_cluster_continues_a_backup_and_only_if_it_is_not_behind() {
        let old = label(1, 5, 100);
        assert!(continues(&old, &old) && continues(&label(1, 9, 200), &old));
        let other_shard = Label { shard: 1, shards: 2, ..old.clone() };
        for new in [label(2, 9, 200), label(1, 5, 99), label(1, 4, 200), label(1, 6, 99), other_shard] {
            assert!(!continues(&new, &old), "{new:?}");
        }
        assert!(!continues(&old, &Label { kept_padding: vec![0], ..old.clone() }));
    }

    #[test]
    fn a_recovered_shard_continues_no_earlier_backup() {
        const SECOND: u64 = 1_000_000;
        let mut now = 1_800_000_000 * SECOND;
        let mut old = label(1, 5, 100);
        for _ in 0..2 {
            let gap = gap::entry(Position::default(), old.term, now, now).expect("a gap");
            let new = label(1, gap.term, old.index + 100);
            assert!(!continues(&new, &old));
            old = new;
            now += 2 * SECOND;
        }
    }

    #[test]
    fn a_backup_without_the_id_of_its_cluster_is_continued_only_once_that_is_added() {
        let released = label(0, 5, 100);
        assert!(!continues(&label(1, 5, 200), &released) && !continues(&released, &released));
        let start = [&released.to_bytes()[..], b"file"].concat();
        let named = add_cluster_id(&start, 1).expect("it has no id");
        assert_eq!(named, [&label(1, 5, 100).to_bytes()[..], b"file"].concat());
        assert_eq!(add_cluster_id(&named, 2), None);
    }
}
