//! The version of everything that members exchange: hellos, requests to join, batches, commands and memberships.
//!
//! A member states the highest version that it speaks, and a membership has the version that its cluster needs. Members speak
//! that version, and the leader raises it when all of them state more.
//!
//! | version | adds |
//! |---|---|
//! | 2 | packs of writes; read replicas |
//!
//! What earlier releases can ignore needs no version: flags in heartbeats, fields of a membership, and [verdicts](crate::verdict).

use prost::Message as _;
use raft::eraftpb;
use raftring::raftpb;

/// A new cluster begins with this version, because its initial members may be of any release.
pub(crate) const FIRST_PROTOCOL: u32 = 1;

/// The highest version that this release speaks.
pub(crate) const PROTOCOL: u32 = 2;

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

/// The response to a batch that the leader rejects for good because of its state machine. Only members that report their
/// [`Health`] get it.
pub(crate) const LEADER_IS_BEHIND: &str = "the leader's state machine is too far behind its log";

/// Flags in `reject_hint` of a heartbeat, where earlier releases ignore them. The first is
/// [`Status::can_lose_voter`](crate::Status::can_lose_voter).
pub(crate) const CAN_LOSE_VOTER: u64 = 1;
/// The leader transfers its leadership only to a voter that can take it.
pub(crate) const CHECKS_TRANSFERS: u64 = 2;
/// The heartbeat's `log_term` has a bit for each voter, in the order of their ids: it is set if that voter can take the leadership.
/// Such a leader also reads [`Health::is_stopping`].
pub(crate) const NAMES_SUCCESSORS: u64 = 4;

/// What a member adds to each response to a heartbeat. It travels in fields that raft does not use there, and that earlier
/// releases leave empty and ignore.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Health {
    /// The last entry that its state machine has applied.
    pub(crate) applied: u64,
    /// It takes no more entries.
    pub(crate) is_behind: bool,
    /// Microseconds since 1970.
    pub(crate) clock: u64,
    /// The highest version that it speaks.
    pub(crate) protocol: u32,
    /// It has announced its stop.
    pub(crate) is_stopping: bool,
    /// Its release applies the [verdict](crate::verdict) that cancels a removal.
    pub(crate) reads_verdicts: bool,
    /// Its raft thread is blocked, and another thread has repeated the last response.
    pub(crate) is_repeated: bool,
    /// A probe of its idle disk hangs, or has failed.
    pub(crate) is_disk_broken: bool,
    /// It has connections with no more than a bare majority of the voters.
    pub(crate) is_isolated: bool,
}

/// The flags of a `Health`. The version is in the upper half of the same field.
const IS_PRESENT: u64 = 1;
const IS_BEHIND: u64 = 2;
const IS_STOPPING: u64 = 4;
const READS_VERDICTS: u64 = 8;
const IS_REPEATED: u64 = 16;
const IS_DISK_BROKEN: u64 = 32;
const IS_ISOLATED: u64 = 64;

impl Health {
    pub(crate) fn write(&self, response: &mut eraftpb::Message) {
        response.index = self.applied;
        response.log_term = self.clock;
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        response.reject_hint = u64::from(self.protocol) << u32::BITS
            | IS_PRESENT
            | flag(self.is_behind, IS_BEHIND)
            | flag(self.is_stopping, IS_STOPPING)
            | flag(self.reads_verdicts, READS_VERDICTS)
            | flag(self.is_repeated, IS_REPEATED)
            | flag(self.is_disk_broken, IS_DISK_BROKEN)
            | flag(self.is_isolated, IS_ISOLATED);
    }

    pub(crate) fn read(response: &raftpb::Message) -> Option<Self> {
        let has = |flag| response.reject_hint() & flag != 0;
        has(IS_PRESENT).then(|| Self {
            applied: response.index(),
            is_behind: has(IS_BEHIND),
            clock: response.log_term(),
            protocol: (response.reject_hint() >> u32::BITS) as u32,
            is_stopping: has(IS_STOPPING),
            reads_verdicts: has(READS_VERDICTS),
            is_repeated: has(IS_REPEATED),
            is_disk_broken: has(IS_DISK_BROKEN),
            is_isolated: has(IS_ISOLATED),
        })
    }
}

/// Turns a heartbeat, or the response to one, into its repetition. That confirms no read, and vouches for no member's health.
pub(crate) fn repeat(message: &mut eraftpb::Message) {
    message.clear_context();
    match message.get_msg_type() {
        eraftpb::MessageType::MsgHeartbeat => message.reject_hint &= !CAN_LOSE_VOTER,
        _ => message.reject_hint |= IS_REPEATED,
    }
}

/// The bytes of each version, as released members send them. Change these tests only by adding.
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftring::raftpb::{ConfChange, ConfChangeType};

    use super::*;
    use crate::Config;
    use crate::command::{Batch, BatchId, Command, Kind};
    use crate::hello::{self, Hello, Joiner};
    use crate::membership::Membership;
    use crate::node::change_of;
    use crate::store::record::Identity;

    fn identity() -> Identity {
        Identity { name: "shop".into(), url: "http://a:1".into(), cluster: 0xc1, id: 0x1d }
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
        let (upgrade, mut membership) =
            (Command { number: 2, ..Command::new(Kind::Upgrade, "") }, membership());
        assert_eq!(upgrade.encode_to_vec(), b"\x08\x06\x40\x02");
        assert_eq!(membership.apply_request(&upgrade), Ok(None));
        assert!(
            Hello::of_member(&config, &identity(), &membership)
                .to_text()
                .starts_with("protocol 2\nneeds 2\n")
        );

        let replica = Config { votes: false, ..config };
        assert_eq!(hello::join_form(&replica, &identity()), "replica=c1&protocol=2&id=1d&url=http://a:1");
        assert!(Hello::of_new(&replica).to_text().contains("\nvotes no\n"));
        membership.add(0x1e, "http://b:1 replica");
        assert_eq!(membership.members[&0x1e].encode_to_vec(), b"\x0a\x0ahttp://b:1\x20\x01");

        let write = Command { call: 3, ..Command::new(Kind::Write, "w") };
        let once = Command { call: 4, client: 5, number: 6, ..Command::new(Kind::WriteOnce, "xy") };
        let pack = crate::pack::pack([write, once].iter()).expect("a pack");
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
    fn the_health_in_a_response_to_a_heartbeat() {
        let (health, mut response) = (
            Health { applied: 5, is_behind: true, clock: 9, protocol: 2, ..Health::default() },
            eraftpb::Message::default(),
        );
        response.set_msg_type(eraftpb::MessageType::MsgHeartbeatResponse);
        let convert = |response| raftring::raft_rs::from_raft_rs(response).expect("a valid message");
        assert_eq!(Health::read(&convert(response.clone())), None);
        health.write(&mut response);
        let sent = convert(response);
        assert_eq!((sent.index(), sent.log_term(), sent.reject_hint()), (5, 9, 2 << 32 | 3));
        assert_eq!(Health::read(&sent), Some(health));
    }

    #[test]
    fn the_flags_that_earlier_releases_ignore() {
        let mut response = eraftpb::Message::default();
        response.set_msg_type(eraftpb::MessageType::MsgHeartbeatResponse);
        Health { is_stopping: true, is_disk_broken: true, ..Health::default() }.write(&mut response);
        assert_eq!(response.reject_hint, 1 | 4 | 32);
        Health { reads_verdicts: true, is_isolated: true, ..Health::default() }.write(&mut response);
        repeat(&mut response);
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
        assert!(!is_later_membership(&bytes) && is_later_membership(b"\x28\x03"));
    }
}
