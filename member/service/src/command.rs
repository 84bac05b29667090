//! The commands in the log, and what they do to the tables. Everything here is deterministic.
//!
//! Members must agree on these rules and limits. To change one, add a command, and use it after all members are upgraded.

use std::time::UNIX_EPOCH;

use raftring_member::{Entry, INDEX_GAP_MIN};
use redb::{ReadableMultimapTable, ReadableTableMetadata};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::changes::Changes;
use crate::tables::{Lease, Record, Tables};

const LEASES_MAX: u64 = 10_000;
const LEASE_KEYS_MAX: u64 = 1_000;

/// The leases that one `Expire` revokes.
pub(crate) const EXPIRIES_MAX: usize = 100;

/// Clients cannot renew without a leader. So after an election every lease lasts its TTL again, up to this time.
const GRACE_MS_MAX: u64 = 10_000;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub(crate) enum Command {
    /// With `if_revision` this is a compare-and-swap. A key that does not exist has revision 0.
    Put {
        key: String,
        value: String,
        if_revision: Option<u64>,
        lease: Option<u64>,
    },
    Delete {
        key: String,
        if_revision: Option<u64>,
    },
    Grant {
        ttl_ms: u64,
    },
    Renew {
        lease: u64,
    },
    Revoke {
        lease: u64,
    },
    /// Revokes the leases that are due at the time of this write.
    Expire,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Done {
    Revision(u64),
    Lease(u64),
    /// How many leases an `Expire` has revoked.
    Expired(usize),
}

/// Why a command has changed no key and no lease.
#[derive(Debug, PartialEq)]
pub(crate) enum Rejected {
    /// Has the key's revision.
    Conflict(u64),
    NoKey,
    NoLease,
    TooManyLeases,
    LeaseIsFull,
}

pub(crate) type Answer = Result<Done, Rejected>;

/// The outer error means that this member cannot go on. Skipping a command of a later release would let its state diverge.
pub(crate) fn apply(tables: &mut Tables<'_>, changes: &Changes, write: &Entry<'_>) -> Result<Answer> {
    let command = serde_json::from_slice(write.data).map_err(|error| {
        format!("write {} is of a later release: upgrade this member ({error})", write.index)
    })?;
    let now_ms = u64::try_from(write.time.duration_since(UNIX_EPOCH)?.as_millis())?;
    // The cluster was restored or recovered. Clients may hold later revisions of the former one, as watches or fencing tokens.
    if write.index - tables.meta.applied > INDEX_GAP_MIN {
        tables.meta.revision = tables.meta.revision.max(write.index);
    }
    tables.meta.applied = write.index;
    if tables.meta.term != write.term {
        (tables.meta.term, tables.meta.elected_ms) = (write.term, now_ms);
    }
    match command {
        Command::Put { key, value, if_revision, lease } => {
            set(tables, changes, key, Some(value), if_revision, lease)
        }
        Command::Delete { key, if_revision } => set(tables, changes, key, None, if_revision, None),
        Command::Grant { ttl_ms } => {
            if tables.leases.len()? >= LEASES_MAX {
                return Ok(Err(Rejected::TooManyLeases));
            }
            tables.insert_lease(&Lease { id: write.index, ttl_ms, renewed_ms: now_ms })?;
            Ok(Ok(Done::Lease(write.index)))
        }
        Command::Renew { lease } => {
            let Some(old) = tables.lease(lease)? else { return Ok(Err(Rejected::NoLease)) };
            tables.insert_lease(&Lease { renewed_ms: now_ms, ..old })?;
            Ok(Ok(Done::Lease(lease)))
        }
        Command::Revoke { lease } => revoke(tables, changes, lease),
        Command::Expire => {
            let elected_ms = tables.meta.elected_ms;
            let is_due = |lease: &Lease| {
                now_ms >= (lease.renewed_ms + lease.ttl_ms).max(elected_ms + lease.ttl_ms.min(GRACE_MS_MAX))
            };
            let due = tables.first_leases(EXPIRIES_MAX, is_due)?;
            for lease in &due {
                revoke(tables, changes, lease.id)?.expect("the lease exists");
            }
            Ok(Ok(Done::Expired(due.len())))
        }
    }
}

/// Writes a key, or deletes it if there is no value.
fn set(
    tables: &mut Tables<'_>,
    changes: &Changes,
    key: String,
    value: Option<String>,
    if_revision: Option<u64>,
    lease: Option<u64>,
) -> Result<Answer> {
    let old = tables.key(&key)?;
    let (old_revision, old_lease) = old.as_ref().map_or((0, None), |old| (old.revision, old.lease));
    if if_revision.is_some_and(|expected| expected != old_revision) {
        return Ok(Err(Rejected::Conflict(old_revision)));
    }
    if old.is_none() && value.is_none() {
        return Ok(Err(Rejected::NoKey));
    }
    if let Some(id) = lease.filter(|_| lease != old_lease) {
        if tables.lease(id)?.is_none() {
            return Ok(Err(Rejected::NoLease));
        }
        if tables.lease_keys.get(id)?.len() >= LEASE_KEYS_MAX {
            return Ok(Err(Rejected::LeaseIsFull));
        }
    }
    if let Some(id) = old_lease {
        tables.lease_keys.remove(id, &*key)?;
    }
    tables.meta.revision += 1;
    let record = Record { key, value, revision: tables.meta.revision, lease };
    tables.set_key(&record)?;
    tables.add_to_history(&record)?;
    changes.publish(&record.key, record.revision);
    Ok(Ok(Done::Revision(record.revision)))
}

fn revoke(tables: &mut Tables<'_>, changes: &Changes, lease: u64) -> Result<Answer> {
    if tables.leases.remove(lease)?.is_none() {
        return Ok(Err(Rejected::NoLease));
    }
    let keys = tables.lease_keys.get(lease)?.map(|key| Ok(key?.value().to_owned()));
    for key in keys.collect::<Result<Vec<_>>>()? {
        set(tables, changes, key, None, None, None)?.expect("the keys of a lease exist");
    }
    Ok(Ok(Done::Revision(tables.meta.revision)))
}
