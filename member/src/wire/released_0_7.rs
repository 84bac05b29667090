//! What members of 0.7.0 (576d24ff) send each other beyond 0.6.0, as they send it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use raft::eraftpb;

use super::health::{HeartbeatMarks, LEADER_DIFFERS};
use super::history::{Event, EventKind};
use super::ping::PingResponse;
use super::released_0_4::{assert_bytes, assert_fields};

/// The waits are always there, in field 3.
#[test]
fn the_fields_that_the_response_with_a_ping_has_gained() {
    assert_fields!(PingResponse {
        doubted_millis: vec![7] => b"\x1a\0\x32\x01\x07",
        is_suspect: true => b"\x1a\0\x38\x01",
        snapshot_ends: vec![0x1d] => b"\x1a\0\x42\x08\x1d\0\0\0\0\0\0\0",
    });
}

#[test]
fn the_flag_of_a_leader_that_differs() {
    let mut heartbeat = eraftpb::Message::default();
    HeartbeatMarks { flags: LEADER_DIFFERS, ..Default::default() }.write(&mut heartbeat);
    assert_eq!(heartbeat.reject_hint, 64);
}

#[test]
fn each_new_kind_of_event_has_its_number_and_its_name() {
    for (kind, released, name) in [
        (EventKind::CallEnded, b"\x18\x0c", "call_ended"),
        (EventKind::BackupSaved, b"\x18\x0d", "backup_saved"),
        (EventKind::Outage, b"\x18\x0e", "outage"),
    ] {
        assert_bytes(&Event { kind: kind.into(), ..Default::default() }, released);
        assert_eq!(kind.name(), name);
    }
}
