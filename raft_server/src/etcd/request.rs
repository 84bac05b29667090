//! The proposals of this server, byte for byte as an etcd member would make them. Requests that only etcd's
//! clients can make are built only for tests.
//!
//! Each function takes the request's id ([`RequestIds`](super::id::RequestIds)), which is in `Applied::request_id`
//! when the entry is applied.

use bytes::Bytes;
use prost::Message as _;
use raftring::raftpb::{ConfChange, ConfChangeType};

use super::internal::{
    ClusterMemberAttrSetRequest, ClusterRequest, ClusterVersionSetRequest, InternalRaftRequest, KeyRequest,
    RequestHeader,
};
use super::member::{Attributes, ConfigChangeContext, Member, to_json};
#[cfg(test)]
use super::rpc::{AlarmAction, AlarmRequest, AlarmType, LeaseGrantRequest};
use super::rpc::{
    DeleteRangeRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest, PutRequest,
};
use super::v2;
use super::version::ClusterVersion;

/// Data of an entry with a request for keys, leases or alarms.
pub(crate) fn for_keys(id: u64, request: KeyRequest) -> Vec<u8> {
    let (header, keys) = (Some(RequestHeader { id }), Some(request));
    InternalRaftRequest { header, keys, ..InternalRaftRequest::default() }.encode_to_vec()
}

/// Data of an entry with a request for the cluster.
pub(crate) fn for_cluster(id: u64, request: ClusterRequest) -> Vec<u8> {
    let (header, cluster) = (Some(RequestHeader { id }), Some(request));
    InternalRaftRequest { header, cluster, ..InternalRaftRequest::default() }.encode_to_vec()
}

/// Writes a key.
pub(crate) fn put(id: u64, key: Bytes, value: Bytes) -> Vec<u8> {
    for_keys(id, KeyRequest::Put(PutRequest { key, value, ..PutRequest::default() }))
}

/// Deletes a key, or the range up to `range_end` if that is not empty.
pub(crate) fn delete_range(id: u64, key: Bytes, range_end: Bytes) -> Vec<u8> {
    for_keys(id, KeyRequest::DeleteRange(DeleteRangeRequest { key, range_end }))
}

/// Grants a lease.
#[cfg(test)]
pub(crate) fn lease_grant(id: u64, lease: i64, ttl_s: i64) -> Vec<u8> {
    for_keys(id, KeyRequest::LeaseGrant(LeaseGrantRequest { ttl: ttl_s, id: lease }))
}

/// Revokes a lease.
pub(crate) fn lease_revoke(id: u64, lease: i64) -> Vec<u8> {
    for_keys(id, KeyRequest::LeaseRevoke(LeaseRevokeRequest { id: lease }))
}

/// Checkpoints the remaining TTL of a lease; 0 after a renewal.
pub(crate) fn lease_checkpoint(id: u64, lease: i64, remaining_s: i64) -> Vec<u8> {
    let checkpoints = vec![LeaseCheckpoint { id: lease, remaining_ttl: remaining_s }];
    for_keys(id, KeyRequest::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints }))
}

/// Activates or deactivates an alarm.
#[cfg(test)]
pub(crate) fn alarm(id: u64, member: u64, action: AlarmAction, alarm: AlarmType) -> Vec<u8> {
    let alarm = AlarmRequest { action: action as i32, member_id: member, alarm: alarm as i32 };
    for_keys(id, KeyRequest::Alarm(alarm))
}

/// Publishes a member's name and client URLs, in the format of `release`.
pub(crate) fn publish(id: u64, member: u64, attributes: &Attributes, release: ClusterVersion) -> Vec<u8> {
    if !release.proposes_v3_membership() {
        return v2::put(id, v2::attributes_path(member), to_json(attributes).into_bytes());
    }
    let set = ClusterMemberAttrSetRequest { member_id: member, member_attributes: Some(attributes.clone()) };
    for_cluster(id, ClusterRequest::MemberAttrSet(set))
}

/// Sets the cluster version, in the format of `release`.
pub(crate) fn cluster_version(id: u64, version: ClusterVersion, release: ClusterVersion) -> Vec<u8> {
    let ver = version.to_string();
    if !release.proposes_v3_membership() {
        return v2::put(id, v2::CLUSTER_VERSION_PATH.to_owned(), ver.into_bytes());
    }
    for_cluster(id, ClusterRequest::VersionSet(ClusterVersionSetRequest { ver }))
}

/// Adds a member, as a learner if it is one. This and the following functions are for
/// `raftring::raft_rs::propose_conf_change`.
pub(crate) fn add_member(id: u64, member: &Member) -> ConfChange {
    let kind = if member.is_learner {
        ConfChangeType::ConfChangeAddLearnerNode
    } else {
        ConfChangeType::ConfChangeAddNode
    };
    conf_change(id, kind, member.id, Some(to_json(member)))
}

/// Promotes a learner to a voter.
pub(crate) fn promote_member(id: u64, member: u64) -> ConfChange {
    let context =
        ConfigChangeContext { member: Member { id: member, ..Member::default() }, is_promote: true };
    conf_change(id, ConfChangeType::ConfChangeAddNode, member, Some(to_json(&context)))
}

/// Updates a member's peer URLs.
#[cfg(test)]
pub(crate) fn update_member(id: u64, member: u64, peer_urls: &[String]) -> ConfChange {
    let member = Member { id: member, peer_urls: peer_urls.to_vec(), ..Member::default() };
    conf_change(id, ConfChangeType::ConfChangeUpdateNode, member.id, Some(to_json(&member)))
}

/// Removes a member permanently.
#[cfg(test)]
pub(crate) fn remove_member(id: u64, member: u64) -> ConfChange {
    conf_change(id, ConfChangeType::ConfChangeRemoveNode, member, None)
}

fn conf_change(id: u64, kind: ConfChangeType, member: u64, context: Option<String>) -> ConfChange {
    ConfChange {
        id: Some(id),
        r#type: Some(kind as i32),
        node_id: Some(member),
        context: context.map(Bytes::from),
    }
}
