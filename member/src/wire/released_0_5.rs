//! What members of 0.5.0 (23462f7c) send each other beyond 0.4.0, as they send it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::{self, MessageType};
use raftring::raft_rs::from_raft_rs;

use super::command::{Command, Kind, SUBMIT_NUMBERS, is_check};
use super::health::{HeartbeatMarks, Impairment, NodeHealth, SHARD_IS_FULL, TAKES_HOLDS};
use super::hello::{self, Hello, Identity, Joiner};
use super::membership::Membership;
use super::pack;
use super::relay::{CallOutcome, FinalCause, RelayedCall};
use super::released_0_4::{assert_bytes, assert_fields};
use super::report::{
    AnswerHash, DifferentReplica, FailedReplica, LeaderReport, MemberReport, Orphan, ReportedShardHealth,
    Stage, StageProgress, Unheard,
};
use crate::Config;

const A: &str = "http://a:1";

#[test]
fn the_fields_that_reports_have_gained() {
    assert_fields!(MemberReport {
        is_monitor: true => b"\x50\x01",
        unheard: vec![Unheard::default()] => b"\x5a\0",
        empty: vec![Orphan::default()] => b"\x62\0",
        is_disk_full: true => b"\x68\x01",
        is_disk_filling: true => b"\x70\x01",
        spare_room: Some(0) => b"\x78\0",
        heard: vec![0x1d] => b"\x82\x01\x08\x1d\0\0\0\0\0\0\0",
        clock: Some(0) => b"\x88\x01\0",
        agreed_time: Some(0) => b"\x90\x01\0",
        stages: vec![StageProgress::default()] => b"\x9a\x01\0",
        summary: Some(ReportedShardHealth::default()) => b"\xa2\x01\0",
        is_disk_hung: true => b"\xa8\x01\x01",
        is_state_hung: true => b"\xb0\x01\x01",
        failed: vec![FailedReplica::default()] => b"\xc2\x01\0",
        answers: vec![AnswerHash::default()] => b"\xca\x01\0",
        different: vec![DifferentReplica::default()] => b"\xd2\x01\0",
        leader_priority: 7 => b"\xd8\x01\x07",
    });
    assert_fields!(LeaderReport {
        is_full: true => b"\x50\x01",
        is_different: true => b"\x58\x01",
    });
    assert_fields!(Orphan {
        committed: 7 => b"\x30\x07",
    });
}

#[test]
fn the_fields_of_the_new_parts_of_a_report() {
    assert_fields!(FailedReplica {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        cause: "a".into() => b"\x1a\x01a",
        is_damaged: true => b"\x20\x01",
        is_arrival: true => b"\x28\x01",
    });
    assert_fields!(AnswerHash {
        shard: 7 => b"\x08\x07",
        first: 7 => b"\x10\x07",
        last: 7 => b"\x18\x07",
        hash: 7 => b"\x25\x07\0\0\0",
    });
    assert_fields!(DifferentReplica {
        shard: 7 => b"\x08\x07",
        index: 7 => b"\x10\x07",
    });
    assert_fields!(ReportedShardHealth {
        leaderless: vec![3, 4] => b"\x0a\x02\x03\x04",
        under_replicated: vec![3, 4] => b"\x12\x02\x03\x04",
        moves_left: 7 => b"\x18\x07",
        obstacle: 7 => b"\x20\x07",
    });
    assert_fields!(StageProgress {
        shard: 7 => b"\x08\x07",
        stage: Stage::Saving.into() => b"",
        stage: Stage::Receiving.into() => b"\x10\x01",
        stage: Stage::Restoring.into() => b"\x10\x02",
        stage: Stage::CatchingUp.into() => b"\x10\x03",
        done: 0x1d => b"\x19\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(Unheard {
        member: 0x1d => b"\x09\x1d\0\0\0\0\0\0\0",
        is_silent: true => b"\x10\x01",
        is_stopped: true => b"\x18\x01",
    });
}

#[test]
fn the_fields_that_relayed_calls_have_gained() {
    assert_fields!(RelayedCall {
        app_version: 7 => b"\x20\x07",
    });
    assert_fields!(CallOutcome {
        cause: FinalCause::None.into() => b"",
        cause: FinalCause::ShardIsFull.into() => b"\x18\x01",
        cause: FinalCause::Overloaded.into() => b"\x18\x02",
    });
}

#[test]
fn checks_and_submitted_writes_are_told_by_their_clients_and_numbers() {
    assert!(is_check(0, b"raftring: check"));
    assert!(!is_check(1, b"raftring: check"));
    assert_eq!(SUBMIT_NUMBERS, 0xf000_0000_0000_0000..0xf100_0000_0000_0000);
}

#[test]
fn the_version_of_a_write_and_of_a_pack() {
    assert_fields!(Command {
        app_version: 7 => b"\x48\x07",
    });
    let write = |call, app_version| Command { call, app_version, ..Command::new(Kind::Write, "w") };
    let pack = pack::pack([write(3, 7), write(4, 7)].iter()).expect("a pack");
    assert_eq!(pack.encode_to_vec(), b"\x08\x07\x12\x05\x02\x02\x02ww\x30\x03\x40\x02\x48\x07");
}

#[test]
fn holds_and_switches_of_the_version_need_protocol_4() {
    let hold = b"\x08\x0c\x40\x01";
    let release = b"\x08\x0c";
    let switch_to_7 = b"\x08\x0b\x40\x07";
    let mut membership = Membership::default();
    for (command, released) in [
        (&hold[..], &b"\x28\x04\x50\x01"[..]),
        (switch_to_7, b"\x28\x04\x50\x01"),
        (release, b"\x28\x04"),
        (switch_to_7, b"\x28\x04\x48\x07"),
    ] {
        let command = Command::read(1, command.to_vec().into()).expect("a command");
        assert_eq!(membership.apply_request(&command), Ok(None));
        assert_bytes(&membership, released);
    }
}

#[test]
fn the_version_in_a_hello_and_in_a_request_to_join() {
    let config = Config { protocol: 4, app_version: 7, ..Config::new("shop", A, [A]) };
    let identity = Identity::new(&config, 0xc1, 0x1d);
    let mut membership = Membership::bootstrap(0x1d, A, &config.members);
    membership.switch_app_version(7);
    let hello = Hello::of_member(&config, &identity, &membership);
    let released = "protocol 4\nneeds 4\nname shop\nurl http://a:1\ncluster c1\napp 7\nlisted http://a:1\nmember 1d http://a:1\n";
    assert_eq!(hello.to_text(), released);
    assert_eq!(Hello::from_text(released), Some(hello));

    let form = "join=c1&protocol=4&app=7&id=1d&url=http://a:1";
    assert_eq!(hello::join_form(&config, &identity), form);
    assert_eq!(hello::read_join_form(form, 0xc1), Some(Joiner::new(&config, 0x1d)));
}

#[test]
fn each_new_field_in_the_response_to_a_heartbeat() {
    let delay_of = |ms| super::health::Delay { excess: Duration::from_millis(ms), distance: None };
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
        let mut response = eraftpb::Message::default();
        response.set_msg_type(MessageType::MsgHeartbeatResponse);
        health.write(&mut response);
        assert_eq!(response.reject_hint, 1 | bits, "{health:?}");
        assert_eq!(NodeHealth::read(&from_raft_rs(response).expect("a valid message")), Some(health));
    }
}

#[test]
fn the_new_flags_and_the_preferred_successors_in_a_heartbeat() {
    assert_eq!([SHARD_IS_FULL, TAKES_HOLDS], [16, 32]);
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
