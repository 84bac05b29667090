//! The numbers of etcd's enums.

use raftring::raftpb::{ConfChangeTransition, ConfChangeType, EntryType, MessageType};

const fn number(kind: MessageType) -> i32 {
    match kind {
        MessageType::MsgHup => 0,
        MessageType::MsgBeat => 1,
        MessageType::MsgProp => 2,
        MessageType::MsgApp => 3,
        MessageType::MsgAppResp => 4,
        MessageType::MsgVote => 5,
        MessageType::MsgVoteResp => 6,
        MessageType::MsgSnap => 7,
        MessageType::MsgHeartbeat => 8,
        MessageType::MsgHeartbeatResp => 9,
        MessageType::MsgUnreachable => 10,
        MessageType::MsgSnapStatus => 11,
        MessageType::MsgCheckQuorum => 12,
        MessageType::MsgTransferLeader => 13,
        MessageType::MsgTimeoutNow => 14,
        MessageType::MsgReadIndex => 15,
        MessageType::MsgReadIndexResp => 16,
        MessageType::MsgPreVote => 17,
        MessageType::MsgPreVoteResp => 18,
        MessageType::MsgStorageAppend => 19,
        MessageType::MsgStorageAppendResp => 20,
        MessageType::MsgStorageApply => 21,
        MessageType::MsgStorageApplyResp => 22,
        MessageType::MsgForgetLeader => 23,
    }
}

#[test]
fn numbers_are_those_of_etcd() {
    for at in 0..24 {
        let kind = MessageType::try_from(at).expect("a type");
        assert_eq!((number(kind), kind as i32, MessageType::is_valid(at)), (at, at, true));
        assert_eq!(MessageType::from_str_name(kind.as_str_name()), Some(kind));
    }
    let entries = [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
    assert_eq!(entries.map(|kind| kind as i32), [0, 1, 2]);
    let changes = [
        ConfChangeType::ConfChangeAddNode,
        ConfChangeType::ConfChangeRemoveNode,
        ConfChangeType::ConfChangeUpdateNode,
        ConfChangeType::ConfChangeAddLearnerNode,
    ];
    assert_eq!(changes.map(|kind| kind as i32), [0, 1, 2, 3]);
    let ways = [
        ConfChangeTransition::Auto,
        ConfChangeTransition::JointImplicit,
        ConfChangeTransition::JointExplicit,
    ];
    assert_eq!(ways.map(|way| way as i32), [0, 1, 2]);
}
