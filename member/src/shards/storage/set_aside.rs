//! Keeps the directory of a former replica that may have the only copy of a write or the only right state.
//!
//! The replica's write buffer is flushed first, so that the directory needs no journal. Then the directory gets a marker file, and the
//! journal's manifest lists the replica as deleted. Then the directory is renamed; after a crash the next start does that. A file
//! beside the directory keeps its rows in a shared database, until an operator has its [state saved](super::kept_state) there.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::names::{directory_name, replica_of};
use crate::Failure;
use crate::disk::{Dir, File as _};
use crate::shards::table::RecoveryRecord;
use crate::snapshot::kept_backup;
use crate::wire::ids::ReplicaId;

/// The prefix of the empty file in the data directory that stands for a kept replica whose state is not saved.
const UNSAVED_PREFIX: &str = "unsaved-";

/// The name of the file that marks the directory of a replica that was set aside.
const SET_ASIDE_MARKER: &str = "set-aside";

/// The prefix that a replica's directory gets when it is set aside.
const PREFIX: &str = "set-aside-";

/// The name of the file that marks the directory of any other replica that is kept, and the prefix that this directory gets. It has
/// no write that its shard lacks, so it makes no member unhealthy.
const REPLACED_MARKER: &str = "replaced";
const REPLACED_PREFIX: &str = "replaced-";

/// What the name of a replica's directory can begin with. A search in this order cannot miss a directory that is being renamed.
const PREFIXES: [&str; 3] = ["", PREFIX, REPLACED_PREFIX];

/// Marks the directory of a replica whose own log has all its records. The marker tells the operator why.
pub(super) fn mark(replica: &impl Dir, recovery: Option<&RecoveryRecord>) -> io::Result<()> {
    let cause = match recovery {
        Some(RecoveryRecord { last_index, last_term, .. }) => {
            format!(
                "A recovery has gone on from another replica, after entry {last_index} of term {last_term}.\n"
            )
        }
        None => "The member was removed while it had this replica.\n".to_owned(),
    };
    let marker = replica.create(SET_ASIDE_MARKER)?;
    // The marker counts even if a full disk leaves it empty.
    let _ = marker.write_at(0, cause.as_bytes());
    marker.sync()?;
    replica.sync()
}

/// Marks the directory of a replica that has no write which its shard lacks.
pub(super) fn mark_replaced(replica: &impl Dir) -> io::Result<()> {
    replica.create(REPLACED_MARKER)?.sync()?;
    replica.sync()
}

pub(crate) fn unsaved_name(shard: u16, replica: ReplicaId) -> String {
    format!("{UNSAVED_PREFIX}{}", directory_name(shard, replica))
}

pub(super) fn mark_unsaved(data: &impl Dir, shard: u16, replica: ReplicaId) -> io::Result<()> {
    data.create(&unsaved_name(shard, replica))?.sync()?;
    data.sync()
}

/// The kept replicas whose state is not saved, in the order of their shards.
pub(crate) fn list_unsaved(data: &impl Dir) -> io::Result<BTreeSet<(u16, ReplicaId)>> {
    Ok(data.names()?.iter().filter_map(|name| replica_of(name.strip_prefix(UNSAVED_PREFIX)?)).collect())
}

/// Removes the markers of the directories that are gone. Without a shared database, each state has left with its directory.
pub(crate) fn forget_missing(data: &impl Dir) -> io::Result<()> {
    for (shard, replica) in list_unsaved(data)? {
        if find_directory(data, shard, replica)?.is_none() {
            data.remove(&unsaved_name(shard, replica))?;
        }
    }
    Ok(())
}

/// True if the directory of this replica is here, and has no saved state.
pub(super) fn is_incomplete(data: &impl Dir, shard: u16, replica: ReplicaId) -> io::Result<bool> {
    let Some(name) = find_directory(data, shard, replica)? else { return Ok(false) };
    Ok(!data.child(&name).has(kept_backup::NAME)?)
}

/// The final name of a marked directory whose present name is `name`.
pub(in crate::shards) fn kept_name(replica: &impl Dir, name: &str) -> io::Result<Option<String>> {
    Ok(if replica.has(SET_ASIDE_MARKER)? {
        Some(format!("{PREFIX}{name}"))
    } else {
        replica.has(REPLACED_MARKER)?.then(|| format!("{REPLACED_PREFIX}{name}"))
    })
}

/// True for the directory of a former replica, whose log is whole without the journal.
pub(crate) fn is_kept(replica: &impl Dir) -> io::Result<bool> {
    Ok(kept_name(replica, "")?.is_some())
}

/// The shard and the id of the replica whose directory has this name, also if it was set aside or replaced.
pub(crate) fn replica_in(name: &str) -> Option<(u16, ReplicaId)> {
    PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix).and_then(replica_of))
}

/// The present name of this replica's directory.
pub(crate) fn find_directory(data: &impl Dir, shard: u16, replica: ReplicaId) -> io::Result<Option<String>> {
    for name in PREFIXES.map(|prefix| format!("{prefix}{}", directory_name(shard, replica))) {
        if data.has(&name)? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

pub(crate) fn has_kept_prefix(name: &str) -> bool {
    replica_in(name).is_some() && replica_of(name).is_none()
}

pub(crate) fn is_set_aside(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The names of the replicas that are kept in a data directory, in the order of their shards.
pub(crate) fn kept_names(data: &impl Dir) -> io::Result<Vec<String>> {
    let mut names = data.names()?;
    names.retain(|name| has_kept_prefix(name));
    names.sort_by_key(|name| replica_in(name));
    Ok(names)
}

/// The names of the replicas that are set aside in a data directory, in the order of their shards.
pub(crate) fn list(data: &impl Dir) -> io::Result<Vec<String>> {
    Ok(kept_names(data)?.into_iter().filter(|name| is_set_aside(name)).collect())
}

/// The fields `kept` and `unsaved` of [`ShardHealth`](crate::ShardHealth).
#[derive(Clone, Default, PartialEq)]
pub(crate) struct KeptReplicas {
    pub(crate) directories: Vec<(String, u64)>,
    pub(crate) unsaved: Vec<String>,
}

/// A directory changes only while its state is saved, so the sizes in `former` hold until that has ended.
pub(super) fn list_kept(data: &impl Dir, former: KeptReplicas) -> io::Result<KeptReplicas> {
    let unsaved = Vec::from_iter(list_unsaved(data)?.into_iter().map(|(shard, id)| unsaved_name(shard, id)));
    let known = BTreeMap::from_iter(if unsaved == former.unsaved { former.directories } else { Vec::new() });
    let with_size = |name: String| {
        let bytes = known
            .get(&name)
            .copied()
            .filter(|bytes| *bytes > 0)
            .unwrap_or_else(|| data.child(&name).total_bytes());
        (name, bytes)
    };
    Ok(KeptReplicas { directories: kept_names(data)?.into_iter().map(with_size).collect(), unsaved })
}

pub(crate) fn not_set_aside() -> Failure {
    Failure::Layout(format!(
        "this is no replica that was set aside: give a directory whose name begins with {PREFIX}"
    ))
}
