//! raft-rs with its default codec: members that crash, a configuration change, and a snapshot.

#[path = "../../tests/raft_rs/crashes.rs"]
mod crashes;

use raft::eraftpb::EntryType;
use raft::storage::MemStorage;
use raft::{Config, RawNode};
use raftring::raft_rs::{apply_conf_change, from_raft_rs, propose_conf_change, to_raft_rs};
use raftring::raftpb::{
    ConfChange, ConfChangeType, ConfState, Message, MessageType, Snapshot, SnapshotMetadata,
};

#[test]
fn a_learner_is_added() {
    let storage = MemStorage::new_with_conf_state((vec![1], vec![]));
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut node = RawNode::new(&Config::new(1), storage, &logger).expect("a valid configuration");
    node.campaign().expect("it is alone");
    let mut state = None;
    for proposes in [true, false] {
        while node.has_ready() {
            let mut ready = node.ready();
            node.store().wl().append(ready.entries()).expect("they follow");
            let mut entries = ready.take_committed_entries();
            entries.extend(node.advance_append(ready).take_committed_entries());
            for entry in entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
                state = Some(apply_conf_change(&mut node, entry).expect("a valid change"));
            }
            node.advance_apply();
        }
        let r#type = Some(ConfChangeType::ConfChangeAddLearnerNode as i32);
        let change = ConfChange { r#type, node_id: Some(2), ..ConfChange::default() };
        if proposes {
            propose_conf_change(&mut node, change).expect("nothing is pending");
        }
    }
    assert_eq!(state.expect("it was applied").learners, [2]);
}

#[test]
fn a_snapshot_survives_both_conversions() {
    let conf_state = Some(ConfState { voters: vec![1, 2], auto_leave: Some(false), ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(5), term: Some(2) });
    let snapshot = Some(Box::new(Snapshot { data: Some("state".into()), metadata }));
    let (r#type, to, from, term) = (Some(MessageType::MsgSnap as i32), Some(1), Some(2), Some(3));
    let message = Message { r#type, to, from, term, snapshot, ..Message::default() };
    let theirs = to_raft_rs(message.clone()).expect("a good snapshot");
    assert_eq!(theirs.get_snapshot().get_data(), b"state");
    assert_eq!(from_raft_rs(theirs), Ok(message));
}
