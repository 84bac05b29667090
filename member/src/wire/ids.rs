//! The two kinds of ids in a cluster with shards.
//!
//! Both are plain numbers in files, in messages and in a node, which does not know what kind of group it runs. All other code of
//! the shards uses these types, so that one cannot be passed for the other.

use std::fmt;

use super::membership::{MemberInfo, Membership};

/// The id of a member: a random number, which is also the id of its node in the root group.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct MemberId(pub(crate) u64);

/// The id of a replica, which is also the id of its node. The ids of a shard count up from 1, and are never reused.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ReplicaId(pub(crate) u64);

impl MemberId {
    /// The id by which the transport knows this member.
    pub(crate) const fn to_peer(self) -> raftring::MemberId {
        raftring::MemberId(self.0)
    }
}

impl ReplicaId {
    /// The id of this replica in a group of the transport, and in the mail of its node. raftring has one type for the nodes of all
    /// groups.
    pub(crate) const fn to_node(self) -> raftring::MemberId {
        raftring::MemberId(self.0)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// These methods are for the membership of the root group.
impl Membership {
    pub(crate) fn member(&self, id: MemberId) -> Option<&MemberInfo> {
        self.members.get(&id.0)
    }

    pub(crate) fn has_member(&self, id: MemberId) -> bool {
        self.member(id).is_some()
    }

    pub(crate) fn is_voting_member(&self, id: MemberId) -> bool {
        self.is_voter(id.0)
    }

    pub(crate) fn member_url(&self, id: MemberId) -> &str {
        self.url_of(id.0)
    }

    pub(crate) fn member_at(&self, url: &str) -> Option<MemberId> {
        self.id_at(url).map(MemberId)
    }

    pub(crate) fn member_ids(&self) -> impl Iterator<Item = MemberId> + Clone {
        self.members.keys().copied().map(MemberId)
    }

    pub(crate) fn voting_members(&self) -> impl Iterator<Item = MemberId> + Clone {
        self.voters().map(MemberId)
    }
}
