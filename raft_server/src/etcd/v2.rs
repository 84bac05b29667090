//! Requests of etcd's v2 API (`etcdserver.proto`). Until 3.5 members use them for the cluster version and
//! their own attributes; nothing else reads what v2 clients write.

use prost::Message;
use raftring::MemberId;

use super::internal::{ClusterMemberAttrSetRequest, ClusterRequest, ClusterVersionSetRequest};

/// Text is kept as bytes, because etcd does not check whether it is UTF-8.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Request {
    #[prost(uint64, optional, tag = "1")]
    pub(crate) id: Option<u64>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(crate) method: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub(crate) path: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(crate) val: Option<Vec<u8>>,
}

/// The path of the cluster's version.
pub(crate) const CLUSTER_VERSION_PATH: &str = "/0/version";

/// Fields 5 to 16 of a PUT, from `dir` to `stream`: members of 3.4 write all but one of them, although they
/// are empty.
const EMPTY_FIELDS: &[u8] =
    b"\x28\x00\x32\x00\x38\x00\x48\x00\x50\x00\x58\x00\x60\x00\x68\x00\x70\x00\x78\x00\x80\x01\x00";

/// Data of an entry with a PUT, byte for byte as a member of 3.4 forms it.
pub(crate) fn put(id: u64, path: String, val: Vec<u8>) -> Vec<u8> {
    let (method, path) = (b"PUT".to_vec(), path.into_bytes());
    let request = Request { id: Some(id), method: Some(method), path: Some(path), val: Some(val) };
    [&request.encode_to_vec(), EMPTY_FIELDS].concat()
}

impl Request {
    /// The equivalent v3 request; `None` if this request does not concern the cluster.
    ///
    /// # Errors
    /// What is wrong with the request.
    pub(crate) fn cluster_request(&self) -> Result<Option<ClusterRequest>, &'static str> {
        let path = str::from_utf8(self.path()).unwrap_or_default();
        if self.method() != b"PUT" {
            return Ok(None);
        }
        if path == CLUSTER_VERSION_PATH {
            let ver = String::from_utf8_lossy(self.val()).into_owned();
            return Ok(Some(ClusterRequest::VersionSet(ClusterVersionSetRequest { ver })));
        }
        let member = path.strip_prefix("/0/members/").and_then(|path| path.strip_suffix("/attributes"));
        let Some(Ok(MemberId(member_id))) = member.map(str::parse) else { return Ok(None) };
        let attributes =
            serde_json::from_slice(self.val()).map_err(|_| "has invalid attributes of a member")?;
        let set = ClusterMemberAttrSetRequest { member_id, member_attributes: Some(attributes) };
        Ok(Some(ClusterRequest::MemberAttrSet(set)))
    }
}

/// The path of a member's attributes.
pub(crate) fn attributes_path(member: u64) -> String {
    format!("/0/members/{member:x}/attributes")
}
