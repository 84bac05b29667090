//! The members of the examples under load, while they are killed, lose their disks and are upgraded.

mod cluster;
mod commands;
#[path = "../../examples/map/mod.rs"]
mod map;
mod rolling_upgrade;
#[path = "../../examples/server/mod.rs"]
mod server;
mod upgrade;

use std::process::Command;

use raftring_testkit::{assert_private, set_mode, wait_until};

use cluster::{ARGUMENTS, Cluster, Load, Version};

/// The test program is also the program of its members with openraft 0.10.
#[test]
fn member() {
    if let Ok(arguments) = std::env::var(ARGUMENTS) {
        server::run(&arguments.lines().map(str::to_owned).collect::<Vec<_>>()).expect("it is killed");
    }
}

#[test]
fn no_acknowledged_write_is_lost_when_members_are_killed() {
    kill_members(Version::V010);
}

#[test]
#[ignore = "long"]
fn no_acknowledged_write_is_lost_when_members_with_0_9_are_killed() {
    kill_members(Version::V09);
}

fn kill_members(version: Version) {
    let mut cluster = Cluster::new(version);
    let writes = cluster.under_load(Load::heavy(), |cluster, load| {
        // A leader that is replaced, a follower, and a leader that is back before an election.
        for round in 0..3 {
            let leader = cluster.leader();
            let killed = if round == 1 { leader % 3 + 1 } else { leader };
            cluster.kill(killed);
            if round < 2 {
                load.wait_for_writes();
            }
            cluster.start(killed, version);
            load.wait_for_writes();
        }
    });
    println!("{} writes, longest pause {:?}", writes.keys.len(), writes.longest_pause);
    // What a member has served it serves again, without the others.
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start(1, version);
    cluster.check(1, &writes);
}

#[test]
fn a_member_exits_when_its_disk_is_full() {
    fill_disk(Version::V010);
}

#[test]
#[ignore = "long"]
fn a_member_with_0_9_exits_when_its_disk_is_full() {
    fill_disk(Version::V09);
}

fn fill_disk(version: Version) {
    Cluster::new(version).under_load(Load::light(), |cluster, load| {
        let full = cluster.leader() % 3 + 1;
        let process = format!("--pid={}", cluster.members.process(full).id());
        let limited = Command::new("prlimit").args([&process, "--fsize=1"]).status();
        assert!(limited.expect("util-linux is installed").success());
        assert!(cluster.members.wait(full).code().is_some_and(|code| code != 0));
        wait_until("the log names the cause", || {
            let log = cluster.members.log(full);
            log.contains("raft has ended") && log.contains("the free space")
        });
        load.wait_for_writes();
        cluster.start(full, version);
    });
}

#[test]
fn a_restart_closes_an_open_file_and_logs_that() {
    let mut cluster = Cluster::new(Version::V010);
    cluster.kill(1);
    assert_eq!(assert_private(cluster.file(1)), 1);
    assert!(!cluster.members.log(1).contains("open to all users"));
    set_mode(cluster.file(1), 0o644);
    cluster.start(1, Version::V010);
    wait_until("it warns", || cluster.members.log(1).contains("1.redb was open to all users"));
    assert_eq!(assert_private(cluster.file(1)), 1);
}

#[test]
fn a_member_of_a_cluster_with_another_name_is_refused() {
    let mut cluster = Cluster::new(Version::V010);
    cluster.kill(1);
    cluster.name = "another map";
    cluster.start(1, Version::V010);
    assert!(!cluster.members.wait(1).success());
    assert!(cluster.members.log(1).contains("the file belongs to member 1 of cluster"));

    // With a new file the member starts, and only its peers can refuse it.
    std::fs::remove_file(cluster.file(1)).expect("it is there");
    cluster.versions.remove(&1);
    cluster.start(1, Version::V010);
    let nodes = format!("1={} 2={}", cluster.client.address(1), cluster.client.address(2));
    wait_until("it is refused", || {
        cluster.client.ask(1, "POST /cluster", &nodes);
        cluster.members.log(1).contains("cluster ID mismatch")
    });
}

#[test]
fn a_member_without_its_file_does_not_start_and_is_replaced_under_a_new_id() {
    lose_file(Version::V010);
}

#[test]
#[ignore = "long"]
fn a_member_with_0_9_without_its_file_does_not_start_and_is_replaced_under_a_new_id() {
    lose_file(Version::V09);
}

fn lose_file(version: Version) {
    Cluster::new(version).under_load(Load::light(), |cluster, load| {
        let lost = cluster.leader() % 3 + 1;
        cluster.kill(lost);
        std::fs::remove_file(cluster.file(lost)).expect("it is there");
        cluster.start(lost, version);
        assert!(!cluster.members.wait(lost).success());
        wait_until("the log names the cause", || cluster.members.log(lost).contains("is missing or empty"));
        assert!(!cluster.file(lost).exists());

        cluster.change(&format!("DELETE /members/{lost}"), "");
        load.wait_for_writes();
        cluster.start(4, version);
        cluster.change("PUT /members/4", &cluster.client.address(4));
        // The new member is a voter: without it the other one is no quorum.
        cluster.kill(lost % 3 + 1);
    });
}
