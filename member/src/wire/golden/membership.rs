//! Identities, memberships, and the entries that change them.

use prost::Message as _;
use raftring::raftpb::{ConfChange, ConfChangeType};

use super::{A, B, assert_bytes, assert_fields, config, identity};
use crate::wire::command::{Command, Kind};
use crate::wire::conf_change_result::ConfChangeResult;
use crate::wire::hello::{Hello, Identity};
use crate::wire::membership::{Departed, MemberInfo, Membership, REPLICA, change_of, replica_context};
use crate::wire::version::is_later_membership;

#[test]
fn the_fields_of_identities_and_memberships() {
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
fn the_membership_of_a_cluster_with_protocol_1() {
    let mut membership = Membership::bootstrap(0x1d, A, &config(1, true).members);
    membership.remove(0x1e);
    membership.members.values_mut().for_each(|member| member.is_leaving = true);
    let members = b"\x0a\x1b\x09\x1d\0\0\0\0\0\0\0\x12\x10\x0a\x0ahttp://a:1\x10\x01\x18\x01";
    let bytes = [&members[..], b"\x12\x08\x1e\0\0\0\0\0\0\0\x1a\x0ahttp://b:1\x20\x02\x28\x01"].concat();
    assert_eq!(membership.encode_to_vec(), bytes);
    assert_eq!(Membership::read(&bytes), Some(membership));
    assert!(!is_later_membership(&bytes) && is_later_membership(b"\x28\x7f"));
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
fn the_change_that_adds_the_replica_of_a_shard() {
    let context = "http://a:1 at 1d";
    assert_eq!(replica_context(A, 0x1d), context);
    let mut membership = Membership::default();
    membership.add(4, context);
    assert_eq!(membership.members[&4].url, A);
    assert_eq!(membership.members[&4].home, 0x1d);
}

#[test]
fn the_change_that_adds_a_read_replica() {
    let mut membership = Membership::default();
    membership.add(0x1e, "http://b:1 replica");
    assert_eq!(membership.members[&0x1e].encode_to_vec(), b"\x0a\x0ahttp://b:1\x20\x01");
}

#[test]
fn the_numbers_of_requests_and_their_results() {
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
fn the_switch_to_protocol_2() {
    let switch = Command { number: 2, ..Command::new(Kind::Upgrade, "") };
    let mut membership = Membership::bootstrap(0x1d, A, &[]);
    assert_eq!(membership.protocol(), 1);
    assert_eq!(membership.apply_request(&switch), Ok(None));
    assert_eq!(membership.protocol(), 2);
}

#[test]
fn a_url_change_needs_protocol_3() {
    let config = config(3, true);
    let mut membership = Membership::bootstrap(0x1d, A, &config.members);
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
}

#[test]
fn holds_and_switches_of_the_version_need_protocol_4() {
    let hold = b"\x08\x0c\x40\x01";
    let release = b"\x08\x0c";
    let switch_to_7 = b"\x08\x0b\x40\x07";
    let mut membership = Membership::default();
    for (command, expected) in [
        (&hold[..], &b"\x28\x04\x50\x01"[..]),
        (switch_to_7, b"\x28\x04\x50\x01"),
        (release, b"\x28\x04"),
        (switch_to_7, b"\x28\x04\x48\x07"),
    ] {
        let command = Command::read(1, command.to_vec().into()).expect("a command");
        assert_eq!(membership.apply_request(&command), Ok(None));
        assert_bytes(&membership, expected);
    }
}
