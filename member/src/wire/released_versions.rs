//! The bytes of each version, as released members send them. Change these tests only by adding.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb;
use raftring::raftpb::{ConfChange, ConfChangeType};

use super::batch::{Batch, BatchId};
use super::command::{Command, Kind};
use super::health::{self, NAMES_SUCCESSORS, NodeHealth, TAKES_MOVES};
use super::hello::{self, Hello, Identity, Joiner, Notice};
use super::membership::{Membership, change_of};
use super::pack;
use super::version::is_later_membership;
use crate::Config;

fn identity() -> Identity {
    Identity { name: "shop".into(), url: "http://a:1".into(), cluster: 0xc1, id: 0x1d, ..Identity::default() }
}

fn config() -> Config {
    Config { protocol: 1, ..Config::new("shop", "http://a:1", ["http://a:1", "http://b:1"]) }
}

fn membership() -> Membership {
    Membership::bootstrap(0x1d, "http://a:1", &config().members)
}

#[test]
fn hellos() {
    let head = "protocol 1\nneeds 1\nname shop\nurl http://a:1\n";
    let listed = "listed http://a:1\nlisted http://b:1\n";
    for (hello, text) in [
        (Hello::of_new(&config()), format!("{head}cluster 0\n{listed}")),
        (
            Hello::of_member(&config(), &identity(), &membership()),
            format!("{head}cluster c1\n{listed}member 1d http://a:1\n"),
        ),
    ] {
        assert_eq!(hello.to_text(), text);
        assert_eq!(Hello::from_text(&text), Some(hello));
    }
}

#[test]
fn a_request_to_join() {
    let form = "join=c1&protocol=1&id=1d&url=http://a:1";
    assert_eq!((hello::HELLO_PATH, &*hello::join_form(&config(), &identity())), ("/member", form));
    assert_eq!(hello::read_join_form(form, 0xc1), Some(Joiner::new(&config(), 0x1d)));
}

#[test]
fn version_2() {
    let config = Config { protocol: 2, ..config() };
    assert_eq!(hello::join_form(&config, &identity()), "join=c1&protocol=2&id=1d&url=http://a:1");
    assert!(Hello::of_new(&config).to_text().starts_with("protocol 2\nneeds 1\n"));
    let (upgrade, mut membership) = (Command { number: 2, ..Command::new(Kind::Upgrade, "") }, membership());
    assert_eq!(upgrade.encode_to_vec(), b"\x08\x06\x40\x02");
    assert_eq!(membership.apply_request(&upgrade), Ok(None));
    assert!(
        Hello::of_member(&config, &identity(), &membership).to_text().starts_with("protocol 2\nneeds 2\n")
    );

    let replica = Config { votes: false, ..config };
    assert_eq!(hello::join_form(&replica, &identity()), "replica=c1&protocol=2&id=1d&url=http://a:1");
    assert!(Hello::of_new(&replica).to_text().contains("\nvotes no\n"));
    membership.add(0x1e, "http://b:1 replica");
    assert_eq!(membership.members[&0x1e].encode_to_vec(), b"\x0a\x0ahttp://b:1\x20\x01");

    let write = Command { call: 3, ..Command::new(Kind::Write, "w") };
    let once = Command { call: 4, client: 5, number: 6, ..Command::new(Kind::WriteOnce, "xy") };
    let pack = pack::pack([write, once].iter()).expect("a pack");
    assert_eq!(pack.encode_to_vec(), b"\x08\x07\x12\x08\x04\x02\x05\x05\x06wxy\x30\x03\x40\x02");
}

#[test]
fn commands_and_their_batch() {
    let mut write_once = Command::new(Kind::WriteOnce, "w");
    (write_once.time, write_once.member, write_once.start) = (300, 0x1d, 2);
    (write_once.call, write_once.client, write_once.number) = (3, 4, 5);
    let mut body = b"\x01\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0".to_vec();
    let mut batch = Batch { id: BatchId { term: 7, start: 8, number: 9 }, commands: Vec::new() };
    for (command, bytes) in [
        (Command::new(Kind::Write, "w"), &b"\x08\x01\x12\x01w"[..]),
        (write_once, b"\x08\x02\x12\x01w\x18\xac\x02\x21\x1d\0\0\0\0\0\0\0\x28\x02\x30\x03\x38\x04\x40\x05"),
        (Command::new(Kind::NewClient, ""), b"\x08\x03"),
        (Command::new(Kind::Allow, "http://b:1"), b"\x08\x04\x12\x0ahttp://b:1"),
        (Command::new(Kind::Remove, "http://b:1"), b"\x08\x05\x12\x0ahttp://b:1"),
    ] {
        assert_eq!(command.encode_to_vec(), bytes);
        assert_eq!(Command::read(1, Bytes::from_static(bytes)).ok().as_ref(), Some(&command));
        body.push(bytes.len() as u8);
        body.extend(bytes);
        batch.commands.push(command);
    }
    assert_eq!(batch.encode(), body);
    assert_eq!(Batch::decode(body.into()), Some(batch));
}

