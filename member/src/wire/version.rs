//! The version of everything that members exchange: hellos, requests to join, batches, commands and memberships.
//!
//! A member states the highest version that it speaks, and a membership has the version that its cluster needs. Members speak
//! that version, and the leader raises it to 2 when all of them state as much. Only the first move raises it to 3, so a
//! cluster that moves no member can still go back to an earlier release.
//!
//! | version | adds |
//! |---|---|
//! | 2 | packs of writes; read replicas |
//! | 3 | moves of members to other URLs |
//!
//! What earlier releases can ignore needs no version: flags in heartbeats, fields of a membership, and [verdicts](super::verdict).

use prost::Message as _;

use crate::limits::PROTOCOL;

/// A new cluster begins with this version, because its initial members may be of any release.
pub(crate) const FIRST_PROTOCOL: u32 = 1;

/// The version with packs, in which the application's indexes can be ahead of raft's. A backup needs no later one.
pub(crate) const PROTOCOL_OF_PACKS: u32 = 2;

pub(crate) const PROTOCOL_OF_MOVES: u32 = 3;

/// Hellos and backups of a cluster with shards add this to the version that they need, so that releases without shards refuse them.
pub(crate) const SHARDS_OFFSET: u32 = 1_000;

/// The field of a membership that every release can read.
#[derive(prost::Message)]
struct Needs {
    #[prost(uint32, tag = "5")]
    needs: u32,
}

/// True for an encoded membership that this release must not use.
pub(crate) fn is_later_membership(data: &[u8]) -> bool {
    Needs::decode(data).is_ok_and(|membership| membership.needs > PROTOCOL)
}
