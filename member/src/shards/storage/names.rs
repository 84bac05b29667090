//! The names of the replicas' directories.

use crate::Failure;
use crate::wire::ids::ReplicaId;

/// The directory of a state machine, inside its replica's directory. A replica without this directory has never run.
pub(crate) const STATE: &str = "state";

pub(crate) fn directory_name(shard: u16, replica: ReplicaId) -> String {
    format!("shard-{shard}-{replica}")
}

/// The shard and the replica whose directory has this name.
pub(crate) fn replica_of(name: &str) -> Option<(u16, ReplicaId)> {
    let (shard, replica) = name.strip_prefix("shard-")?.split_once('-')?;
    Some((shard.parse().ok()?, ReplicaId(replica.parse().ok()?)))
}

/// Adds the name of the directory to a failure that reports damage.
pub(crate) fn inside(name: &str, failure: Failure) -> Failure {
    if let Failure::Damaged(text) = failure { Failure::Damaged(format!("{name}: {text}")) } else { failure }
}
