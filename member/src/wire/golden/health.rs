//! What heartbeats, their responses and other Raft messages carry in fields that Raft does not use.

use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::{self, MessageType};
use raftring::raft_rs::{from_raft_rs, to_raft_rs};
use raftring::raftpb;

use crate::group::calls::read_rounds::state_term;
use crate::wire::health::{
    self, CAN_LOSE_VOTER, CHECKS_TRANSFERS, Delay, HeartbeatMarks, Impairment, LEADER_DIFFERS,
    NAMES_SUCCESSORS, NodeHealth, ROUND_CONTEXT_BYTES, SHARD_IS_FULL, TAKES_HOLDS, TAKES_MOVES,
};

fn message(kind: MessageType) -> eraftpb::Message {
    let mut message = eraftpb::Message::default();
    message.set_msg_type(kind);
    (message.from, message.to) = (1, 2);
    message
}

/// Checks that a response has these bits in `reject_hint`, beside the one that each report of health has.
#[track_caller]
fn assert_bits(health: NodeHealth, bits: u64) {
    let mut response = message(MessageType::MsgHeartbeatResponse);
    health.write(&mut response);
    assert_eq!(response.reject_hint, 1 | bits, "{health:?}");
    assert_eq!(NodeHealth::read(&from_raft_rs(response).expect("a valid message")), Some(health));
}

#[test]
fn the_bytes_of_a_heartbeat() {
    for (bytes, flags) in [
        (b"\x08\x08\x10\x02\x18\x01\x58\x02", CHECKS_TRANSFERS),
        (b"\x08\x08\x10\x02\x18\x01\x58\x03", CHECKS_TRANSFERS | CAN_LOSE_VOTER),
    ] {
        let mut heartbeat = message(MessageType::MsgHeartbeat);
        heartbeat.reject_hint = flags;
        assert_eq!(from_raft_rs(heartbeat).expect("a valid message").encode_to_vec(), bytes);
    }
}

#[test]
fn the_flags_and_the_successors_in_a_heartbeat() {
    assert_eq!([CAN_LOSE_VOTER, CHECKS_TRANSFERS, NAMES_SUCCESSORS, TAKES_MOVES], [1, 2, 4, 8]);
    assert_eq!([SHARD_IS_FULL, TAKES_HOLDS, LEADER_DIFFERS], [16, 32, 64]);
    assert_eq!(ROUND_CONTEXT_BYTES, 8);
    let mut heartbeat = eraftpb::Message::default();
    HeartbeatMarks { flags: 5, successors: 6, ..Default::default() }.write(&mut heartbeat);
    assert_eq!((heartbeat.reject_hint, heartbeat.log_term), (5, 6));
}

#[test]
fn the_preferred_successors_and_the_commit_index_in_a_heartbeat() {
    let mut heartbeat = eraftpb::Message::default();
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    HeartbeatMarks { flags: 5, preferred_successors: 6, committed: 7, ..Default::default() }
        .write(&mut heartbeat);
    assert_eq!((heartbeat.reject_hint, heartbeat.index), (6 << 16 | 5, 7));
    assert_eq!(
        HeartbeatMarks::preferred_successors_in(&from_raft_rs(heartbeat).expect("a valid message")),
        6
    );
}

#[test]
fn the_health_in_a_response_to_a_heartbeat() {
    let read = |bytes: &[u8]| NodeHealth::read(&raftpb::Message::decode(bytes).expect("a message"));
    for (bytes, is_behind) in [
        (b"\x08\x09\x10\x02\x18\x01\x28\x09\x30\x05\x58\x81\x80\x80\x80\x20", false),
        (b"\x08\x09\x10\x02\x18\x01\x28\x09\x30\x05\x58\x83\x80\x80\x80\x20", true),
    ] {
        let health = read(bytes).expect("a report");
        assert_eq!((health.applied, health.is_behind, health.clock, health.protocol), (5, is_behind, 9, 2));
        let mut response = message(MessageType::MsgHeartbeatResponse);
        health.write(&mut response);
        assert_eq!(from_raft_rs(response).expect("a valid message").encode_to_vec(), bytes);
    }
    assert_eq!(read(b"\x08\x09"), None);
}

