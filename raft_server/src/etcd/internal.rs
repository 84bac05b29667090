//! The data of normal entries (package `etcdserverpb`, `raft_internal.proto`), of etcd 3.4 to 3.7.
//!
//! An entry is an [`InternalRaftRequest`] or a bare [`v2::Request`], which predates etcd 3 and is used for
//! the membership until 3.5. Nothing in the entry says which: it is a v2 request if it cannot be decoded as
//! an `InternalRaftRequest`. Field 2 of a v2 request is its method, and `PUT` cannot be decoded as field 2 of
//! an `InternalRaftRequest`, which is a message. Other methods change nothing here.

use std::ops::RangeInclusive;

use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message, Oneof};

use super::member::Attributes;
use super::rpc::{
    AlarmRequest, CompactionRequest, DeleteRangeRequest, LeaseCheckpointRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, TxnRequest,
};
use super::v2;

/// The request's id, since etcd 3.0.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RequestHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
}

/// One request, in `keys` or in `cluster`: etcd writes the header between the two.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct InternalRaftRequest {
    /// 0 if there is a header.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// Until 3.5.
    #[prost(message, optional, tag = "2")]
    pub(crate) v2: Option<v2::Request>,
    #[prost(oneof = "KeyRequest", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub(crate) keys: Option<KeyRequest>,
    #[prost(message, optional, tag = "100")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(oneof = "ClusterRequest", tags = "1000, 1100, 1300, 1301, 1302")]
    pub(crate) cluster: Option<ClusterRequest>,
}

/// A request for keys, leases or alarms.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum KeyRequest {
    #[prost(message, tag = "3")]
    Range(RangeRequest),
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "7")]
    Compaction(CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(LeaseCheckpointRequest),
}

/// A request for users, members or the cluster's version.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub(crate) enum ClusterRequest {
    #[prost(message, tag = "1000")]
    AuthEnable(()),
    #[prost(message, tag = "1100")]
    AuthUserAdd(AuthUserAddRequest),
    #[prost(message, tag = "1300")]
    VersionSet(ClusterVersionSetRequest),
    #[prost(message, tag = "1301")]
    MemberAttrSet(ClusterMemberAttrSetRequest),
    #[prost(message, tag = "1302")]
    DowngradeInfoSet(DowngradeInfoSetRequest),
}

/// Fields of requests that change nothing here: other requests about users, which have no effect before users are
/// enabled, and `downgrade_version_test` of 3.6.
const WITHOUT_EFFECT: [RangeInclusive<u32>; 4] = [1011..=1013, 1101..=1107, 1200..=1204, 9900..=9900];

impl InternalRaftRequest {
    /// The request's id; 0 if it has none.
    pub(crate) fn request_id(&self) -> u64 {
        match (self.id, &self.header) {
            (0, Some(header)) => header.id,
            (id, _) => id,
        }
    }
}

/// Without the password.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AuthUserAddRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
}

/// `membershippb.ClusterVersionSetRequest`.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ClusterVersionSetRequest {
    #[prost(string, tag = "1")]
    pub(crate) ver: String,
}

/// `membershippb.ClusterMemberAttrSetRequest`.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ClusterMemberAttrSetRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) member_id: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) member_attributes: Option<Attributes>,
}

/// `membershippb.DowngradeInfoSetRequest`.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DowngradeInfoSetRequest {
    #[prost(bool, tag = "1")]
    pub(crate) enabled: bool,
    #[prost(string, tag = "2")]
    pub(crate) ver: String,
}

/// Decodes the data of a normal entry. The result has no request if there is nothing to do, as for the empty
/// entry of a new leader.
///
/// # Errors
/// What is wrong with the entry. An etcd member exits on such an entry.
pub(crate) fn read(data: &[u8]) -> Result<InternalRaftRequest, &'static str> {
    let mut request = InternalRaftRequest::default();
    let v2 = if request.merge(data).is_ok() {
        request.v2.take()
    } else {
        // Most v3 requests can be decoded as a v2 request, but without a method.
        let v2 = v2::Request::decode(data).ok().filter(|v2| v2.method.is_some());
        Some(v2.ok_or("cannot be read")?)
    };
    if let Some(v2) = v2 {
        let cluster = v2.cluster_request()?;
        return Ok(InternalRaftRequest { id: v2.id(), cluster, ..InternalRaftRequest::default() });
    }
    let is_known = data.is_empty() || request.keys.is_some() || request.cluster.is_some();
    if is_known || is_without_effect(data).unwrap_or(false) {
        Ok(request)
    } else {
        Err("has an unknown request")
    }
}

