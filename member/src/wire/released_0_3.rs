//! What members of 0.3.0 (bc0ce962) send each other, as they send it. Change these tests only by adding.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{self, MessageType};
use raftring::raft_rs::{from_raft_rs, to_raft_rs};
use raftring::raftpb::{self, ConfChange, ConfChangeType};

use super::batch::{BATCH_COMMANDS_MAX, Batch, LEADER_IS_BEHIND, REQUEST_BYTES_MAX};
use super::command::{Command, Kind};
use super::health::{CAN_LOSE_VOTER, CHECKS_TRANSFERS, NodeHealth};
use super::hello::{self, HELLO_BYTES_MAX, HELLO_PATH, Hello, Identity};
use super::membership::{Membership, REPLICA, change_of};
use super::pack;
use super::version::is_later_membership;
use crate::apply::clients::Clients;
use crate::limits::Limits;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;
use crate::test_support::SimDir;
use crate::{CLIENTS_MAX, Config, Error, MEMBERS_MAX, Refusal, WRITE_BYTES_MAX};

const A: &str = "http://a:1";
const B: &str = "http://b:1";

fn config(protocol: u32, votes: bool) -> Config {
    Config { protocol, votes, ..Config::new("shop", A, [A, B]) }
}

#[allow(clippy::needless_update, reason = "later releases may add fields")]
fn identity() -> Identity {
    Identity { name: "shop".into(), url: A.into(), cluster: 0xc1, id: 0x1d, ..Identity::default() }
}

fn message(kind: MessageType) -> eraftpb::Message {
    let mut message = eraftpb::Message::default();
    message.set_msg_type(kind);
    (message.from, message.to) = (1, 2);
    message
}

fn command(bytes: &'static [u8]) -> Command {
    let command = Command::read(1, Bytes::from_static(bytes)).expect("a command");
    assert_eq!(command.encode_to_vec(), bytes);
    command
}

#[test]
fn hellos() {
    let (own, listed) = ("name shop\nurl http://a:1\n", "listed http://a:1\nlisted http://b:1\n");
    let mut membership = Membership::bootstrap(0x1d, A, &[]);
    membership.needs = 2;
    for (hello, text) in [
        (Hello::of_new(&config(1, true)), format!("protocol 1\nneeds 1\n{own}cluster 0\n{listed}")),
        (
            Hello::of_new(&config(2, false)),
            format!("protocol 2\nneeds 1\n{own}cluster 0\nvotes no\n{listed}"),
        ),
        (
            Hello::of_member(&config(2, true), &identity(), &membership),
            format!("protocol 2\nneeds 2\n{own}cluster c1\n{listed}member 1d http://a:1\n"),
        ),
    ] {
        assert_eq!(hello.to_text(), text);
        assert_eq!(Hello::from_text(&text), Some(hello));
    }
    assert_eq!(HELLO_PATH, "/member");
}

#[test]
fn forms() {
    for (protocol, votes, form) in [
        (1, true, "join=c1&protocol=1&id=1d&url=http://a:1"),
        (2, true, "join=c1&protocol=2&id=1d&url=http://a:1"),
        (2, false, "replica=c1&protocol=2&id=1d&url=http://a:1"),
    ] {
        let joiner = hello::read_join_form(form, 0xc1).expect("a request to join");
        assert_eq!((joiner.id, &*joiner.url, joiner.protocol, joiner.votes), (0x1d, A, protocol, votes));
        assert_eq!(hello::join_form(&config(protocol, votes), &identity()), form);
    }
    let form = "name=shop&recovered=http://a:1";
    assert_eq!(hello::read_announcement(form, "shop"), Some(A));
    assert_eq!(hello::announcement(&config(2, true)), form);
}

