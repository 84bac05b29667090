//! What members acknowledge is durable. A kill cannot show that: the kernel writes back what a dead process
//! left in the page cache.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::cluster::{Cluster, PATIENT};
use crate::disk::Disk;
use crate::door::Door;
use crate::member::Kind;
use crate::restarts::kill_all_under_load;
use crate::tell::tell;

/// Acknowledged writes from one cut to the next.
const WRITES: usize = 600;

const CUTS: usize = 4;

/// Goal: no member promises what is not on its disk: what was acknowledged is there after the power of all
/// was cut at once.
///
/// Method: the members' data is on a separate file system, which writes only what is fsynced. All members are
/// killed while clients write, and restart from what that disk has. The history, with a last read of every
/// key, is checked.
#[test]
#[ignore = "long"]
fn all_members_without_power_at_once_lose_nothing_that_was_acknowledged() {
    let mut cluster = Cluster::new(&[Kind::Raftring; 3], &["--snapshot-count", "250"]);
    let Some(mut disk) = Disk::new(cluster.folder()) else { return };
    cluster.members.iter_mut().for_each(|member| member.disk = Some(disk.mounted()));
    cluster.start_all();
    cluster.wait_for_leader();
    let applied = kill_all_under_load(&mut cluster, CUTS, WRITES, |_, _| disk.cut_power());
    tell(format!("the power was cut {CUTS} times; three logs of {applied} entries agree"));
}

/// For a write that must not be acknowledged; it takes some milliseconds where it may be.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Goal: a member sends no acknowledgement before what it says is synced.
///
/// Method: the disk of both followers stands still. They hear of a write and can answer, but nothing becomes
/// durable, so the leader, which is alone with it, must not acknowledge it either.
#[test]
#[ignore = "long"]
fn followers_whose_disk_stands_still_acknowledge_nothing() {
    let mut cluster = Cluster::new(&[Kind::Raftring; 3], &PATIENT);
    let Some(disk) = Disk::new(cluster.folder()) else { return };
    cluster.members[1..].iter_mut().for_each(|member| member.disk = Some(disk.mounted()));
    cluster.start_all();
    let mut acknowledged = 0;
    for round in 0..3 {
        cluster.move_leader(0);
        cluster[0].door().write("before", "value").expect("all is well");
        let frozen = disk.freeze();
        let door = Door::with_timeout(Kind::Raftring, cluster[0].client, ATTEMPT_TIMEOUT);
        acknowledged += usize::from(door.put(&format!("meanwhile-{round}"), "value").is_ok());
        drop(frozen);
    }
    cluster.wait_for_leader();
    cluster[1].door().write("behind", "value").expect("all is well again");
    cluster.assert_digests_agree();
    tell(format!("of 3 writes to a leader whose followers cannot write {acknowledged} were acknowledged"));
    assert_eq!(acknowledged, 0);
}

/// Goal: a leader that cannot persist its log does not keep the others from leading.
///
/// Method: the leader's disk freezes while several clients write to it, so that its log writes are
/// asynchronous. A write at another member must be acknowledged before the disk thaws.
#[test]
#[ignore = "long"]
fn a_leader_whose_disk_stands_still_is_replaced() {
    let mut cluster = Cluster::new(&[Kind::Raftring; 3], &[]);
    let Some(disk) = Disk::new(cluster.folder()) else { return };
    cluster.members[0].disk = Some(disk.mounted());
    cluster.start_all();
    cluster.move_leader(0);
    let address = cluster[0].client;
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let door = Door::with_timeout(Kind::Raftring, address, ATTEMPT_TIMEOUT);
                while !is_over.load(Ordering::Relaxed) {
                    let _ = door.put("load", "value");
                }
            });
        }
        let before = (0..20).try_for_each(|_| cluster[0].door().write("before", "value").map(drop));
        let frozen = disk.freeze();
        // The first one may have been synced just before.
        let meanwhile = (0..3).try_for_each(|_| cluster[1].door().write("meanwhile", "value").map(drop));
        is_over.store(true, Ordering::Relaxed);
        drop(frozen);
        before.and(meanwhile).expect("another member leads");
    });
    cluster.assert_digests_agree();
}
