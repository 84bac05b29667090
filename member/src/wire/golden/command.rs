//! Commands, packs, and the batches in which followers forward them.

use bytes::Bytes;
use prost::Message as _;

use super::{B, assert_fields};
use crate::limits::Limits;
use crate::wire::batch::{
    BATCH_COMMANDS_MAX, ForwardedWrites, LEADER_IS_BEHIND, REQUEST_BYTES_MAX, of_shard, to_shard,
};
use crate::wire::command::{Command, Kind, SUBMIT_NUMBERS, is_check};
use crate::wire::hello::HELLO_BYTES_MAX;
use crate::wire::pack;
use crate::{CLIENTS_MAX, MEMBERS_MAX, WRITE_BYTES_MAX};

fn command(bytes: &'static [u8]) -> Command {
    let command = Command::read(1, Bytes::from_static(bytes)).expect("a command");
    assert_eq!(command.encode_to_vec(), bytes);
    command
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
fn the_version_of_a_write_and_of_a_pack() {
    assert_fields!(Command {
        app_version: 7 => b"\x48\x07",
    });
    let write = |call, app_version| Command { call, app_version, ..Command::new(Kind::Write, "w") };
    let pack = pack::pack([write(3, 7), write(4, 7)].iter()).expect("a pack");
    assert_eq!(pack.encode_to_vec(), b"\x08\x07\x12\x05\x02\x02\x02ww\x30\x03\x40\x02\x48\x07");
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

#[test]
fn checks_and_submitted_writes_are_told_by_their_clients_and_numbers() {
    assert!(is_check(0, b"raftring: check"));
    assert!(!is_check(1, b"raftring: check"));
    assert_eq!(SUBMIT_NUMBERS, 0xf000_0000_0000_0000..0xf100_0000_0000_0000);
}

#[test]
fn a_batch_and_its_rejection() {
    let bytes =
        b"\x01\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\x08\x01\x12\x01w\x02\x08\x03";
    let batch = ForwardedWrites::decode(Bytes::from_static(bytes)).expect("a batch");
    assert_eq!([batch.id.term, batch.id.start, batch.id.number], [7, 8, 9]);
    assert_eq!(batch.commands, [Command::new(Kind::Write, "w"), Command::new(Kind::NewClient, "")]);
    assert_eq!(batch.encode(), bytes[..]);
    // Followers compare the response with this sentence.
    assert_eq!(LEADER_IS_BEHIND, "the leader's state machine is too far behind its log");
}

#[test]
fn the_forwarded_batch_of_a_shard() {
    let request = Bytes::from_static(b"\x80\x02\x01\x1d\0\0\0\0\0\0\0batch");
    assert_eq!(to_shard(0x102, 0x1d, b"batch"), request);
    assert_eq!(of_shard(&request), Some((0x102, 0x1d, "batch".into())));
}

/// Another member sends up to these limits, and refuses more.
#[test]
fn limits() {
    assert_eq!((WRITE_BYTES_MAX, BATCH_COMMANDS_MAX, REQUEST_BYTES_MAX), (8 << 20, 1_024, 9_568_256));
    assert_eq!((MEMBERS_MAX, CLIENTS_MAX, HELLO_BYTES_MAX), (64, 65_536, 64 << 10));
}
