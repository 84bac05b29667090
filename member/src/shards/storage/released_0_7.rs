//! The files by which 0.7.0 (576d24ff) marks the directory of a replica that is kept. Change this test only by adding.

use super::set_aside::kept_name;
use crate::disk::Dir as _;
use crate::test_support::SimDir;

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