fn is_without_effect(mut data: &[u8]) -> Result<bool, DecodeError> {
    while !data.is_empty() {
        let (tag, wire_type) = decode_key(&mut data)?;
        if WITHOUT_EFFECT.iter().any(|tags| tags.contains(&tag)) {
            return Ok(true);
        }
        skip_field(wire_type, tag, &mut data, DecodeContext::default())?;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use prost::encoding::{WireType, encode_key};

    use super::*;
    use crate::etcd::request;

    fn v2(method: &str, path: &str, value: &str) -> v2::Request {
        v2::Request {
            id: Some(7),
            method: Some(method.into()),
            path: Some(path.into()),
            val: Some(value.into()),
        }
    }

    fn version(ver: &str) -> Option<ClusterRequest> {
        Some(ClusterRequest::VersionSet(ClusterVersionSetRequest { ver: ver.to_owned() }))
    }

    #[test]
    fn a_bare_request_of_the_second_version_is_told_apart() {
        for method in ["PUT", "POST", "DELETE", "QGET", "SYNC", "GET"] {
            for path in ["/1/key", "/0/version", ""] {
                let read = read(&v2(method, path, "3.4.0").encode_to_vec()).expect("readable");
                let expected = if (method, path) == ("PUT", "/0/version") { version("3.4.0") } else { None };
                assert_eq!((read.id, read.keys, read.cluster), (7, None, expected), "{method} {path}");
            }
        }
        let put = v2("PUT", "/0/version", "3.5.0");
        let wrapped = InternalRaftRequest { v2: Some(put), ..InternalRaftRequest::default() };
        assert_eq!(read(&wrapped.encode_to_vec()).expect("readable").cluster, version("3.5.0"));
        assert_eq!(read(b""), Ok(InternalRaftRequest::default()));
        assert!(read(b"\xff").is_err());
        // A transaction that is damaged, or nested too deeply.
        assert!(read(b"\x32\x01\xff").is_err());
    }

    #[test]
    fn a_request_is_unknown_unless_it_has_no_effect() {
        for (field, is_known) in [(1011, true), (9900, true), (1303, false)] {
            let mut data = request::for_cluster(7, ClusterRequest::AuthEnable(()));
            data.truncate(data.len() - 3);
            encode_key(field, WireType::LengthDelimited, &mut data);
            data.push(0);
            let id = read(&data).map(|request| request.request_id()).ok();
            assert_eq!(id, is_known.then_some(7), "{field}");
        }
    }

    /// As 3.4.23 wrote them into its log.
    #[test]
    fn entries_of_etcd_3_4_are_read() {
        let put = b"\x22\x08\x0a\x02k1\x12\x02v1\xa2\x06\x0a\x08\x85\xce\xa7\xee\x9d\xc2\xa8\xe4\x12";
        let request = read(put).expect("readable");
        assert_eq!(request.request_id(), 0x12c8_a211_ddc9_e705);
        let Some(KeyRequest::Put(put)) = request.keys else { panic!("a put") };
        assert_eq!((&put.key[..], &put.value[..]), (&b"k1"[..], &b"v1"[..]));
        let set = b"\x08\x84\xce\xa7\xee\x9d\xc2\xa8\xe4\x12\x12\x03PUT\x1a\x0a/0/version\x22\x053.4.0\
            \x28\x00\x32\x00\x38\x00\x48\x00\x50\x00\x58\x00\x60\x00\x68\x00\x70\x00\x78\x00\x80\x01\x00";
        let request = read(set).expect("readable");
        assert_eq!(request.cluster, version("3.4.0"));
        assert_eq!(v2::put(request.id, "/0/version".to_owned(), b"3.4.0".to_vec()), set);
    }

    #[test]
    fn a_put_of_attributes_is_for_their_member() {
        let path = "/0/members/1f/attributes";
        let read = |method, path, value| v2(method, path, value).cluster_request();
        let attributes = Attributes { name: "a".to_owned(), client_urls: Vec::new() };
        let set = ClusterMemberAttrSetRequest { member_id: 0x1f, member_attributes: Some(attributes) };
        assert_eq!(read("PUT", path, r#"{"name":"a"}"#), Ok(Some(ClusterRequest::MemberAttrSet(set))));
        assert!(read("PUT", path, "{").is_err());
        assert_eq!(read("DELETE", path, "{"), Ok(None));
        for other in ["/0/members/1f/raftAttributes", "/0/members/xyz/attributes", "/1/version", ""] {
            assert_eq!(read("PUT", other, "value"), Ok(None), "{other}");
        }
        let not_text = v2::Request { path: Some(vec![0xff]), ..v2("PUT", "", "") };
        assert_eq!(not_text.cluster_request(), Ok(None));
    }
}
