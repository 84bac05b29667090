//! A member whose disk is almost full.

use raftring_testkit::wait_until;

use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::member::Kind::Raftring;
use crate::tell::tell;

/// Free space of the disk: not enough for the log of the first entries and a snapshot of them.
const FREE_BYTES: u64 = 48 << 20;

/// Entries after which a snapshot is due.
const SNAPSHOT_COUNT: usize = 30;

/// Of each value.
const VALUE_BYTES: usize = 1 << 20;

/// Goal: a member that has no space for a snapshot leaves what there is to its log and goes on; the snapshot is written
/// when there is space.
#[test]
#[ignore = "long"]
fn a_member_without_space_for_a_snapshot_goes_on() {
    let flags = ["--snapshot-count", &SNAPSHOT_COUNT.to_string()];
    let mut cluster = Cluster::new(&[Raftring], &flags);
    let Some(disk) = Disk::new(cluster.folder()) else { return };
    cluster[0].disk = Some(disk.mounted());
    cluster.start_all();
    cluster.wait_for_leader();
    let filler = disk.fill(FREE_BYTES);
    let (door, value) = (cluster[0].door(), "x".repeat(VALUE_BYTES));
    let mut written = 0;
    let mut write = || {
        door.put(&format!("key-{written}"), &value).expect("it is written");
        written += 1;
    };
    // More writes before the snapshot has failed would fill the disk where that takes long.
    (0..SNAPSHOT_COUNT).for_each(|_| write());
    wait_until("a snapshot that fails", || cluster[0].log().contains("the snapshot could not be written"));
    (0..5).for_each(|_| write());
    tell(format!("{written} values were written, the last 5 without space for a snapshot"));

    std::fs::remove_file(filler).expect("removed");
    assert!(cluster[0].terminate().success());
    cluster[0].start();
    wait_until("a snapshot", || cluster[0].log().contains("snapshot of the state at"));
    assert!(cluster[0].door().read("key-0").expect("read").is_some());
}
