//! The version of everything that members exchange: hellos, requests to join, batches, commands and memberships.
//!
//! A member states the highest version that it speaks, and a membership has the version that its cluster needs. Members speak the
//! cluster's version, and the leader raises it to 2 when all members state at least 2. Only the first URL change raises it to 3,
//! and only the first use of a later feature raises it further.
//!
//! | version | adds |
//! |---|---|
//! | 2 | packs of writes; read replicas |
//! | 3 | URL changes of members |
//! | 4 | versions of the application; backups that are split |
//!
//! What earlier releases can ignore needs no version: flags in heartbeats, fields of a membership, and the [results of
//! removals](super::conf_change_result).

use prost::Message as _;

use crate::Failure;
use crate::limits::PROTOCOL;
use crate::rules::Rule;

/// A new cluster begins with this version, as it does when a member of 0.9.0 bootstraps it.
pub(crate) const FIRST_PROTOCOL: u32 = 1;

/// The version with packs, in which write indexes can be ahead of Raft indexes. A backup does not need version 3.
pub(crate) const PROTOCOL_OF_PACKS: u32 = 2;

/// The version with URL changes.
pub(crate) const PROTOCOL_OF_MOVES: u32 = 3;

/// The version with versions of the application, and with shards that begin with the state of their parent.
pub(crate) const PROTOCOL_OF_APP_VERSIONS: u32 = 4;

/// Hellos and backups of a cluster with shards add this to the version that they need, so that releases without shards refuse
/// them.
pub(crate) const SHARDS_OFFSET: u32 = 1_000;

/// The field of a membership that every release can read.
#[derive(prost::Message)]
struct Needs {
    #[prost(uint32, tag = "5")]
    needs: u32,
}

/// True if an encoded membership needs a later protocol than this release speaks.
pub(crate) fn is_later_membership(data: &[u8]) -> bool {
    Needs::decode(data).is_ok_and(|membership| membership.needs > PROTOCOL)
}

/// Fails if a program that supports the versions up to `supported` cannot go on in a cluster that has switched to `needed`.
pub(crate) fn check_app_version(needed: u32, supported: u16) -> Result<(), Failure> {
    if needed <= supported.into() || !Rule::OlderProgramIsRefused.holds() {
        return Ok(());
    }
    Err(Failure::AppVersion { needed: needed.try_into().unwrap_or(u16::MAX), supported })
}
