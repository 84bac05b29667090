//! What members of 0.4.0 (a152860e) send each other, as they send it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use std::fmt::Debug;

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{self, MessageType};
use raftring::raft_rs::from_raft_rs;

use super::batch::{of_shard, to_shard};
use super::conf_change_result::ConfChangeResult;
use super::health::{
    CAN_LOSE_VOTER, CHECKS_TRANSFERS, HeartbeatMarks, NAMES_SUCCESSORS, NodeHealth, ROUND_CONTEXT_BYTES,
    TAKES_MOVES,
};
use super::hello::{Hello, Identity, Notice};
use super::membership::{Departed, MemberInfo, Membership, replica_context};
use super::relay::{CallOutcome, RelayHead, RelayRequest, RelayResponse, RelayStatus, RelayedCall, Route};
use super::report::{LeaderReport, MemberReport, Orphan};
use crate::Config;

const A: &str = "http://a:1";

/// Checks that a message is written as these bytes and read from them, also if a later release has added a field.
#[track_caller]
pub(crate) fn assert_bytes<M: Message + Debug + Default + PartialEq>(message: &M, bytes: &[u8]) {
    const FIELD_1000: &[u8] = b"\xc0\x3e\x01";
    assert_eq!(message.encode_to_vec(), bytes, "{message:?}");
    assert_eq!(M::decode(bytes).as_ref(), Ok(message));
    assert_eq!(M::decode(&*[bytes, FIELD_1000].concat()).as_ref(), Ok(message));
}

/// Checks the bytes of each field in a message that has no other field, so that no two fields can swap their tags.
macro_rules! assert_fields {
    ($message:ident { $($field:ident: $value:expr => $bytes:expr,)* }) => {
        $($crate::wire::released_0_4::assert_bytes(&$message { $field: $value, ..Default::default() }, $bytes);)*
    };
}
pub(crate) use assert_fields;

#[test]
fn the_fields_of_a_report() {
    assert_fields!(MemberReport {
        zone: Some("a".into()) => b"\x0a\x01a",
        room: 300 => b"\x10\xac\x02",
        is_troubled: true => b"\x18\x01",
        led: vec![LeaderReport::default()] => b"\x22\0",
        orphans: vec![Orphan::default()] => b"\x2a\0",
        lingering: vec![3, 4] => b"\x32\x02\x03\x04",
        restored_from: 0xc1 => b"\x39\xc1\0\0\0\0\0\0\0",
        restored: vec![3, 4] => b"\x42\x02\x03\x04",
        is_drained: true => b"\x48\x01",
    });
    assert_fields!(LeaderReport {
        shard: 7 => b"\x08\x07",
        term: 7 => b"\x10\x07",
        voters: vec![1, 2] => b"\x1a\x02\x01\x02",
        ready: vec![1, 2] => b"\x22\x02\x01\x02",
        removed: vec![1, 2] => b"\x2a\x02\x01\x02",
        is_settled: true => b"\x30\x01",
        can_lose_voter: true => b"\x38\x01",
        bytes: 7 => b"\x40\x07",
        has_failed_snapshot: true => b"\x48\x01",
    });
    assert_fields!(Orphan {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        last_term: 7 => b"\x18\x07",
        last_index: 7 => b"\x20\x07",
        voters: vec![1, 2] => b"\x2a\x02\x01\x02",
    });
}

#[test]
fn a_report_as_a_request() {
    let report = MemberReport { room: 9, ..Default::default() };
    let request = b"\x81\x10\x09";
    assert_eq!(*report.to_request(), request[..]);
    assert_eq!(MemberReport::of_request(request), Some(report));
}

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

/// `released_0_3.rs` has the batch itself.
#[test]
fn the_forwarded_batch_of_a_shard() {
    let request = Bytes::from_static(b"\x80\x02\x01\x1d\0\0\0\0\0\0\0batch");
    assert_eq!(to_shard(0x102, 0x1d, b"batch"), request);
    assert_eq!(of_shard(&request), Some((0x102, 0x1d, "batch".into())));
}

