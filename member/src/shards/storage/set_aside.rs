//! Keeps the directory of a former replica that may have the only copy of a write or the only right state, and reads it for the
//! operator.
//!
//! The replica's backlog is flushed first, so that the directory is complete without the journal. Then the directory gets a
//! marker file, and the journal's manifest lists the replica as deleted. Last the directory is renamed; after a crash the next
//! start does that. No member touches the directory again.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use super::names::{directory_name, replica_of};
use crate::apply::applier::Applier;
use crate::apply::clients::Clients;
use crate::apply::progress::Position;
use crate::apply::work::Work;
use crate::config::LOG_BYTES;
use crate::disk::{Dir, File as _};
use crate::shards::table::RecoveryRecord;
use crate::snapshot::base::MemberBase;
use crate::wal::scan::scan;
use crate::wire::ids::ReplicaId;
use crate::{Failure, StateMachine};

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

/// Keeps the directory `name` of a deleted replica if that was set aside while the directory was missing. The name with `PREFIX` is
/// taken then, so it gets that of a replaced replica.
pub(super) fn mark_if_returned(data: &impl Dir, name: &str) -> io::Result<()> {
    let replica = data.child(name);
    if data.has(&format!("{PREFIX}{name}"))? && !is_kept(&replica)? {
        mark_replaced(&replica)
    } else {
        Ok(())
    }
}

/// The final name of a marked directory whose present name is `name`.
pub(super) fn kept_name(replica: &impl Dir, name: &str) -> io::Result<Option<String>> {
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

/// True if the data directory has the directory of this replica, under any of its names.
pub(super) fn has_directory(data: &impl Dir, shard: u16, replica: ReplicaId) -> io::Result<bool> {
    for prefix in PREFIXES {
        if data.has(&format!("{prefix}{}", directory_name(shard, replica)))? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn is_set_aside(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The names of the replicas that are kept in a data directory, in the order of their shards.
fn kept_names(data: &impl Dir) -> io::Result<Vec<String>> {
    let mut names = data.names()?;
    names.retain(|name| replica_in(name).is_some() && replica_of(name).is_none());
    names.sort_by_key(|name| replica_in(name));
    Ok(names)
}

/// The names of the replicas that are set aside in a data directory, in the order of their shards.
pub(crate) fn list(data: &impl Dir) -> io::Result<Vec<String>> {
    Ok(kept_names(data)?.into_iter().filter(|name| is_set_aside(name)).collect())
}

/// The name and the size of each directory that is kept. Those in `known` do not change, and so are not measured again.
pub(super) fn list_kept(data: &impl Dir, known: &[(String, u64)]) -> io::Result<Vec<(String, u64)>> {
    let known = BTreeMap::from_iter(known.iter().map(|(name, bytes)| (name, *bytes)));
    let with_size = |name: String| {
        let bytes = known.get(&name).copied().unwrap_or_else(|| data.child(&name).total_bytes());
        (name, bytes)
    };
    Ok(kept_names(data)?.into_iter().map(with_size).collect())
}

pub(crate) fn not_set_aside() -> Failure {
    Failure::Layout(format!(
        "this is no replica that was set aside: give a directory whose name begins with {PREFIX}"
    ))
}

/// Restores the last snapshot of a replica that was set aside, and applies all later entries, also those not
/// known to be committed.
pub(crate) fn read_state<S: StateMachine>(
    dir: &impl Dir,
    open: impl FnOnce() -> Result<S, Failure>,
) -> Result<S, Failure> {
    if !is_kept(dir)? {
        return Err(not_set_aside());
    }
    let log = scan::<MemberBase>(dir, LOG_BYTES)?.ok_or(Failure::NoData)?;
    let MemberBase { identity, checkpoint } = log.manifest.base.clone();
    let mut position = Position::of(&checkpoint, 0);
    let mut membership = checkpoint.snapshot.membership.clone();
    let mut applier = Applier::new(open()?, 0, u16::MAX, slog::Logger::root(slog::Discard, slog::o!()));
    applier.clients = Clients::of_shard(identity.shards as usize);

    // The applier is passed by value, so it waits in an option between two entries.
    let mut applier = Some(applier.restore(dir, checkpoint)?);
    let entries = position.index + 1..log.entries.last() + 1;
    log.into_reader(dir)(entries, &mut |entry| {
        let command = membership.replay(entry)?;
        position.advance(entry, command.as_ref());
        let write = command.map(|command| Work::Apply(position, command, Vec::new()));
        let work = write.into_iter().chain([Work::Advance(position)]);
        applier = applier.take().map(|applier| applier.run(work, dir, drop)).transpose()?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(applier.expect("only an error drops the applier").state)
}
