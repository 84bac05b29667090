//! Lists the log of a replica at a stopped member: its own log, and then the records that only the journal has.

use std::ops::ControlFlow;

use prost::Message as _;

use super::damaged_log::Unfiled;
use super::files::JOURNAL;
use super::journal::{JournalBase, Records};
use super::names::{directory_name, inside};
use super::own_log::ReplayedRecords;
use crate::cluster::listing::list;
use crate::config::LOG_BYTES;
use crate::disk::Dir;
use crate::snapshot::base::MemberBase;
use crate::wal::entries::Entries;
use crate::wal::manifest::Base as _;
use crate::wal::scan::scan;
use crate::wire::ids::ReplicaId;
use crate::{Failure, LogEntry};

pub(crate) const NAME_A_SHARD: &str = "the directory has shards, each with its own log: give one of its subdirectories, \
    such as shard-7-2 for shard 7, or root for the changes of members";

/// `data` is the data directory, in which nothing changes.
pub(crate) fn read_replica_log(
    data: &impl Dir,
    shard: u16,
    replica: ReplicaId,
    visit: impl FnMut(LogEntry<'_>) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let journal_dir = data.child(JOURNAL);
    let journal = scan::<JournalBase>(&journal_dir, LOG_BYTES).map_err(|failure| inside(JOURNAL, failure))?;
    let journal = journal.ok_or(Failure::NoData)?;
    let JournalBase { index, replicas } = &journal.manifest.base;
    let mark = replicas.marks.get(&shard.into()).filter(|mark| mark.replica == replica.0);
    let mut replayed =
        ReplayedRecords::of(&Unfiled::read(data, shard, *mark.ok_or(Failure::NoData)?)?.records);
    let commits = index + 1..journal.entries.last() + 1;
    journal.into_reader(&journal_dir)(commits, &mut |commit| {
        let damaged = |_| Failure::Damaged(format!("{JOURNAL}: entry {} is damaged", commit.index));
        for record in Records::decode(commit.data.clone()).map_err(damaged)?.records {
            if (record.shard, record.replica) == (shard.into(), replica.0) {
                replayed.add(record);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;

    let dir = data.child(&directory_name(shard, replica));
    let mut log = scan::<MemberBase>(&dir, LOG_BYTES)?.ok_or(Failure::NoData)?;
    let (installed, tail) = replayed.into_parts();
    if let Some(installed) = installed.filter(|it| it.base.last_entry() > log.manifest.base.last_entry()) {
        let (index, term) = installed.base.last_entry();
        log.entries = Entries::after(index, term);
        log.manifest = installed;
    }
    list(&dir, log, tail.unwrap_or_default(), visit)
}
