//! The keys under which replicas store their rows in a shared database.

use crate::ReplicaKey;
use crate::shards::storage::journal::{AdoptedKey, Replicas};
use crate::shards::storage::replica_keys::PublishedKeys;
use crate::wire::ids::ReplicaId;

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

#[test]
fn the_name_of_the_file_of_a_key() {
    assert_eq!(ReplicaKey([0, 1, 2, 3, 4, 5, 6, 0xab]).file_name(), "replica-key-00010203040506ab");
}
