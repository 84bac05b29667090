//! The table and the history, in the root group's entries and snapshots.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use prost::Message as _;

use crate::Entry;
use crate::StateMachine as _;
use crate::error::lock;
use crate::group::history::SharedHistory;
use crate::shards::root_state::Root;
use crate::shards::table;
use crate::shards::table::stored::{Difference, Joining, Placed, RecoveryRecord, Row, Table};
use crate::wire::golden::assert_fields;
use crate::wire::history::{Event, EventKind};
use crate::wire::ids::ReplicaId;

/// The survivor of a recovery is always there, in field 2.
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
        leader_priorities: [(0x1d, 7)].into() => b"\x52\x0b\x09\x1d\0\0\0\0\0\0\0\x10\x07",
    });
    assert_fields!(Row {
        replicas: vec![Placed::default()] => b"\x0a\0",
        next_id: 7 => b"\x10\x07",
        initial: vec![Placed::default()] => b"\x1a\0",
        retired: vec![Placed::default()] => b"\x22\0",
        joining: Some(Joining::default()) => b"\x2a\0",
        is_recovering: true => b"\x30\x01",
        recoveries: vec![RecoveryRecord::default()] => b"\x3a\x02\x12\0",
        rebuilt: vec![3, 4] => b"\x42\x02\x03\x04",
        different: vec![Difference::default()] => b"\x4a\0",
        judged_at: 7 => b"\x50\x07",
        upheld: vec![3, 4] => b"\x5a\x02\x03\x04",
        kept_below: 7 => b"\x60\x07",
    });
    assert_fields!(Joining {
        id: 7 => b"\x08\x07",
        replaces: Some(0) => b"\x10\0",
        is_evacuation: true => b"\x18\x01",
    });
    assert_fields!(Placed {
        id: 7 => b"\x08\x07",
        home: 0x1d => b"\x11\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(RecoveryRecord {
        version: 7 => b"\x08\x07\x12\0",
        survivor: Placed { id: 7, ..Default::default() } => b"\x12\x02\x08\x07",
        next_id: 7 => b"\x12\0\x18\x07",
        last_term: 7 => b"\x12\0\x20\x07",
        last_index: 7 => b"\x12\0\x28\x07",
        committed: 7 => b"\x12\0\x30\x07",
    });
    assert_fields!(Difference {
        replica: 7 => b"\x08\x07",
        index: 7 => b"\x10\x07",
    });
}

#[test]
fn a_write_has_the_next_version_and_an_empty_row_for_each_that_it_keeps() {
    let table = |version, next_ids: [u64; 2]| {
        table::Table::from(Table {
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
fn a_stored_row_keeps_the_replicas_below_its_bound() {
    // The next id is 9, the last verdict is from version 7 of the table, and the bound is 5.
    let row = table::Row::from(Row::decode(&b"\x10\x09\x50\x07\x60\x05"[..]).expect("a row"));
    assert_eq!([4, 5].map(|id| row.must_keep(ReplicaId(id))), [true, false]);
}

#[test]
fn the_history_is_written_beside_the_table_and_follows_it_in_a_snapshot() {
    const TABLE: &[u8] = b"\x08\x01";
    const CALL: &[u8] = b"\x10\x07\x18\x01\x25\x1d\0\0\0\x2a\x01a";
    const CONDITION: &[u8] = b"\x0a\x07\x18\x03\x25\x1e\0\0\0";
    let changes = [b"\xa2\x06\x0e\x0a\x0c", CALL, b"\xa2\x06\x0b\x12\x09", CONDITION].concat();
    let snapshot = [TABLE, b"\xaa\x06\x0e\x08\x01", CALL, b"\xb2\x06\x09", CONDITION].concat();
    let new_root = |history| Root::new(Default::default(), drop).with_history(history);
    let saved = |root: &Root| {
        let mut bytes = Vec::new();
        root.save(&mut bytes).expect("a snapshot");
        bytes
    };

    let mut root = new_root(SharedHistory::default());
    root.apply(Entry::new(TABLE, 1, UNIX_EPOCH));
    root.apply(Entry::new(&changes, 2, UNIX_EPOCH));
    assert_eq!(saved(&root), snapshot);

    let history = SharedHistory::default();
    let restored = new_root(Arc::clone(&history)).restore(&mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(saved(&restored), snapshot);
    assert_eq!(
        lock(&history).after(0, 2),
        [Event { number: 1, ..Event::new(EventKind::Call, 0x1d, "a", 7) }]
    );
}
