//! Real builds of raftring 0.10.0, which sends and stores postcard, beside today's: `tests/run.sh upgrades`.

use raftring_testkit::release::program;
use raftring_testkit::wait_until;

use crate::cluster::{Cluster, Load, Version};
use crate::upgrade::{compact, start};

#[test]
#[ignore = "long"]
fn a_rolling_upgrade_with_openraft_0_10_loses_no_write() {
    upgrade("examples/three_processes", Version::V010);
}

#[test]
#[ignore = "long"]
fn a_rolling_upgrade_with_openraft_0_9_loses_no_write() {
    upgrade("examples/member_09", Version::V09);
}

/// The clients of the load move on after an error, so they would not notice a member that cannot forward to the other release.
fn write_at_each_member(cluster: &Cluster) {
    for id in cluster.members.running() {
        wait_until("each member accepts a write", || cluster.client.ask(id, "PUT /map/mixed", "").is_some());
    }
}

fn upgrade(name: &'static str, new: Version) {
    if program(name).is_none() {
        return;
    }
    let old = Version::Released(name);
    let mut cluster = Cluster::new(old);
    let writes = cluster.under_load(Load::light(), |cluster, load| {
        let leader = cluster.leader();
        let (first, second) = (leader % 3 + 1, (leader + 1) % 3 + 1);

        // The first member gets a snapshot from 0.10.0.
        cluster.kill(first);
        let end = compact(cluster, load);
        start(cluster, load, first, new);
        assert!(cluster.client.status(first, "snapshot") >= Some(end));
        write_at_each_member(cluster);

        // The second has its snapshot and its log only in the file of 0.10.0.
        cluster.kill(second);
        start(cluster, load, second, new);

        // The former leader gets a snapshot from today's members before its own upgrade.
        cluster.kill(leader);
        let end = compact(cluster, load);
        start(cluster, load, leader, old);
        assert!(cluster.client.status(leader, "snapshot") >= Some(end));
        write_at_each_member(cluster);
        cluster.kill(leader);
        start(cluster, load, leader, new);

        // 0.10.0 refuses a migrated file, and leaves it whole.
        cluster.kill(first);
        cluster.start(first, old);
        assert!(!cluster.members.wait(first).success());
        wait_until("the log names the cause", || cluster.members.log(first).contains("is not a valid log"));
        start(cluster, load, first, new);
    });
    println!("{} writes, longest pause {:?}", writes.keys.len(), writes.longest_pause);
}
