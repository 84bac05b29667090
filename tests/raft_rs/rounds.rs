//! The order of the steps of a round, and what a member may do in them.

use raft::eraftpb::{ConfChange, ConfChangeType, Message, MessageType};
use raft::storage::MemStorage;
use raft::{RawNode, SoftState, StateRole, Storage};
use raftring::raft_rs::{Mail, receive, step};
use raftring::raftpb;

use crate::nodes::{node, started};
use crate::replica::{self, Hooks};

/// Proposes an entry and asks for a read index whenever the member's role or leader changes.
#[derive(Default)]
struct Eager {
    /// The number of messages with entries that the member had not persisted.
    sent_early: usize,
}

type Replica = replica::Replica<Eager>;

impl Hooks for Eager {
    fn send(replica: &mut Replica, messages: Vec<Message>) {
        let persisted = replica.node.store().last_index().expect("it has a log");
        let is_early =
            |message: &&Message| message.entries.last().is_some_and(|entry| entry.index > persisted);
        replica.hooks.sent_early += messages.iter().filter(is_early).count();
        replica.sent.extend(messages);
    }

    fn leadership_changed(replica: &mut Replica, _: &SoftState) {
        let _ = replica.node.propose(Vec::new(), b"changed".to_vec());
        replica.node.read_index(b"read".to_vec());
    }
}

fn start(node: RawNode<MemStorage>) -> Replica {
    let mut replica = Replica::new(node, Eager::default());
    replica.rounds();
    replica
}

/// A message of member 2, which leads term 2.
fn of_leader(kind: raftpb::MessageType) -> raftpb::Message {
    let r#type = Some(kind as i32);
    raftpb::Message { r#type, to: Some(1), from: Some(2), term: Some(2), ..raftpb::Message::default() }
}

#[test]
fn a_member_can_use_its_node_when_the_leadership_changes() {
    let mut leader = start(node(&[1], 3));
    leader.node.campaign().expect("it is alone");
    leader.rounds();
    assert_eq!(leader.writes, [b"changed"]);

    let mut follower = start(node(&[1, 2, 3], 6));
    step(&mut follower.node, of_leader(raftpb::MessageType::MsgHeartbeat)).expect("of its leader");
    let sent = follower.rounds();
    let forwarded = |kind| sent.iter().any(|message| message.get_msg_type() == kind);
    assert!(forwarded(MessageType::MsgPropose) && forwarded(MessageType::MsgReadIndex));
}

/// The only voter leads as soon as its election begins.
#[test]
fn a_leader_sends_entries_before_it_persists_them_once_its_vote_is_persisted() {
    let storage = MemStorage::new_with_conf_state((vec![1], vec![2]));
    let mut leader = start(started(1, storage));
    leader.node.campaign().expect("it is the only voter");
    let sent = leader.rounds();
    assert_eq!((sent.len(), leader.hooks.sent_early), (1, 0), "{sent:?}");

    let (r#type, term) = (Some(raftpb::MessageType::MsgAppResp as i32), Some(leader.node.raft.term));
    let index = Some(leader.node.raft.raft_log.last_index());
    let ack =
        raftpb::Message { r#type, to: Some(1), from: Some(2), term, index, ..raftpb::Message::default() };
    step(&mut leader.node, ack).expect("of its learner");
    leader.rounds();
    leader.node.propose(Vec::new(), b"data".to_vec()).expect("it leads");
    leader.rounds();
    assert_eq!(leader.hooks.sent_early, 1);
}

/// The last messages of a leader that was removed from a cluster of two, and the member that gets them.
fn last_of_two() -> (Replica, [raftpb::Message; 2]) {
    let mut last = start(node(&[1, 2], 6));
    let mut removal = ConfChange { node_id: 2, ..ConfChange::default() };
    removal.set_change_type(ConfChangeType::RemoveNode);
    last.node.apply_conf_change(&removal).expect("one voter is left");
    let entry = raftpb::Entry { term: Some(2), index: Some(7), ..raftpb::Entry::default() };
    let append = raftpb::Message {
        index: Some(6),
        log_term: Some(1),
        entries: vec![entry],
        ..of_leader(raftpb::MessageType::MsgApp)
    };
    (last, [append, of_leader(raftpb::MessageType::MsgTimeoutNow)])
}

#[test]
fn the_last_voter_persists_received_entries_before_it_leads() {
    let (mut last, messages) = last_of_two();
    let mut mail = Mail::<()>::default();
    mail.messages.extend(messages);
    receive(&mut last, &mut mail).expect("no error");
    assert_eq!(last.node.raft.state, StateRole::Leader);
    last.rounds();
    assert!(last.node.raft.raft_log.applied >= 7);
}

#[test]
fn the_last_voter_does_not_lead_with_entries_that_are_not_persisted() {
    let (mut last, messages) = last_of_two();
    for message in messages.clone() {
        step(&mut last.node, message).expect("it is ignored at most");
    }
    assert_eq!(last.node.raft.state, StateRole::Follower);
    last.rounds();
    let [_, timeout_now] = messages;
    step(&mut last.node, timeout_now).expect("all is persisted");
    assert_eq!(last.node.raft.state, StateRole::Leader);
}