#[test]
fn the_hellos_of_members_with_shards() {
    let own = "protocol 3\nneeds 1001\nname shop\nurl http://a:1\ncluster 0\n";
    for (replicas, released) in [
        (0, format!("shards 16\n{own}listed http://a:1\n")),
        (3, format!("shards 16\n{own}replicas 3\nlisted http://a:1\n")),
    ] {
        let read = Hello::from_text(&released).expect("a hello");
        assert_eq!((read.shards, read.replicas, read.protocol, read.needs), (16, replicas.into(), 3, 1));

        // A later release may add lines. The order counts, because `needs` is read with the offset only after `shards`.
        let config = Config { protocol: 3, shards: 16, replicas, ..Config::new("shop", A, [A]) };
        let written = Hello::of_new(&config).to_text();
        let mut lines = written.lines();
        for line in released.lines() {
            assert!(lines.any(|it| it == line), "no {line:?} at its place in:\n{written}");
        }
    }
}

#[test]
fn notices() {
    let member = |cluster| Identity { name: "shop".into(), cluster, id: 0x1d, ..Default::default() };
    for (notice, form, receiver) in [
        (Notice::Removed(0x1d), "cluster=c1&removed=1d", member(0xc1)),
        (Notice::Superseded(A.into()), "cluster=c1&name=shop&superseded=http://a:1", member(0xc2)),
    ] {
        assert!(notice.to_form(&member(0xc1)).starts_with(form), "{notice:?}");
        assert_eq!(Notice::read(form, &receiver), Some(notice));
    }
}

#[test]
fn the_fields_that_identities_and_memberships_have_gained() {
    assert_fields!(Identity {
        moves: 7 => b"\x28\x07",
        shards: 7 => b"\x30\x07",
        shard: Some(0) => b"\x38\0",
        replicas: 7 => b"\x40\x07",
    });
    assert_fields!(MemberInfo {
        moving_to: Some(A.into()) => b"\x2a\x0ahttp://a:1",
        moves: 7 => b"\x30\x07",
        arrived_at: 7 => b"\x38\x07",
        home: 0x1d => b"\x41\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(Departed {
        id: 0x1d => b"\x09\x1d\0\0\0\0\0\0\0",
        url: A.into() => b"\x12\x0ahttp://a:1",
    });
    let mut membership = Membership::default();
    membership.initial_state = Some(7);
    membership.departed = vec![Departed::default()];
    membership.is_recovered = true;
    assert_bytes(&membership, b"\x35\x07\0\0\0\x3a\0\x40\x01");
}

#[test]
fn the_change_that_adds_the_replica_of_a_shard() {
    let context = "http://a:1 at 1d";
    assert_eq!(replica_context(A, 0x1d), context);
    let mut membership = Membership::default();
    membership.add(4, context);
    assert_eq!(membership.members[&4].url, A);
    assert_eq!(membership.members[&4].home, 0x1d);
}

#[test]
fn the_numbers_of_verdicts() {
    for (verdict, number) in [
        (ConfChangeResult::Mark, 0),
        (ConfChangeResult::RequestToRemove, 1),
        (ConfChangeResult::RequestToCancel, 2),
        (ConfChangeResult::Removing, 3),
        (ConfChangeResult::Cancelled, 4),
        (ConfChangeResult::Later, 5),
        (ConfChangeResult::NoMajority, 6),
        (ConfChangeResult::OtherIsMarked, 7),
        (ConfChangeResult::Outdated, 8),
        (ConfChangeResult::LastVoter, 9),
        (ConfChangeResult::NotAMember, 10),
        (ConfChangeResult::NoCertificate, 11),
    ] {
        assert_eq!(verdict as i32, number, "{verdict:?}");
    }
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
        let mut response = eraftpb::Message::default();
        response.set_msg_type(MessageType::MsgHeartbeatResponse);
        health.write(&mut response);
        assert_eq!(response.reject_hint, 1 | flag, "{health:?}");
        assert_eq!(NodeHealth::read(&from_raft_rs(response).expect("a valid message")), Some(health));
    }
}

#[test]
fn the_flags_and_the_successors_in_a_heartbeat() {
    assert_eq!([CAN_LOSE_VOTER, CHECKS_TRANSFERS, NAMES_SUCCESSORS, TAKES_MOVES], [1, 2, 4, 8]);
    assert_eq!(ROUND_CONTEXT_BYTES, 8);
    let mut heartbeat = eraftpb::Message::default();
    HeartbeatMarks { flags: 5, successors: 6, ..Default::default() }.write(&mut heartbeat);
    assert_eq!((heartbeat.reject_hint, heartbeat.log_term), (5, 6));
}
