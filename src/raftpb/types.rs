//! The messages of etcd's `raft.proto`, in syntax proto2.
#![allow(missing_docs, reason = "fields and values have etcd's names")]

use bytes::Bytes;

/// One entry of the replicated log.
#[derive(Clone, Eq, Hash, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(enumeration = "EntryType", optional, tag = "1")]
    pub r#type: Option<i32>,
    #[prost(uint64, optional, tag = "2")]
    pub term: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub index: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub data: Option<Bytes>,
}

/// What a snapshot covers.
#[derive(Clone, Eq, Hash, PartialEq, prost::Message)]
pub struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub conf_state: Option<ConfState>,
    #[prost(uint64, optional, tag = "2")]
    pub index: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub term: Option<u64>,
}

/// A snapshot of the state machine, without the database file that travels beside it.
#[derive(Clone, Eq, Hash, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub data: Option<Bytes>,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<SnapshotMetadata>,
}

/// A message between two members.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(enumeration = "MessageType", optional, tag = "1")]
    pub r#type: Option<i32>,
    #[prost(uint64, optional, tag = "2")]
    pub to: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub from: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub term: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub log_term: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub index: Option<u64>,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, optional, tag = "8")]
    pub commit: Option<u64>,
    #[prost(message, optional, boxed, tag = "9")]
    pub snapshot: Option<Box<Snapshot>>,
    #[prost(bool, optional, tag = "10")]
    pub reject: Option<bool>,
    #[prost(uint64, optional, tag = "11")]
    pub reject_hint: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "12")]
    pub context: Option<Bytes>,
    #[prost(uint64, optional, tag = "13")]
    pub vote: Option<u64>,
    #[prost(message, repeated, tag = "14")]
    pub responses: Vec<Self>,
}

/// The state that a member persists: term, vote and commit index. It is never sent.
#[derive(Clone, Copy, Eq, Hash, PartialEq, prost::Message)]
pub struct HardState {
    #[prost(uint64, optional, tag = "1")]
    pub term: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub vote: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub commit: Option<u64>,
}

/// The membership.
#[derive(Clone, Eq, Hash, PartialEq, prost::Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "3")]
    pub voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "4")]
    pub learners_next: Vec<u64>,
    #[prost(bool, optional, tag = "5")]
    pub auto_leave: Option<bool>,
}

/// A change of one member, in the data of an entry.
#[derive(Clone, Eq, Hash, PartialEq, prost::Message)]
pub struct ConfChange {
    #[prost(uint64, optional, tag = "1")]
    pub id: Option<u64>,
    #[prost(enumeration = "ConfChangeType", optional, tag = "2")]
    pub r#type: Option<i32>,
    #[prost(uint64, optional, tag = "3")]
    pub node_id: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub context: Option<Bytes>,
}

/// One step of a [`ConfChangeV2`].
#[derive(Clone, Copy, Eq, Hash, PartialEq, prost::Message)]
pub struct ConfChangeSingle {
    #[prost(enumeration = "ConfChangeType", optional, tag = "1")]
    pub r#type: Option<i32>,
    #[prost(uint64, optional, tag = "2")]
    pub node_id: Option<u64>,
}

/// A change of several members, in the data of an entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfChangeV2 {
    #[prost(enumeration = "ConfChangeTransition", optional, tag = "1")]
    pub transition: Option<i32>,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<ConfChangeSingle>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub context: Option<Bytes>,
}

/// Defines an enumeration. In `raft.proto` the names of its values may have a prefix.
macro_rules! enumeration {
    ($name:ident, prefix $prefix:literal, { $($value:ident = $number:literal,)* }) => {
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, prost::Enumeration)]
        #[repr(i32)]
        pub enum $name {
            $($value = $number,)*
        }

        impl $name {
            pub const fn as_str_name(&self) -> &'static str {
                match self {
                    $(Self::$value => concat!($prefix, stringify!($value)),)*
                }
            }

            pub fn from_str_name(name: &str) -> Option<Self> {
                [$(Self::$value,)*].into_iter().find(|value| value.as_str_name() == name)
            }
        }
    };
}

enumeration! {
    EntryType, prefix "", {
        EntryNormal = 0,
        EntryConfChange = 1,
        EntryConfChangeV2 = 2,
    }
}

enumeration! {
    MessageType, prefix "", {
        MsgHup = 0,
        MsgBeat = 1,
        MsgProp = 2,
        MsgApp = 3,
        MsgAppResp = 4,
        MsgVote = 5,
        MsgVoteResp = 6,
        MsgSnap = 7,
        MsgHeartbeat = 8,
        MsgHeartbeatResp = 9,
        MsgUnreachable = 10,
        MsgSnapStatus = 11,
        MsgCheckQuorum = 12,
        MsgTransferLeader = 13,
        MsgTimeoutNow = 14,
        MsgReadIndex = 15,
        MsgReadIndexResp = 16,
        MsgPreVote = 17,
        MsgPreVoteResp = 18,
        MsgStorageAppend = 19,
        MsgStorageAppendResp = 20,
        MsgStorageApply = 21,
        MsgStorageApplyResp = 22,
        MsgForgetLeader = 23,
    }
}

enumeration! {
    ConfChangeType, prefix "", {
        ConfChangeAddNode = 0,
        ConfChangeRemoveNode = 1,
        ConfChangeUpdateNode = 2,
        ConfChangeAddLearnerNode = 3,
    }
}

enumeration! {
    ConfChangeTransition, prefix "ConfChangeTransition", {
        Auto = 0,
        JointImplicit = 1,
        JointExplicit = 2,
    }
}
