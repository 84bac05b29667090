//! Helpers that build and apply entries.

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{Entry, EntryType};
use raftring::raftpb::ConfChange;

use crate::etcd::internal::KeyRequest;
use crate::etcd::releases::{Release, Releases};
use crate::etcd::request::for_keys;
use crate::etcd::rpc::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, Op,
    PutRequest, RequestOp, TargetUnion, TxnRequest,
};
use crate::state::{Applied, Reply, State};

pub(super) fn normal(state: &State, data: Vec<u8>) -> Entry {
    let index = state.applied() + 1;
    Entry { term: 2, index, data: data.into(), ..Entry::default() }
}

/// Applies data as the next entry, among no etcd members.
pub(super) fn apply_data(state: &mut State, data: Vec<u8>) -> Applied {
    apply_among(state, &[], data)
}

/// Etcd members of these releases.
pub(super) fn etcd_members(releases: &[&str]) -> Releases {
    let members = (1..).zip(releases).map(|(id, text)| (id, Release::parse(text).expect("a release")));
    Releases { members: members.collect(), is_earlier: false }
}

/// Applies data as the next entry, among etcd members of these releases.
pub(super) fn apply_among(state: &mut State, releases: &[&str], data: Vec<u8>) -> Applied {
    let entry = normal(state, data);
    state.apply(&entry, Some(&etcd_members(releases)))
}

pub(super) fn apply(state: &mut State, request: KeyRequest) -> Reply {
    let applied = apply_data(state, for_keys(7, request));
    assert_eq!((applied.request_id, applied.obstacle), (Some(7), None));
    applied.reply
}

pub(super) fn apply_change(state: &mut State, change: &ConfChange) -> Applied {
    apply_change_among(state, &[], change)
}

pub(super) fn apply_change_among(state: &mut State, releases: &[&str], change: &ConfChange) -> Applied {
    let entry_type = EntryType::EntryConfChange;
    let entry = Entry { entry_type, ..normal(state, change.encode_to_vec()) };
    state.apply(&entry, Some(&etcd_members(releases)))
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub(super) fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(end) }
}

pub(super) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) fn equal(key: &str, target: CompareTarget, union: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: target as i32,
        key: bytes(key),
        target_union: Some(union),
        range_end: Bytes::new(),
    }
}

impl From<PutRequest> for KeyRequest {
    fn from(put: PutRequest) -> Self {
        Self::Put(put)
    }
}

impl From<DeleteRangeRequest> for KeyRequest {
    fn from(delete: DeleteRangeRequest) -> Self {
        Self::DeleteRange(delete)
    }
}

impl From<TxnRequest> for KeyRequest {
    fn from(txn: TxnRequest) -> Self {
        Self::Txn(txn)
    }
}

impl From<LeaseGrantRequest> for KeyRequest {
    fn from(grant: LeaseGrantRequest) -> Self {
        Self::LeaseGrant(grant)
    }
}

impl From<LeaseRevokeRequest> for KeyRequest {
    fn from(revoke: LeaseRevokeRequest) -> Self {
        Self::LeaseRevoke(revoke)
    }
}

impl From<Op> for RequestOp {
    fn from(op: Op) -> Self {
        Self { request: Some(op) }
    }
}