#[test]
fn each_flag_in_the_response_to_a_heartbeat() {
    for (health, flag) in [
        (NodeHealth { is_behind: true, ..Default::default() }, 2),
        (NodeHealth { is_stopping: true, ..Default::default() }, 4),
        (NodeHealth { reads_conf_change_results: true, ..Default::default() }, 8),
        (NodeHealth { is_repeated: true, ..Default::default() }, 16),
        (NodeHealth { is_disk_broken: true, ..Default::default() }, 32),
        (NodeHealth { is_isolated: true, ..Default::default() }, 64),
        (NodeHealth { has_tls: true, ..Default::default() }, 128),
        (NodeHealth { is_released: true, ..Default::default() }, 256),
    ] {
        assert_bits(health, flag);
    }
}

#[test]
fn each_field_in_the_response_to_a_heartbeat() {
    let delay_of = |ms| Delay { excess: Duration::from_millis(ms), distance: None };
    let delay = delay_of(0);
    let impaired = |impairment| NodeHealth { impairment: Some(impairment), ..Default::default() };
    for (health, bits) in [
        (NodeHealth { is_disk_full: true, ..Default::default() }, 512),
        (impaired(Impairment { is_different: true, delay, ..Default::default() }), 1 << 24 | 1_024),
        (impaired(Impairment { unreachable: 7, delay, ..Default::default() }), 1 << 24 | 7 << 16),
        (impaired(Impairment { delay: delay_of(60), ..Default::default() }), 7 << 24),
        (NodeHealth { protocol: 4, ..Default::default() }, 4 << 32),
        (NodeHealth { leader_priority: 7, ..Default::default() }, 7 << 40),
        (NodeHealth { app_version: 7, ..Default::default() }, 7 << 48),
    ] {
        assert_bits(health, bits);
    }
}

#[test]
fn the_distance_in_the_response_to_a_heartbeat() {
    for (excess_ms, distance_ms, bits) in
        [(0, 0, 1 << 24 | 1 << 11), (70, 20, 8 << 24 | 3 << 11), (2_540, 300, 255 << 24 | 31 << 11)]
    {
        let delay = Delay {
            excess: Duration::from_millis(excess_ms),
            distance: Some(Duration::from_millis(distance_ms)),
        };
        let health =
            NodeHealth { impairment: Some(Impairment { delay, ..Default::default() }), ..Default::default() };
        assert_bits(health, bits);
    }
}

#[test]
fn a_repeated_response_keeps_its_flags() {
    let mut response = message(MessageType::MsgHeartbeatResponse);
    NodeHealth { is_isolated: true, ..NodeHealth::default() }.write(&mut response);
    health::repeat(&mut response);
    assert_eq!(response.reject_hint, 1 | 16 | 64);
}

#[test]
fn the_commit_term_of_a_vote() {
    let bytes = b"\x08\x05\x10\x02\x18\x01\x20\x04\x40\x07\x58\x03";
    let vote = to_raft_rs(raftpb::Message::decode(&bytes[..]).expect("a message")).expect("a valid message");
    assert_eq!((vote.get_msg_type(), vote.commit, vote.commit_term), (MessageType::MsgRequestVote, 7, 3));
    assert_eq!(from_raft_rs(vote).expect("a valid message").encode_to_vec(), bytes);
}

#[test]
fn a_follower_states_its_term_in_the_log_term_of_its_read_index() {
    let mut request = eraftpb::Message::default();
    state_term(&mut request, 7);
    assert_eq!(request, eraftpb::Message { log_term: 7, ..Default::default() });
}
