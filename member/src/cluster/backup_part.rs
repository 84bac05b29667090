//! Recognizes a backup that has only the shards of one member.

use std::collections::BTreeSet;
use std::io::{self, Read};

use crate::snapshot::backup::{read_label, read_parts};

/// Returns the `place` and the number of `members` for which [`inspect_backup_part`](crate::ctl::inspect_backup_part) needs exactly
/// the shards in `backup`. A tool can call it after [`Failure::Backup`](crate::Failure::Backup), to tell a part from
/// a damaged backup.
///
/// Returns `None` for a whole backup, for one without spread shards, and for a single shard, which fits many parts.
pub fn find_backup_part(mut backup: impl Read) -> Option<(usize, usize)> {
    let first = read_label(&mut backup).ok().filter(|label| label.replicas > 0)?;
    let shards = first.shards as usize;
    let mut found = BTreeSet::new();
    // A part lacks shards, so the result is an error, and only `found` counts.
    let _ = read_parts(first, backup, |label, file| {
        let shard = label.shard as usize;
        // No part has two consecutive shards, so the rest of a whole backup need not be read.
        if found.contains(&(shard + 1)) || found.contains(&shard.wrapping_sub(1)) {
            found.clear();
            return Err(io::Error::other("the backup is no part").into());
        }
        io::copy(file, &mut io::sink())?;
        found.insert(shard);
        Ok(())
    });
    let mut in_order = found.iter();
    let place = *in_order.next()?;
    let members = in_order.next()? - place;
    let is_part = (0..shards).filter(|shard| shard % members == place).eq(found);
    is_part.then_some((place, members))
}