#[test]
fn commands() {
    for (bytes, kind, data, number) in [
        (&b"\x08\x01\x12\x01w"[..], Kind::Write, "w", 0),
        (b"\x08\x03", Kind::NewClient, "", 0),
        (b"\x08\x04\x12\x0ahttp://b:1", Kind::Allow, B, 0),
        (b"\x08\x05\x12\x0ahttp://b:1", Kind::Remove, B, 0),
        (b"\x08\x06\x40\x02", Kind::Upgrade, "", 2),
    ] {
        assert_eq!(command(bytes), Command { number, ..Command::new(kind, data) });
    }
    let once =
        command(b"\x08\x02\x12\x01w\x18\xac\x02\x21\x1d\0\0\0\0\0\0\0\x28\x02\x30\x03\x38\x04\x40\x05");
    assert_eq!((once.kind(), &*once.data, once.time), (Kind::WriteOnce, &b"w"[..], 300));
    assert_eq!([once.member, once.start, once.call, once.client, once.number], [0x1d, 2, 3, 4, 5]);
}

#[test]
fn a_pack() {
    let packed = command(b"\x08\x07\x12\x08\x04\x02\x05\x05\x06wxy\x30\x03\x40\x02");
    assert_eq!((packed.kind(), packed.calls()), (Kind::Pack, 3..5));
    let writes: Vec<_> =
        pack::unpack(&packed.data).map(|write| (&packed.data[write.range], write.once)).collect();
    assert_eq!(writes, [(&b"w"[..], None), (b"xy", Some((5, 6)))]);
    let write = Command { call: 3, ..Command::new(Kind::Write, "w") };
    let once = Command { call: 4, client: 5, number: 6, ..Command::new(Kind::WriteOnce, "xy") };
    assert_eq!(pack::pack([write, once].iter()), Some(packed));
}

#[test]
fn a_batch_and_its_rejection() {
    let bytes =
        b"\x01\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\x08\x01\x12\x01w\x02\x08\x03";
    let batch = Batch::decode(Bytes::from_static(bytes)).expect("a batch");
    assert_eq!([batch.id.term, batch.id.start, batch.id.number], [7, 8, 9]);
    assert_eq!(batch.commands, [Command::new(Kind::Write, "w"), Command::new(Kind::NewClient, "")]);
    assert_eq!(batch.encode(), bytes[..]);
    // Followers compare the response with this sentence.
    assert_eq!(LEADER_IS_BEHIND, "the leader's state machine is too far behind its log");
}

