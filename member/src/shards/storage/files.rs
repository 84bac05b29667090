//! Opens a data directory with shards, and replays the journal into their own logs. No code of the application runs here.
//!
//! The journal is created before the root group's log, and a replica after both. So if an earlier one of these is missing, it was
//! lost, and the member does not start: a replica that began again with an empty log could vote twice. A replica whose own files are
//! [damaged](super::damaged_log) stays listed for the same reason, and fails alone.

use std::collections::BTreeMap;

use super::damaged_log::{DamagedLog, Unfiled};
use super::journal::{Journal, JournalBase, Replicas, ShardRecord};
use super::logs::ShardLogs;
use super::names::{directory_name, inside, replica_of};
use super::own_log::{OwnLog, ReplayedRecords, UnopenedReplica};
use super::part::Part;
use super::replica_keys;
use super::set_aside;
use crate::cluster::open::{UNFINISHED, find_log, read_log};
use crate::disk::Dir;
use crate::rules::Rule;
use crate::wal::manifest::{self, has_shards, mark_shards};
use crate::wal::scan::scan;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Config, Failure};

pub(crate) const ROOT: &str = "root";
pub(crate) const JOURNAL: &str = "journal";

/// The maximum `log_bytes` of the root group, which writes only tables and the ids of clients.
const ROOT_LOG_BYTES_MAX: u64 = 4 << 20;

/// `log_bytes` is capped at the size of the volume divided by this.
const VOLUME_DIVISOR: u64 = 16;

pub(crate) struct Files<D: Dir> {
    pub(crate) journal: Journal<D>,
    pub(crate) logs: ShardLogs<D>,
    pub(crate) replicas: Vec<UnopenedReplica<D>>,
    pub(crate) holdings: Holdings,
    /// What the start does with the directories that it has not expected, for the log.
    pub(crate) surprises: Vec<String>,
}

/// What the coordinator must know about the data directory.
#[derive(Default)]
pub(crate) struct Holdings {
    /// The id of each shard's replica here.
    pub(crate) replicas: BTreeMap<u16, ReplicaId>,
    /// For each shard, the id of the last replica that was deleted here.
    pub(crate) deleted: BTreeMap<u16, ReplicaId>,
    /// The shards whose own log cannot be opened, each with the cause.
    pub(crate) damaged: Vec<(u16, Failure)>,
    pub(crate) part: Option<Part>,
}

/// Caps `log_bytes` on a small volume. The journal and the space reserved for flushing it take up to seven times `log_bytes`.
pub(crate) fn fit_to_volume(config: Config, volume_bytes: u64) -> Config {
    // Some file systems report no sizes.
    let cap = match volume_bytes / VOLUME_DIVISOR {
        0 => u64::MAX,
        bytes => bytes,
    };
    Config { log_bytes: config.log_bytes.min(cap), ..config }
}

pub(crate) fn root_config(config: &Config) -> Config {
    Config { log_bytes: config.log_bytes.min(ROOT_LOG_BYTES_MAX), ..config.clone() }
}

pub(crate) fn is_of_shard(name: &str) -> bool {
    replica_of(name).is_some()
}

/// Returns the id of the directory's member, if it has been in a cluster.
///
/// Refuses the directory of a member without shards, and marks an empty directory as one with shards.
pub(crate) fn find_member(dir: &impl Dir, config: &Config) -> Result<Option<MemberId>, Failure> {
    if dir.has(UNFINISHED)? {
        return Err(Failure::Unrestored);
    }
    if !has_shards(dir)? {
        if find_log(dir, config.log_bytes)?.is_some() {
            config.check_shards("the data directory", 0, 0)?;
        }
        mark_shards(dir)?;
    }
    if let Some(part) = Part::read(dir)? {
        part.check_settings(config)?;
    }
    if !dir.has(ROOT)? {
        return Ok(None);
    }
    let log = read_log(&dir.child(ROOT), &root_config(config), 0).map_err(|failure| inside(ROOT, failure))?;
    Ok(log.map(|log| MemberId(log.manifest.base.identity.id)))
}

/// Empties the directory of a member that has never been in a cluster, so that a `Member` can start in it.
pub(crate) fn unmark(dir: &impl Dir) -> Result<(), Failure> {
    dir.remove_child(ROOT)?;
    dir.remove_child(JOURNAL)?;
    dir.sync()?;
    dir.remove(manifest::NAME)?;
    Ok(dir.sync()?)
}

