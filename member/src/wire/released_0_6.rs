//! What members of 0.6.0 (4b5b3497) send each other beyond 0.5.0, as they send it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use std::time::Duration;

use raft::eraftpb::{self, MessageType};
use raftring::raft_rs::from_raft_rs;

use super::health::{Delay, Impairment, NodeHealth};
use super::history::{Change, Changes, Condition, Event, EventKind, StoredHistory};
use super::ping::{PingRequest, PingResponse, Waits};
use super::released_0_4::{assert_bytes, assert_fields};
use super::report::{AnswerHash, LeaderReport, MemberReport};

#[test]
fn the_fields_that_reports_have_gained() {
    assert_fields!(MemberReport {
        copies: vec![3, 4] => b"\xe2\x01\x02\x03\x04",
        follows_verdicts: true => b"\xe8\x01\x01",
        hears_no_clock_ahead: true => b"\xf0\x01\x01",
    });
    assert_fields!(LeaderReport {
        next_stamp: Some(7) => b"\x61\x07\0\0\0\0\0\0\0",
    });
    assert_fields!(AnswerHash {
        replica: 7 => b"\x28\x07",
    });
}

#[test]
fn the_request_for_a_ping() {
    for (is_urgent, released) in [(false, b"\x83\0"), (true, b"\x83\x01")] {
        assert_eq!(PingRequest { is_urgent }.to_bytes(), released[..]);
        assert_eq!(PingRequest::of_bytes(released), Some(PingRequest { is_urgent }));
    }
}

/// The waits are always there, in field 3.
#[test]
fn the_response_with_a_ping() {
    assert_fields!(PingResponse {
        start: 7 => b"\x08\x07\x1a\0",
        high_micros: 7 => b"\x10\x07\x1a\0",
        usual: Waits { pauses: 7, ..Default::default() } => b"\x1a\x02\x08\x07",
        doubted: vec![0x1d] => b"\x1a\0\x22\x08\x1d\0\0\0\0\0\0\0",
        uptime_millis: 7 => b"\x1a\0\x28\x07",
    });
    assert_fields!(Waits {
        pauses: 7 => b"\x08\x07",
        syncs: 7 => b"\x10\x07",
        turns: 7 => b"\x18\x07",
        applies: 7 => b"\x20\x07",
        pings: 7 => b"\x28\x07",
    });
    let response = PingResponse { start: 7, ..Default::default() };
    let released = b"\x83\x08\x07\x1a\0";
    assert_eq!(response.to_bytes(), released[..]);
    assert_eq!(PingResponse::of_bytes(released), Some(response));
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
        let mut response = eraftpb::Message::default();
        response.set_msg_type(MessageType::MsgHeartbeatResponse);
        health.write(&mut response);
        assert_eq!(response.reject_hint, 1 | bits, "{delay:?}");
        assert_eq!(NodeHealth::read(&from_raft_rs(response).expect("a valid message")), Some(health));
    }
}

#[test]
fn each_kind_of_event_has_its_number_and_its_name() {
    for (kind, released, name) in [
        (EventKind::Other, &b""[..], "other"),
        (EventKind::Call, b"\x18\x01", "call"),
        (EventKind::MemberJoined, b"\x18\x02", "member_joined"),
        (EventKind::MemberLeft, b"\x18\x03", "member_left"),
        (EventKind::MemberStarted, b"\x18\x04", "member_started"),
        (EventKind::MemberSilent, b"\x18\x05", "member_silent"),
        (EventKind::MemberReturned, b"\x18\x06", "member_returned"),
        (EventKind::ProblemBegan, b"\x18\x07", "problem_began"),
        (EventKind::ProblemEnded, b"\x18\x08", "problem_ended"),
        (EventKind::MoveBegan, b"\x18\x09", "move_began"),
        (EventKind::MoveEnded, b"\x18\x0a", "move_ended"),
        (EventKind::MoveGivenUp, b"\x18\x0b", "move_given_up"),
    ] {
        assert_bytes(&Event { kind: kind.into(), ..Default::default() }, released);
        assert_eq!(kind.name(), name);
    }
    assert_eq!(Event { kind: 1_000, ..Default::default() }.kind(), EventKind::Other);
}

/// The end of a condition is always there, in field 1.
#[test]
fn the_fields_of_the_history() {
    assert_fields!(Event {
        number: 7 => b"\x08\x07",
        time: 7 => b"\x10\x07",
        subject: 7 => b"\x25\x07\0\0\0",
        text: "a".into() => b"\x2a\x01a",
    });
    assert_fields!(Condition {
        end: Event { number: 7, ..Default::default() } => b"\x0a\x02\x08\x07",
        member: 0x1d => b"\x0a\0\x11\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(Change {
        event: Some(Event::default()) => b"\x0a\0",
        opens: Some(Condition::default()) => b"\x12\x02\x0a\0",
        closes: Some(7) => b"\x1d\x07\0\0\0",
    });
    assert_fields!(Changes {
        changes: vec![Change::default()] => b"\xa2\x06\0",
    });
    assert_fields!(StoredHistory {
        events: vec![Event::default()] => b"\xaa\x06\0",
        open: vec![Condition::default()] => b"\xb2\x06\x02\x0a\0",
    });
}
