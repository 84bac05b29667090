//! The cluster's history of events.

use super::{assert_bytes, assert_fields};
use crate::wire::history::{Change, Changes, Condition, Event, EventKind, StoredHistory};

#[test]
fn each_kind_of_event_has_its_number_and_its_name() {
    for (kind, expected, name) in [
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
        (EventKind::CallEnded, b"\x18\x0c", "call_ended"),
        (EventKind::BackupSaved, b"\x18\x0d", "backup_saved"),
        (EventKind::Outage, b"\x18\x0e", "outage"),
    ] {
        assert_bytes(&Event { kind: kind.into(), ..Default::default() }, expected);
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
