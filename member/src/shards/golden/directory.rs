//! The names in a data directory, and the file that lists a restored part.

use crate::disk::Dir as _;
use crate::shards::storage::files::{JOURNAL, ROOT};
use crate::shards::storage::names::{STATE, directory_name, replica_of};
use crate::shards::storage::part::{self, LastEntry, Part};
use crate::shards::storage::set_aside::{kept_name, replica_in};
use crate::test_support::SimDir;
use crate::wire::golden::assert_fields;
use crate::wire::ids::ReplicaId;

#[test]
fn the_names_in_a_data_directory() {
    assert_eq!([ROOT, JOURNAL, STATE, part::NAME], ["root", "journal", "state", "restored"]);
    assert_eq!(directory_name(17, ReplicaId(12)), "shard-17-12");
    assert_eq!(replica_of("shard-17-12"), Some((17, ReplicaId(12))));
}

#[test]
fn the_names_of_kept_replicas() {
    assert_eq!(replica_in("set-aside-shard-17-12"), Some((17, ReplicaId(12))));
    assert_eq!(replica_in("replaced-shard-17-12"), Some((17, ReplicaId(12))));
}

/// A crash can come between the marker and the renaming. A later release that missed the marker would delete the replica.
#[test]
fn a_marked_directory_is_kept_under_its_name() {
    for (marker, name) in [
        ("replaced", Some("replaced-shard-7-2")),
        ("set-aside", Some("set-aside-shard-7-2")),
        ("other", None),
    ] {
        let replica = SimDir::default();
        replica.create(marker).expect("a file");
        assert_eq!(kept_name(&replica, "shard-7-2").expect("a directory").as_deref(), name);
    }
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
        has_foreign_keys: true => b"\x18\x01",
    });
}
