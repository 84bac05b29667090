//! The table, the journal and the restored parts of 0.4.0 (a152860e), as it writes them. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use super::table::stored::{Joining, Placed, Row, Table};
use crate::shards::storage::files::{JOURNAL, ROOT};
use crate::shards::storage::journal::{JournalBase, LogMark, Replicas, ShardRecord};
use crate::shards::storage::names::{STATE, directory_name, replica_of};
use crate::shards::storage::part::{self, LastEntry, Part};
use crate::wire::ids::ReplicaId;
use crate::wire::released_0_4::{assert_bytes, assert_fields};

#[test]
fn the_fields_of_the_table() {
    assert_fields!(Table {
        version: 7 => b"\x08\x07",
        members: vec![0x1d] => b"\x12\x08\x1d\0\0\0\0\0\0\0",
        leaving: vec![0x1d] => b"\x1a\x08\x1d\0\0\0\0\0\0\0",
        urls: [(0x1d, "u".into())].into() => b"\x22\x0c\x09\x1d\0\0\0\0\0\0\0\x12\x01u",
        shards: vec![Row::default()] => b"\x2a\0",
        zones: [(0x1d, "z".into())].into() => b"\x32\x0c\x09\x1d\0\0\0\0\0\0\0\x12\x01z",
        absent: vec![0x1d] => b"\x3a\x08\x1d\0\0\0\0\0\0\0",
        suspended_until: 7 => b"\x40\x07",
        restored_from: 0xc1 => b"\x49\xc1\0\0\0\0\0\0\0",
    });
    assert_fields!(Row {
        replicas: vec![Placed::default()] => b"\x0a\0",
        next_id: 7 => b"\x10\x07",
        initial: vec![Placed::default()] => b"\x1a\0",
        retired: vec![Placed::default()] => b"\x22\0",
        joining: Some(Joining::default()) => b"\x2a\0",
        is_recovering: true => b"\x30\x01",
    });
    assert_fields!(Joining {
        id: 7 => b"\x08\x07",
        replaces: Some(0) => b"\x10\0",
    });
    assert_fields!(Placed {
        id: 7 => b"\x08\x07",
        home: 0x1d => b"\x11\x1d\0\0\0\0\0\0\0",
    });
}

#[test]
fn a_write_has_the_next_version_and_an_empty_row_for_each_that_it_keeps() {
    let table = |version, next_ids: [u64; 2]| {
        super::table::Table::from(Table {
            version,
            shards: next_ids.map(|next_id| Row { next_id, ..Default::default() }).into(),
            ..Default::default()
        })
    };
    let former = table(1, [4, 4]);
    let next = table(2, [4, 5]);
    let write = b"\x08\x02\x2a\0\x2a\x02\x10\x05";
    assert_eq!(next.clone().into_write(&former), write);
    assert_eq!(next.after_write(write), None);
    assert_eq!(table(0, [4, 4]).after_write(write), None);
    assert_eq!(former.after_write(write), Some(next));
}

#[test]
fn the_manifest_of_the_journal() {
    let replicas = Replicas { member: 0x1d, ..Default::default() };
    let base = JournalBase { index: 7, replicas, ..Default::default() };
    assert_bytes(&base, b"\x08\x07\x12\x09\x09\x1d\0\0\0\0\0\0\0");
    assert_fields!(Replicas {
        marks: [(3, LogMark { replica: 7, ..Default::default() })].into() => b"\x12\x06\x08\x03\x12\x02\x08\x07",
        deleted: [(3, 7)].into() => b"\x1a\x04\x08\x03\x10\x07",
    });
    assert_fields!(LogMark {
        replica: 7 => b"\x08\x07",
        segment: 7 => b"\x10\x07",
        offset: 7 => b"\x18\x07",
        checkpoint: 7 => b"\x20\x07",
    });
}

/// The record of a shard's log is always there, in field 3.
#[test]
fn a_record_in_the_journal() {
    assert_fields!(ShardRecord {
        shard: 7 => b"\x08\x07\x1a\x02\x12\0",
        replica: 7 => b"\x10\x07\x1a\x02\x12\0",
    });
    let installed = ShardRecord { installed: Some(Box::default()), ..Default::default() };
    assert!(prost::Message::encode_to_vec(&installed).starts_with(b"\x1a\x02\x12\0\x22"));
}

#[test]
fn the_fields_of_a_restored_part() {
    assert_fields!(Part {
        name: "shop".into() => b"\x0a\x04shop",
        cluster: 0xc1 => b"\x11\xc1\0\0\0\0\0\0\0",
        shards: 7 => b"\x18\x07",
        replicas: 7 => b"\x20\x07",
        time: 7 => b"\x28\x07",
        snapshots: [(3, LastEntry { index: 7, ..Default::default() })].into() => b"\x32\x06\x08\x03\x12\x02\x08\x07",
    });
    assert_fields!(LastEntry {
        index: 7 => b"\x08\x07",
        term: 7 => b"\x10\x07",
    });
}

#[test]
fn the_names_in_a_data_directory() {
    assert_eq!([ROOT, JOURNAL, STATE, part::NAME], ["root", "journal", "state", "restored"]);
    assert_eq!(directory_name(17, ReplicaId(12)), "shard-17-12");
    assert_eq!(replica_of("shard-17-12"), Some((17, ReplicaId(12))));
}
