//! What 0.7.0 (576d24ff) stores beyond 0.6.0, as it writes it. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use prost::Message as _;

use super::table::{self, stored::Row};
use crate::wal::record::StateMarks;
use crate::wire::ids::ReplicaId;
use crate::wire::released_0_4::assert_fields;

#[test]
fn the_fields_that_the_table_has_gained() {
    assert_fields!(Row {
        upheld: vec![3, 4] => b"\x5a\x02\x03\x04",
        kept_below: 7 => b"\x60\x07",
    });
}

#[test]
fn a_stored_row_keeps_the_replicas_below_its_bound() {
    // The next id is 9, the last verdict is from version 7 of the table, and the bound is 5.
    let row = table::Row::from(Row::decode(&b"\x10\x09\x50\x07\x60\x05"[..]).expect("a row"));
    assert_eq!([4, 5].map(|id| row.must_keep(ReplicaId(id))), [true, false]);
}

#[test]
fn the_source_of_a_copy_in_its_log() {
    assert_fields!(StateMarks {
        source: Some(7) => b"\x28\x07",
    });
}
