//! The pings with which members measure their links.

use super::assert_fields;
use crate::wire::ping::{PingRequest, PingResponse, Waits};

#[test]
fn the_request_for_a_ping() {
    for (is_urgent, expected) in [(false, b"\x83\0"), (true, b"\x83\x01")] {
        assert_eq!(PingRequest { is_urgent }.to_bytes(), expected[..]);
        assert_eq!(PingRequest::of_bytes(expected), Some(PingRequest { is_urgent }));
    }
}

/// The waits are always there, in field 3.
#[test]
fn the_fields_of_the_response() {
    assert_fields!(PingResponse {
        start: 7 => b"\x08\x07\x1a\0",
        high_micros: 7 => b"\x10\x07\x1a\0",
        usual: Waits { pauses: 7, ..Default::default() } => b"\x1a\x02\x08\x07",
        doubted: vec![0x1d] => b"\x1a\0\x22\x08\x1d\0\0\0\0\0\0\0",
        uptime_millis: 7 => b"\x1a\0\x28\x07",
        doubted_millis: vec![7] => b"\x1a\0\x32\x01\x07",
        is_suspect: true => b"\x1a\0\x38\x01",
        snapshot_ends: vec![0x1d] => b"\x1a\0\x42\x08\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(Waits {
        pauses: 7 => b"\x08\x07",
        syncs: 7 => b"\x10\x07",
        turns: 7 => b"\x18\x07",
        applies: 7 => b"\x20\x07",
        pings: 7 => b"\x28\x07",
    });
}

#[test]
fn the_response_begins_with_its_format() {
    let response = PingResponse { start: 7, ..Default::default() };
    let expected = b"\x83\x08\x07\x1a\0";
    assert_eq!(response.to_bytes(), expected[..]);
    assert_eq!(PingResponse::of_bytes(expected), Some(response));
}
