//! The calls that a member relays to the leader of a shard, and their outcomes.

use bytes::Bytes;

use super::assert_fields;
use crate::wire::relay::{
    CallOutcome, FinalCause, RelayHead, RelayRequest, RelayResponse, RelayStatus, RelayedCall, Route,
};

#[test]
fn the_fields_of_relayed_calls() {
    assert_fields!(RelayHead {
        shard: 7 => b"\x08\x07",
        term: 7 => b"\x10\x07",
        start: 7 => b"\x19\x07\0\0\0\0\0\0\0",
        number: 7 => b"\x20\x07",
        has_queries: true => b"\x28\x01",
    });
    assert_fields!(RelayedCall {
        data: "w".into() => b"\x0a\x01w",
        client: Some(0) => b"\x10\0",
        number: 7 => b"\x18\x07",
        app_version: 7 => b"\x20\x07",
    });
    assert_fields!(Route {
        term: 7 => b"\x08\x07",
        member: 0x1d => b"\x11\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(CallOutcome {
        ending: RelayStatus::Unknown.into() => b"",
        ending: RelayStatus::Answered.into() => b"\x08\x01",
        ending: RelayStatus::AppliedBefore.into() => b"\x08\x02",
        ending: RelayStatus::UnknownClient.into() => b"\x08\x03",
        ending: RelayStatus::OldNumber.into() => b"\x08\x04",
        ending: RelayStatus::Panicked.into() => b"\x08\x05",
        ending: RelayStatus::Again.into() => b"\x08\x06",
        ending: RelayStatus::LeaderIsBehind.into() => b"\x08\x07",
        ending: RelayStatus::Later.into() => b"\x08\x08",
        answer: "a".into() => b"\x12\x01a",
        cause: FinalCause::None.into() => b"",
        cause: FinalCause::ShardIsFull.into() => b"\x18\x01",
        cause: FinalCause::Overloaded.into() => b"\x18\x02",
    });
}

#[test]
fn a_relayed_batch_and_its_response() {
    let head = RelayHead { shard: 7, ..Default::default() };
    let calls = ["w", "xy"].map(|data| RelayedCall { data: data.into(), ..Default::default() });
    let bytes = Bytes::from_static(b"\x82\x02\x08\x07\x03\x0a\x01w\x04\x0a\x02xy");
    let request = RelayRequest::decode(&bytes).expect("a request");
    assert_eq!(request.head, head);
    assert_eq!(request.calls, calls);
    assert_eq!(request.encode(), bytes);

    let leader = Route { term: 2, ..Default::default() };
    let outcomes = ["a", ""].map(|answer| CallOutcome { answer: answer.into(), ..Default::default() });
    let response = RelayResponse { leader, outcomes: outcomes.into(), ..Default::default() };
    let bytes = Bytes::from_static(b"\x02\x08\x02\x03\x12\x01a\0");
    assert_eq!(response.encode(), bytes);
    assert_eq!(RelayResponse::decode(bytes), Some(response));
}
