//! Snapshot files, and the labels of backups.

use prost::Message as _;

use super::assert_fields;
use crate::apply::clients::Clients;
use crate::snapshot::backup::Label;
use crate::snapshot::checkpoint::{KeptAnswer, SnapshotHead, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::test_support::SimDir;
use crate::{Error, Refusal};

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

#[test]
fn the_fields_of_the_head_of_a_snapshot() {
    assert_fields!(SnapshotHead {
        app_version: 7 => b"\x38\x07",
        answers: vec![KeptAnswer::default()] => b"\x42\0",
        has_foreign_keys: true => b"\x48\x01",
    });
    assert_fields!(KeptAnswer {
        index: 7 => b"\x08\x07",
        answer: "a".into() => b"\x12\x01a",
    });
}

#[test]
fn the_fields_of_the_label_of_a_backup() {
    let expected = b"\x50\x01\x58\x07";
    let label = Label::decode(&expected[..]).expect("a label");
    assert_eq!((label.has_foreign_keys, label.app_version), (true, 7));
    assert_eq!(label.encode_to_vec(), expected);
}