/// Sets all replicas of a removed member aside. Returns the names of all directories that are set aside.
pub(crate) fn set_all_aside(
    dir: &impl Dir,
    log_bytes: u64,
    member: MemberId,
) -> Result<Vec<String>, Failure> {
    open(dir, log_bytes, Some(member))?.logs.set_all_aside()?;
    Ok(set_aside::list(dir)?)
}

/// Opens the journal and the own logs, and replays the journal into them. `member` is the result of [`find_member`].
pub(crate) fn open<D: Dir>(dir: &D, log_bytes: u64, member: Option<MemberId>) -> Result<Files<D>, Failure> {
    let lost = |name| Err(Failure::Damaged(format!("{name}/ is missing, or is that of another member")));
    let log =
        scan::<JournalBase>(&dir.child(JOURNAL), log_bytes).map_err(|failure| inside(JOURNAL, failure))?;
    let mut listed = log.as_ref().map(|log| log.manifest.base.replicas.clone()).unwrap_or_default();
    let has_replicas = !listed.marks.is_empty() || !listed.deleted.is_empty();
    let part = Part::read(dir)?;
    // Only the replicas of a restored part may exist before the root group does.
    let needs_root = |(shard, id)| part.as_ref().is_none_or(|part| !part.has(shard, id));
    match member {
        None if has_replicas || dir.names()?.iter().any(|name| replica_of(name).is_some_and(needs_root)) => {
            return lost(ROOT);
        }
        Some(id) if log.is_none() || has_replicas && listed.member != id.0 => return lost(JOURNAL),
        _ => {}
    }

    let mut replayed: BTreeMap<u32, Vec<ShardRecord>> = BTreeMap::new();
    let journal = match log {
        Some(log) => Journal::open(&dir.child(JOURNAL), log, log_bytes, |record| {
            // The journal may still have records of replicas that are deleted.
            let Some(mark) = listed.marks.get(&record.shard) else { return };
            if mark.replica == record.replica || !Rule::RecordsNameTheirReplica.holds() {
                replayed.entry(record.shard).or_default().push(record);
            }
        }),
        None => Journal::create(&dir.create_child(JOURNAL)?, log_bytes, Replicas::default()),
    };
    let journal = journal.map_err(|failure| inside(JOURNAL, failure))?;
    // After a kill, the names of the directories may be only in the page cache.
    dir.sync()?;

    let mut logs = BTreeMap::new();
    let mut damaged_logs = BTreeMap::new();
    let mut replicas = Vec::new();
    let mut damaged = Vec::new();
    for (&shard, &mark) in &listed.marks {
        let mut unfiled = Unfiled::read(dir, shard as u16, mark)?;
        unfiled.records.extend(replayed.remove(&shard).unwrap_or_default());
        let shard = shard as u16;
        let name = directory_name(shard, ReplicaId(mark.replica));
        let records = ReplayedRecords::of(&unfiled.records);
        match OwnLog::open(shard, dir.child(&name), log_bytes, unfiled.mark, records) {
            Ok((log, unopened)) => {
                logs.insert(shard, log);
                replicas.push(unopened);
            }
            Err(failure @ Failure::Damaged(_)) if Rule::ReplicaFailsAlone.holds() => {
                damaged_logs.insert(shard, DamagedLog::new(dir, shard, unfiled));
                damaged.push((shard, inside(&name, failure)));
            }
            Err(failure) => return Err(inside(&name, failure)),
        }
    }
    if replicas.is_empty() && !damaged.is_empty() {
        return Err(damaged.swap_remove(0).1);
    }
    let holdings = Holdings {
        replicas: listed.marks.iter().map(|(shard, mark)| (*shard as u16, ReplicaId(mark.replica))).collect(),
        damaged,
        deleted: listed.deleted.iter().map(|(shard, id)| (*shard as u16, ReplicaId(*id))).collect(),
        part: part.clone(),
    };
    replica_keys::adopt(dir, &mut listed)?;
    let logs = ShardLogs::new(dir, log_bytes, &journal, listed, logs, damaged_logs, part)?;
    Ok(Files { surprises: logs.review_unlisted_replicas()?, journal, logs, replicas, holdings })
}