#[test]
fn the_flags_of_a_heartbeat() {
    for (bytes, flags) in [
        (b"\x08\x08\x10\x02\x18\x01\x58\x02", CHECKS_TRANSFERS),
        (b"\x08\x08\x10\x02\x18\x01\x58\x03", CHECKS_TRANSFERS | CAN_LOSE_VOTER),
    ] {
        let mut heartbeat = message(MessageType::MsgHeartbeat);
        heartbeat.reject_hint = flags;
        assert_eq!(from_raft_rs(heartbeat).expect("a valid message").encode_to_vec(), bytes);
    }
    assert_eq!((CAN_LOSE_VOTER, CHECKS_TRANSFERS), (1, 2));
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
fn the_commit_term_of_a_vote() {
    let bytes = b"\x08\x05\x10\x02\x18\x01\x20\x04\x40\x07\x58\x03";
    let vote = to_raft_rs(raftpb::Message::decode(&bytes[..]).expect("a message")).expect("a valid message");
    assert_eq!((vote.get_msg_type(), vote.commit, vote.commit_term), (MessageType::MsgRequestVote, 7, 3));
    assert_eq!(from_raft_rs(vote).expect("a valid message").encode_to_vec(), bytes);
}

#[test]
fn membership_changes() {
    use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
    for (bytes, kind, context) in [
        (&b"\x10\x03\x18\x1e\x22\x0ahttp://b:1"[..], ConfChangeAddLearnerNode, B),
        (b"\x10\x03\x18\x1e\x22\x12http://b:1 replica", ConfChangeAddLearnerNode, &[B, REPLICA].concat()),
        (b"\x10\x00\x18\x1e\x22\x00", ConfChangeAddNode, ""),
        (b"\x10\x01\x18\x1e\x22\x00", ConfChangeRemoveNode, ""),
    ] {
        assert_eq!(ConfChange::decode(bytes), Ok(change_of(kind, 0x1e, context)));
    }
}

#[test]
fn the_membership_in_a_snapshot() {
    let bytes = b"\x0a\x1b\x09\x1d\0\0\0\0\0\0\0\x12\x10\x0a\x0ahttp://a:1\x10\x01\x18\x01\
        \x0a\x19\x09\x1f\0\0\0\0\0\0\0\x12\x0e\x0a\x0ahttp://c:1\x20\x01\
        \x12\x08\x1e\0\0\0\0\0\0\0\x1a\x0ahttp://b:1\x20\x02\x28\x02\x35\x04\x03\x02\x01";
    let membership = Membership::read(bytes).expect("a membership");
    let members = membership.members.iter();
    let members: Vec<_> =
        members.map(|(id, it)| (*id, &*it.url, it.is_voter, it.is_leaving, it.is_read_replica)).collect();
    assert_eq!(members, [(0x1d, A, true, true, false), (0x1f, "http://c:1", false, false, true)]);
    assert_eq!((&membership.removed, &membership.allowed), (&vec![0x1e], &vec![B.to_owned()]));
    assert_eq!((membership.protocol(), membership.initial_state), (2, Some(0x0102_0304)));
    assert!(!membership.is_bootstrapped());
    assert_eq!(membership.encode_to_vec(), bytes);
    assert!(!is_later_membership(bytes) && is_later_membership(b"\x28\x7f"));
}

#[test]
fn a_snapshot_file() {
    let bytes =
        b"RAFTRSTA\x01\0\0\0\x11\0\0\0\x08\x07\x10\x08\x18\xac\x02\x22\x06\x08\x03\x10\x04\x18\x06\x28\x02\
        state\x90\xc4\x39\x4d";
    let (received, written) = (SimDir::default(), SimDir::default());
    assert!(snapshot_file::copy(&received, 7, &bytes[..]).is_ok());
    let state = snapshot_file::read(&received, 7, Default::default()).expect("it is whole");
    assert_eq!(std::io::read_to_string(state).expect("text"), "state");
    let snapshot = SnapshotMeta { index: 7, ..SnapshotMeta::default() };
    let head = snapshot_file::checkpoint(&received, snapshot).expect("a head").head;
    assert_eq!([head.index, head.last_write, head.time, head.shift], [7, 8, 300, 2]);
    let mut clients = Clients::default().restored(head.clients.clone(), 0);
    assert_eq!(clients.admit(3, 4, 10), Err(Error::AppliedBefore));
    assert_eq!(clients.admit(3, 3, 10), Err(Refusal::OldNumber.into()));

    snapshot_file::write(&written, &head, |to| to.write_all(b"state")).expect("a file");
    assert_eq!(written.disk.read("0000000000000007.snap.db").expect("a file"), bytes[..]);
}

/// A member of 0.3.0 sends up to these limits, and refuses more.
#[test]
fn limits() {
    assert_eq!((WRITE_BYTES_MAX, BATCH_COMMANDS_MAX, REQUEST_BYTES_MAX), (8 << 20, 1_024, 9_568_256));
    assert_eq!((MEMBERS_MAX, CLIENTS_MAX, HELLO_BYTES_MAX), (64, 65_536, 64 << 10));
}

#[test]
fn a_pack_has_at_most_1024_writes_whatever_this_member_packs() {
    assert_eq!(Limits::PRODUCTION.pack_writes, 1_024);
    Limits::SMALLEST.set();
    let is_valid = |writes: usize| {
        let mut data = Vec::new();
        prost::encoding::encode_varint(writes as u64, &mut data);
        data.resize(data.len() + writes, 0);
        pack::is_valid(&Command { number: writes as u64, ..Command::new(Kind::Pack, data) })
    };
    assert!(is_valid(1_024) && !is_valid(1_025));
}
