//! The version of everything that members exchange: hellos, requests to join, batches, commands and memberships.
//!
//! A member states the highest version that it speaks, and a membership has the version that its cluster needs. A later
//! release must speak version 1 until all members state more, and raise the membership's number before it uses anything new.

use prost::Message as _;

/// The only version that this release speaks.
pub(crate) const PROTOCOL: u32 = 1;

/// The field of a membership that every release can read.
#[derive(prost::Message)]
struct Needs {
    #[prost(uint32, tag = "5")]
    needs: u32,
}

/// True for an encoded membership that this release must not use.
pub(crate) fn is_later_membership(data: &[u8]) -> bool {
    Needs::decode(data).is_ok_and(|membership| membership.needs > PROTOCOL)
}

/// The response to a batch that the leader cannot read. That to a batch in its log is empty.
pub(crate) fn unreadable_batch() -> String {
    format!("the leader speaks protocol {PROTOCOL}, and cannot read this batch: upgrade it")
}

/// The bytes of version 1, as members of the first release send them. Change these tests only by adding.
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftring::raftpb::{ConfChange, ConfChangeType};

    use super::*;
    use crate::Config;
    use crate::command::{Batch, BatchId, Command, Kind};
    use crate::hello::{self, Hello};
    use crate::membership::Membership;
    use crate::node::change_of;
    use crate::store::record::Identity;

    fn identity() -> Identity {
        Identity { name: "shop".into(), url: "http://a:1".into(), cluster: 0xc1, id: 0x1d }
    }

    fn config() -> Config {
        Config::new("shop", "http://a:1", ["http://a:1", "http://b:1"])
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
        assert_eq!((hello::HELLO_PATH, &*hello::join_form(&identity())), ("/member", form));
        assert_eq!(hello::read_join_form(form, 0xc1), Some((0x1d, "http://a:1")));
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
            (
                write_once,
                b"\x08\x02\x12\x01w\x18\xac\x02\x21\x1d\0\0\0\0\0\0\0\x28\x02\x30\x03\x38\x04\x40\x05",
            ),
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
        assert!(!is_later_membership(&bytes) && is_later_membership(b"\x28\x02"));
    }
}
