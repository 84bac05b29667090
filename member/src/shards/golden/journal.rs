//! The journal, and the logs of the replicas.

use crate::shards::storage::damaged_log::Unfiled;
use crate::shards::storage::journal::{AdoptedKey, JournalBase, LogMark, Replicas, ShardRecord};
use crate::wal::record::{HardState, StateMarks};
use crate::wire::golden::{assert_bytes, assert_fields};

#[test]
fn the_manifest_of_the_journal() {
    let replicas = Replicas { member: 0x1d, ..Default::default() };
    let base = JournalBase { index: 7, replicas, ..Default::default() };
    assert_bytes(&base, b"\x08\x07\x12\x09\x09\x1d\0\0\0\0\0\0\0");
    assert_fields!(Replicas {
        marks: [(3, LogMark { replica: 7, ..Default::default() })].into() => b"\x12\x06\x08\x03\x12\x02\x08\x07",
        deleted: [(3, 7)].into() => b"\x1a\x04\x08\x03\x10\x07",
        adopted: vec![AdoptedKey::default()] => b"\x22\0",
    });
    assert_fields!(LogMark {
        replica: 7 => b"\x08\x07",
        segment: 7 => b"\x10\x07",
        offset: 7 => b"\x18\x07",
        checkpoint: 7 => b"\x20\x07",
    });
    assert_fields!(AdoptedKey {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        key: 0x1d => b"\x19\x1d\0\0\0\0\0\0\0",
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

/// The mark is always there, in field 1.
#[test]
fn the_unfiled_records_of_a_damaged_log() {
    assert_fields!(Unfiled {
        mark: LogMark { replica: 7, ..Default::default() } => b"\x0a\x02\x08\x07",
        records: vec![ShardRecord::default()] => b"\x0a\0\x12\x04\x1a\x02\x12\0",
    });
}

#[test]
fn the_marks_of_a_replica_in_its_log() {
    assert_fields!(HardState {
        marks: Some(StateMarks::default()) => b"\x2a\0",
    });
    assert_fields!(StateMarks {
        revision: 7 => b"\x08\x07",
        difference: Some(0) => b"\x10\0",
        judged_at: 7 => b"\x18\x07",
        is_copy: true => b"\x20\x01",
        source: Some(7) => b"\x28\x07",
    });
}
