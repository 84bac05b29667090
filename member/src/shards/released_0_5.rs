//! What 0.5.0 (23462f7c) stores beyond 0.4.0, as it writes it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use prost::Message as _;

use super::table::stored::{Placed, RecoveryRecord, Row, Table};
use crate::ReplicaKey;
use crate::shards::storage::damaged_log::Unfiled;
use crate::shards::storage::journal::{LogMark, ShardRecord};
use crate::shards::storage::part::LastEntry;
use crate::shards::storage::set_aside::replica_in;
use crate::snapshot::backup::Label;
use crate::snapshot::checkpoint::{KeptAnswer, SnapshotHead};
use crate::wire::ids::ReplicaId;
use crate::wire::released_0_4::assert_fields;

/// The survivor of a recovery is always there, in field 2.
#[test]
fn the_fields_that_the_table_has_gained() {
    assert_fields!(Table {
        leader_priorities: [(0x1d, 7)].into() => b"\x52\x0b\x09\x1d\0\0\0\0\0\0\0\x10\x07",
    });
    assert_fields!(Row {
        recoveries: vec![RecoveryRecord::default()] => b"\x3a\x02\x12\0",
        rebuilt: vec![3, 4] => b"\x42\x02\x03\x04",
    });
    assert_fields!(RecoveryRecord {
        version: 7 => b"\x08\x07\x12\0",
        survivor: Placed { id: 7, ..Default::default() } => b"\x12\x02\x08\x07",
        next_id: 7 => b"\x12\0\x18\x07",
        last_term: 7 => b"\x12\0\x20\x07",
        last_index: 7 => b"\x12\0\x28\x07",
        committed: 7 => b"\x12\0\x30\x07",
    });
}

#[test]
fn the_fields_that_snapshots_and_restored_parts_have_gained() {
    assert_fields!(SnapshotHead {
        app_version: 7 => b"\x38\x07",
        answers: vec![KeptAnswer::default()] => b"\x42\0",
        has_foreign_keys: true => b"\x48\x01",
    });
    assert_fields!(KeptAnswer {
        index: 7 => b"\x08\x07",
        answer: "a".into() => b"\x12\x01a",
    });
    assert_fields!(LastEntry {
        has_foreign_keys: true => b"\x18\x01",
    });
}

#[test]
fn the_fields_that_the_label_of_a_backup_has_gained() {
    let released = b"\x50\x01\x58\x07";
    let label = Label::decode(&released[..]).expect("a label");
    assert_eq!((label.has_foreign_keys, label.app_version), (true, 7));
    assert_eq!(label.encode_to_vec(), released);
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
fn the_names_of_kept_replicas_and_of_their_keys() {
    assert_eq!(replica_in("set-aside-shard-17-12"), Some((17, ReplicaId(12))));
    assert_eq!(replica_in("replaced-shard-17-12"), Some((17, ReplicaId(12))));
    assert_eq!(ReplicaKey([0, 1, 2, 3, 4, 5, 6, 0xab]).file_name(), "replica-key-00010203040506ab");
}