#[test]
fn the_health_in_a_response_to_a_heartbeat() {
    let (health, mut response) = (
        NodeHealth { applied: 5, is_behind: true, clock: 9, protocol: 2, ..NodeHealth::default() },
        eraftpb::Message::default(),
    );
    response.set_msg_type(eraftpb::MessageType::MsgHeartbeatResponse);
    let convert = |response| raftring::raft_rs::from_raft_rs(response).expect("a valid message");
    assert_eq!(NodeHealth::read(&convert(response.clone())), None);
    health.write(&mut response);
    let sent = convert(response);
    assert_eq!((sent.index(), sent.log_term(), sent.reject_hint()), (5, 9, 2 << 32 | 3));
    assert_eq!(NodeHealth::read(&sent), Some(health));
}

#[test]
fn the_flags_that_earlier_releases_ignore() {
    let mut response = eraftpb::Message::default();
    response.set_msg_type(eraftpb::MessageType::MsgHeartbeatResponse);
    NodeHealth { is_stopping: true, is_disk_broken: true, ..NodeHealth::default() }.write(&mut response);
    assert_eq!(response.reject_hint, 1 | 4 | 32);
    NodeHealth { reads_conf_change_results: true, is_isolated: true, ..NodeHealth::default() }
        .write(&mut response);
    health::repeat(&mut response);
    assert_eq!((response.reject_hint, NAMES_SUCCESSORS), (1 | 8 | 16 | 64, 4));
}

#[test]
fn a_change_of_members() {
    let bytes = b"\x10\x03\x18\x1e\x22\x0ahttp://b:1";
    let change = change_of(ConfChangeType::ConfChangeAddLearnerNode, 0x1e, "http://b:1");
    assert_eq!(ConfChange::decode(&bytes[..]), Ok(change));
}

#[test]
fn the_membership_in_a_snapshot() {
    let mut membership = membership();
    membership.remove(0x1e);
    membership.members.values_mut().for_each(|member| member.is_leaving = true);
    let members = b"\x0a\x1b\x09\x1d\0\0\0\0\0\0\0\x12\x10\x0a\x0ahttp://a:1\x10\x01\x18\x01";
    let bytes = [&members[..], b"\x12\x08\x1e\0\0\0\0\0\0\0\x1a\x0ahttp://b:1\x20\x02\x28\x01"].concat();
    assert_eq!(membership.encode_to_vec(), bytes);
    assert_eq!(Membership::read(&bytes), Some(membership));
    assert!(!is_later_membership(&bytes) && is_later_membership(b"\x28\x7f"));
}

#[test]
fn version_3() {
    let (config, mut membership) = (Config { protocol: 3, ..config() }, membership());
    let about = |kind| Command { client: 0x1d, ..Command::new(kind, "https://c:1") };
    let (order, arrival) = (about(Kind::Move), Command { number: 1, ..about(Kind::Arrival) });
    assert_eq!(order.encode_to_vec(), b"\x08\x09\x12\x0bhttps://c:1\x38\x1d");
    assert_eq!(arrival.encode_to_vec(), b"\x08\x0a\x12\x0bhttps://c:1\x38\x1d\x40\x01");
    for (command, member, lines) in [
        (
            order,
            &b"\x0a\x0ahttp://a:1\x10\x01\x2a\x0bhttps://c:1\x30\x01"[..],
            "member 1d http://a:1\nmoves 1d 1 0 https://c:1\n",
        ),
        (arrival, b"\x0a\x0bhttps://c:1\x10\x01\x30\x02\x38\x02", "member 1d https://c:1\nmoves 1d 2 2 -\n"),
    ] {
        assert_eq!(membership.apply_request(&command), Ok(None));
        assert_eq!(membership.members[&0x1d].encode_to_vec(), member);
        let hello = Hello::of_member(&config, &identity(), &membership);
        assert!(hello.to_text().starts_with("protocol 3\nneeds 3\n") && hello.to_text().ends_with(lines));
        assert_eq!(Hello::from_text(&hello.to_text()), Some(hello));
    }
    assert_eq!(Notice::Reached(0x1d).to_form(&identity()), "cluster=c1&reached=1d");
    assert_eq!(Notice::read("cluster=c1&reached=1d", &identity()), Some(Notice::Reached(0x1d)));
    let mut response = eraftpb::Message::default();
    NodeHealth { has_tls: true, ..NodeHealth::default() }.write(&mut response);
    assert_eq!((response.reject_hint, TAKES_MOVES), (1 | 128, 8));
}
