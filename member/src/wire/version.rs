//! The version of everything that members exchange: hellos, requests to join, batches, commands and memberships.
//!
//! A member states the highest version that it speaks, and a membership has the version that its cluster needs. Members speak
//! that version, and the leader raises it when all of them state more.
//!
//! | version | adds |
//! |---|---|
//! | 2 | packs of writes; read replicas |
//!
//! What earlier releases can ignore needs no version: flags in heartbeats, fields of a membership, and [verdicts](super::verdict).

use prost::Message as _;

use crate::limits::PROTOCOL;

/// A new cluster begins with this version, because its initial members may be of any release.
pub(crate) const FIRST_PROTOCOL: u32 = 1;

/// The protocol in which the application's indexes can be ahead of raft's.
pub(crate) const PROTOCOL_OF_GAPS: u32 = 2;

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
