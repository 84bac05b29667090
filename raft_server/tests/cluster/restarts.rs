//! All members at once: killed at any point, or shut down gracefully.

use raftring_testkit::wait_until;

use crate::alone::print_and_check;
use crate::cluster::Cluster;
use crate::door::Door;
use crate::load::{self, Load};
use crate::member::{Kind, Member};
use crate::tell::tell;
use crate::torn;

/// Acknowledged writes from one kill to the next.
const WRITES: usize = 250;

const KILLS: usize = 4;

const CLIENTS: usize = 8;

/// Goal: what was acknowledged is there after all members died at once, whatever they were writing.
///
/// Method: SIGKILL to all while clients write, snapshots every 100 entries, so that kills meet them.
/// Before every second start each log gets a torn tail. The history, with a last read of every key, is checked.
#[test]
fn all_members_killed_at_once_lose_nothing_that_was_acknowledged() {
    let mut cluster = Cluster::start(&[Kind::Raftring; 3], &["--snapshot-count", "100"]);
    let mut torn = 0;
    let applied = kill_all_under_load(&mut cluster, KILLS, WRITES, |cluster, kill| {
        if kill % 2 == 0 {
            cluster.members.iter().for_each(|member| torn::tear(&member.data()));
            torn += cluster.members.len();
        }
    });
    let files = torn::files(&cluster[0].data()).len();
    tell(format!(
        "{KILLS} kills of all three, {torn} torn logs; three logs of {applied} entries agree, in {files} files each"
    ));
}

/// Kills all members so many times, each after so many acknowledged writes, and starts them again;
/// `meanwhile` does something to what they left. Checks the history, and returns how many entries all have.
pub fn kill_all_under_load(
    cluster: &mut Cluster,
    kills: usize,
    writes: usize,
    mut meanwhile: impl FnMut(&Cluster, usize),
) -> u64 {
    let load = Load::new(usize::MAX);
    load::run(&load, CLIENTS, &cluster.doors(), || {
        for kill in 1..=kills {
            load.wait_for(kill * writes);
            cluster.kill_all();
            meanwhile(cluster, kill);
            cluster.start_all();
            cluster.wait_for_leader();
        }
        let before = load.acknowledged();
        wait_until("writes after the last start", || load.acknowledged() > before + CLIENTS);
        load.stop();
    });
    print_and_check(&load.finish(&cluster.doors()));
    cluster.assert_digests_agree()
}

/// Goal: SIGTERM shuts a member down gracefully, with status 0; all members come back as they were.
#[test]
#[ignore = "long"]
fn members_that_are_ended_in_order_come_back_as_they_were() {
    let mut cluster = Cluster::start(&[Kind::Raftring; 3], &["--snapshot-count", "100"]);
    let load = Load::new(500);
    load::run(&load, CLIENTS, &cluster.doors(), || ());
    let applied = cluster.assert_digests_agree();
    let before = cluster.statuses(&[0]).expect("it runs").remove(0);
    for member in &mut cluster.members {
        let status = member.terminate();
        assert!(status.success(), "{status}");
    }
    cluster.start_all();
    cluster.wait_for_leader();
    // A new leader appends an empty entry, which changes no key.
    wait_until("the new leader's entry", || cluster.assert_digests_agree() > applied);
    let after = cluster.statuses(&[0]).expect("it runs").remove(0);
    assert_eq!((before.revision, &before.kv_digest), (after.revision, &after.kv_digest));
    assert!(after.applied > applied, "{after:?}");
    print_and_check(&load.finish(&cluster.doors()));
}

/// Goal: one that was away for longer than its log is kept comes back by a snapshot of ours, and one
/// that is killed while a snapshot comes starts over.
///
/// Method: the leader sends no snapshot before it has asked the others what they are. It asks them itself,
/// and not the proxy that the environment names.
#[test]
#[ignore = "long"]
fn a_member_away_for_longer_than_the_log_comes_back_by_a_snapshot_of_ours() {
    let mut cluster = Cluster::new(&[Kind::Raftring; 3], &["--snapshot-count", "100"]);
    cluster.set_dead_proxy();
    cluster.start_all();
    let leader = cluster.wait_for_leader();
    let away = (leader + 1) % 3;
    wait_until_all_are_known(&cluster[leader]);
    cluster[away].kill();
    let load = Load::new(6_000);
    let doors: Vec<_> = (0..3).filter(|&member| member != away).map(|m| cluster[m].door()).collect();
    load::run(&load, CLIENTS, &doors, || ());
    cluster[away].start();
    wait_until("a snapshot", || cluster[away].log().contains("a snapshot at"));
    cluster[away].kill();
    cluster[away].start();
    cluster.wait_for_leader();
    let applied = cluster.assert_digests_agree();
    print_and_check(&load.finish(&cluster.doors()));
    let log = cluster[away].log();
    let lines: Vec<_> = log.lines().filter(|line| line.to_lowercase().contains("snapshot")).collect();
    println!("the one that was away said: {lines:#?}");
    tell(format!("three logs of {applied} entries agree, of which one came by a snapshot"));
    assert!(log.contains("installed the snapshot"), "{lines:?}");
}

/// A leader keeps its log for members of whom it does not know yet that they are ours.
pub fn wait_until_all_are_known(leader: &Member) {
    let for_peers = Door::new(Kind::Raftring, leader.peer);
    wait_until("a leader that knows that all are ours", || {
        for_peers.page("/version").is_ok_and(|said| said.contains(r#""needed_beyond":null"#))
    });
}
