//! raft-rs with its default codec: members that crash, a configuration change, a snapshot, and protobuf 2's parser.

#[path = "../../tests/raft_rs/crashes.rs"]
mod crashes;

use std::thread;

use bytes::Bytes;
use raft::eraftpb::EntryType;
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use raftring::raft_rs::{apply_conf_change, from_raft_rs, propose_conf_change, step, to_raft_rs};
use raftring::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata,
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

/// Member 1 of three, in term 1.
fn node_as(role: StateRole) -> RawNode<MemStorage> {
    let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut node = RawNode::new(&Config::new(1), storage, &logger).expect("a valid configuration");
    node.raft.become_candidate();
    match role {
        StateRole::Leader => node.raft.become_leader(),
        StateRole::Follower => node.raft.become_follower(1, 2),
        _ => {}
    }
    node
}

/// Persists and applies all that is ready. Returns the number of applied entries.
fn run_rounds(node: &mut RawNode<MemStorage>) -> usize {
    let mut applied = 0;
    while node.has_ready() {
        let mut ready = node.ready();
        if !ready.snapshot().is_empty() {
            node.store().wl().apply_snapshot(ready.snapshot().clone()).expect("it is newer");
        }
        node.store().wl().append(ready.entries()).expect("they follow");
        let mut entries = ready.take_committed_entries();
        entries.extend(node.advance_append(ready).take_committed_entries());
        entries.iter().for_each(|entry| _ = apply_conf_change(node, entry));
        applied += entries.len();
        node.advance_apply();
    }
    applied
}

/// A message of every type for each list of entries, with `bytes` in all its other fields of bytes.
fn messages_with(bytes: &Bytes) -> Vec<Message> {
    let entry = |kind, index, data: &Bytes| Entry { r#type: Some(kind), term: Some(2), index: Some(index), data: Some(data.clone()) };
    let valid = Bytes::from(prost::Message::encode_to_vec(&ConfChange { node_id: Some(4), ..ConfChange::default() }));
    let mut lists = Vec::new();
    for kind in 0..3 {
        lists.push(vec![entry(kind, 1, bytes)]);
        lists.push(vec![entry(0, 1, bytes), entry(kind, 2, bytes)]);
        lists.push(vec![entry(1, 1, &valid), entry(kind, 2, bytes)]);
    }
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(5), term: Some(2) });
    let snapshot = Snapshot { data: Some(bytes.clone()), metadata };
    let message = |kind: i32, entries: &Vec<Entry>| Message {
        r#type: Some(kind),
        to: Some(1),
        from: Some(2),
        term: (kind != MessageType::MsgProp as i32 && kind != MessageType::MsgReadIndex as i32).then_some(2),
        commit: (kind == MessageType::MsgApp as i32).then_some(2),
        entries: entries.clone(),
        context: Some(bytes.clone()),
        snapshot: Some(Box::new(snapshot.clone())),
        ..Message::default()
    };
    (0..24).flat_map(|kind| lists.iter().map(move |entries| message(kind, entries))).collect()
}

/// protobuf 2 skips unknown groups by recursion without a limit (RUSTSEC-2024-0437). If these bytes reached its parser, the
/// stack would overflow and abort this test. raft-rs parses the membership changes that are proposed to a leader.
#[test]
fn no_bytes_of_a_peer_reach_the_parser_of_protobuf() {
    const START_OF_GROUP_15: u8 = 15 << 3 | 3;
    let groups = vec![START_OF_GROUP_15; 50_000];
    // The same inside the field `changes` of a `ConfChangeV2`.
    let mut nested = Vec::new();
    prost::encoding::bytes::encode(2, &groups, &mut nested);
    let test = move || {
        let mut applied = 0;
        for message in [groups, nested].into_iter().flat_map(|bytes| messages_with(&bytes.into())) {
            for role in [StateRole::Leader, StateRole::Candidate, StateRole::Follower] {
                let mut node = node_as(role);
                let _ = step(&mut node, message.clone());
                applied += run_rounds(&mut node);
            }
        }
        applied
    };
    let thread = thread::Builder::new().stack_size(256 << 10).spawn(test).expect("a thread");
    assert!(thread.join().expect("no panic") > 0, "no message was accepted");
}
