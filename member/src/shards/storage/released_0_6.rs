//! The keys under which 0.6.0 (4b5b3497) stores rows in a shared database. Change these tests only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use super::journal::{AdoptedKey, Replicas};
use super::replica_keys::PublishedKeys;
use crate::ReplicaKey;
use crate::wire::ids::ReplicaId;
use crate::wire::released_0_4::assert_fields;

#[test]
fn the_adopted_keys_in_the_manifest_of_the_journal() {
    assert_fields!(Replicas {
        adopted: vec![AdoptedKey::default()] => b"\x22\0",
    });
    assert_fields!(AdoptedKey {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        key: 0x1d => b"\x19\x1d\0\0\0\0\0\0\0",
    });
}

/// A replica would no longer find its rows if it got another key.
#[test]
fn a_replica_keeps_its_key() {
    let adopted = vec![AdoptedKey { shard: 0x103, replica: 1, key: 0x0102_0304_0506_0708 }];
    let published = PublishedKeys::default();
    published.publish(Replicas { member: 0x1122_3344_5566_7788, adopted, ..Default::default() });
    let keys = published.get();
    assert_eq!(keys.of(0x103, ReplicaId(1)), ReplicaKey([1, 2, 3, 4, 5, 6, 7, 8]));
    assert_eq!(keys.of(0x103, ReplicaId(10)), ReplicaKey([0x10, 0x21, 0x33, 0x44, 0x55, 0x66, 0x77, 0x82]));
}
