//! raft-rs with its default codec: a configuration change, a snapshot, and protobuf 2's parser.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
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

/// Counts the errors of protobuf's parser in the log of raft-rs, which parses the membership changes that a leader gets.
#[derive(Clone, Default)]
struct ParseErrors(Arc<AtomicUsize>);

impl ParseErrors {
    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl slog::Drain for ParseErrors {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _: &slog::OwnedKVList) -> Result<(), slog::Never> {
        let is_parse_error = record.msg().to_string().starts_with("invalid confchange");
        self.0.fetch_add(is_parse_error.into(), Ordering::Relaxed);
        Ok(())
    }
}

/// Member 1 of three, in term 1.
fn node_as(role: StateRole, errors: &ParseErrors) -> RawNode<MemStorage> {
    let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
    let logger = slog::Logger::root(errors.clone(), slog::o!());
    let mut node = RawNode::new(&Config::new(1), storage, &logger).expect("a valid configuration");
    node.raft.become_candidate();
    match role {
        StateRole::Leader => node.raft.become_leader(),
        StateRole::Follower => node.raft.become_follower(1, 2),
        _ => {}
    }
    node
}

/// Persists and applies all that is ready.
fn run_rounds(node: &mut RawNode<MemStorage>) {
    while node.has_ready() {
        let mut ready = node.ready();
        if !ready.snapshot().is_empty() {
            node.store().wl().apply_snapshot(ready.snapshot().clone()).expect("it is newer");
        }
        node.store().wl().append(ready.entries()).expect("they follow");
        let mut entries = ready.take_committed_entries();
        entries.extend(node.advance_append(ready).take_committed_entries());
        entries.iter().for_each(|entry| _ = apply_conf_change(node, entry));
        node.advance_apply();
    }
}

/// A message of every type for each list of entries, with `bytes` in all its other fields of bytes.
fn messages_with(bytes: &Bytes) -> Vec<Message> {
    let entry = |kind, index, data: &Bytes| Entry {
        r#type: Some(kind),
        term: Some(2),
        index: Some(index),
        data: Some(data.clone()),
    };
    let valid =
        Bytes::from(prost::Message::encode_to_vec(&ConfChange { node_id: Some(4), ..ConfChange::default() }));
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

/// Unknown protobuf groups that are nested to this depth.
fn nested_groups(depth: usize) -> Vec<u8> {
    const START_OF_GROUP_15: u8 = 15 << 3 | 3;
    const END_OF_GROUP_15: u8 = 15 << 3 | 4;
    [vec![START_OF_GROUP_15; depth], vec![END_OF_GROUP_15; depth]].concat()
}

/// RUSTSEC-2024-0437 is about nested groups. protobuf 2.28 rejects them at any depth, and raft-rs logs that: so its log
/// shows whether these bytes have reached the parser. prost accepts the shallow groups. The small stack would reveal a
/// recursion without a limit in any parser.
#[test]
fn no_bytes_of_a_peer_reach_the_parser_of_protobuf() {
    let test = || {
        let mut payloads = Vec::from([2, 50_000].map(nested_groups));
        // The same inside the field `changes` of a `ConfChangeV2`.
        for groups in payloads.clone() {
            let mut change = Vec::new();
            prost::encoding::bytes::encode(2, &groups, &mut change);
            payloads.push(change);
        }
        let with_step = ParseErrors::default();
        for payload in payloads {
            let without_step = ParseErrors::default();
            for message in messages_with(&payload.into()) {
                for role in [StateRole::Leader, StateRole::Candidate, StateRole::Follower] {
                    let mut node = node_as(role, &with_step);
                    let _ = step(&mut node, message.clone());
                    run_rounds(&mut node);
                }
                if message.is(MessageType::MsgProp) {
                    let proposal = to_raft_rs(message).expect("only its entries are invalid");
                    let _ = node_as(StateRole::Leader, &without_step).step(proposal);
                }
            }
            assert!(without_step.count() > 0, "`RawNode::step` parses these bytes, and the log shows it");
        }
        assert_eq!(with_step.count(), 0);
    };
    thread::Builder::new().stack_size(256 << 10).spawn(test).expect("a thread").join().expect("no panic");
}
