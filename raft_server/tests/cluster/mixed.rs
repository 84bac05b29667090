//! Members of ours among etcd members: they follow, they lead, they die and come back, and clients of
//! the etcd members see none of it.

use std::time::Duration;

use raftring_testkit::{wait_for, wait_until};

use crate::alone::print_and_check;
use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl;
use crate::keys;
use crate::load::{self, Load};
use crate::member::Kind::{self, Etcd, Raftring};
use crate::tell::tell;

/// `etcdctl put` and `get` through each etcd member in each stage.
const PAIRS: usize = 10;

/// Clients that write and read all the while, through all members.
const CLIENTS: usize = 4;

/// Between two requests of theirs: the history should be long, and the machine free for members.
const CLIENT_PAUSE: Duration = Duration::from_millis(10);

/// Kills of a leading etcd until one of ours is elected in its place; each is as likely, so that one run in
/// a million needs more.
const KILLS_MAX: usize = 20;

/// A cluster and what was counted in it.
struct Scene {
    cluster: Cluster,
    pairs: usize,
    leaders: Vec<usize>,
}

/// Goal: one of ours is an equal member of a cluster of etcd 3.4.
#[test]
#[ignore = "long"]
fn two_etcd_members_and_one_of_ours_are_one_cluster() {
    if !etcdctl::is_missing() {
        live_through_everything(&[Etcd, Etcd, Raftring]);
    }
}

/// Goal: the same with the majority ours: the etcd member is led and served by us alone.
#[test]
#[ignore = "long"]
fn one_etcd_member_and_two_of_ours_are_one_cluster() {
    if !etcdctl::is_missing() {
        live_through_everything(&[Raftring, Etcd, Raftring]);
    }
}

/// Method: leadership goes round by etcdctl, by our endpoint and by kills; each member in turn is killed
/// and comes back. In every stage `etcdctl` writes and reads through each etcd member, and what it wrote
/// is read from ours. Beside all of it clients write and read through all members without looking at
/// leaders; that history must be linearizable. At the end every key is the same on every member.
fn live_through_everything(kinds: &[Kind]) {
    let mut scene = Scene { cluster: Cluster::start(kinds, &[]), pairs: 0, leaders: Vec::new() };
    let load = Load::new(usize::MAX).with_pause(CLIENT_PAUSE);
    let doors = scene.cluster.doors();
    load::run(&load, CLIENTS, &doors, || {
        scene.work("at first");
        scene.lead_in_turn();
        scene.kill_in_turn();
        scene.kill_a_leading_etcd();
        load.stop();
    });
    let history = load.finish(&doors);
    print_and_check(&history);
    let keys = keys::assert_same_on_all(&mut scene.cluster);
    scene.cluster.wait_for_version(&etcdctl::cluster_version());
    // It asks every member that tells a client URL.
    let etcd = scene.cluster.of(Etcd)[0];
    let etcd = &scene.cluster[etcd];
    let health = || etcdctl::etcdctl(etcd, &["endpoint", "health", "--cluster"]);
    etcd.door().despite_an_election(health).expect("a healthy cluster");
    tell(format!(
        "{} pairs of etcdctl put and get, leaders {:?}; {keys} keys are on all",
        scene.pairs, scene.leaders
    ));
}

impl Scene {
    /// Puts and gets by etcdctl through each etcd member that runs; ours have what it wrote.
    fn work(&mut self, stage: &str) {
        self.leaders.push(self.cluster.wait_for_leader());
        let running = self.cluster.running();
        for member in self.cluster.of(Etcd).into_iter().filter(|member| running.contains(member)) {
            for n in 0..PAIRS {
                let key = format!("etcdctl-{}-{n}", self.pairs);
                let (etcd, value) = (&self.cluster[member], format!("value-{}", self.pairs));
                assert_eq!(etcdctl::put(etcd, &key, &value), Ok(()), "{stage}");
                assert_eq!(etcdctl::get(etcd, &key).as_ref(), Ok(&value), "{stage}");
                self.pairs += 1;
                self.assert_ours_have(&key, &value, stage);
            }
        }
    }

    fn assert_ours_have(&mut self, key: &str, value: &str, stage: &str) {
        let running = self.cluster.running();
        for member in self.cluster.of(Raftring).into_iter().filter(|member| running.contains(member)) {
            let found = self.cluster[member].door().read(key).expect(stage).expect(stage);
            assert_eq!(found.value, value, "{stage}");
        }
    }

    /// Leadership is transferred to each raft_server member, which gives it back through its endpoint.
    fn lead_in_turn(&mut self) {
        let etcd = self.cluster.of(Etcd)[0];
        for ours in self.cluster.of(Raftring) {
            self.cluster.move_leader(etcd);
            self.work("an etcd leads");
            self.cluster.move_leader(ours);
            self.work("one of ours leads");
            let door = self.cluster[ours].door();
            let seen = || etcdctl::get(&self.cluster[etcd], "written-by-a-leader");
            let deleted = door.despite_an_election(|| {
                let revision = door.put("written-by-a-leader", "of ours")?;
                println!("{} leads at revision {revision}", self.cluster[ours].name);
                assert_eq!(seen(), Ok("of ours".to_owned()));
                door.delete("written-by-a-leader")
            });
            assert_eq!(deleted, Ok(1));
            assert_eq!(seen(), Ok(String::new()));
            self.cluster.move_leader(etcd);
            self.work("an etcd leads again");
        }
    }

    /// Kills each member in turn; the other two continue.
    fn kill_in_turn(&mut self) {
        for member in 0..self.cluster.members.len() {
            self.cluster[member].kill();
            self.work("one is dead");
            self.cluster[member].start();
            // A member that replays its log lets reads time out, although the leader is stable.
            wait_for("the member has caught up", || self.cluster[member].door().get("absent").ok());
            self.work("it is back");
        }
    }

    /// Kills the leading etcd member until a raft_server member is elected in its place.
    fn kill_a_leading_etcd(&mut self) {
        let etcd = self.cluster.of(Etcd)[0];
        for kill in 1..=KILLS_MAX {
            self.cluster.move_leader(etcd);
            self.cluster[etcd].kill();
            let next = self.cluster.wait_for_leader();
            if self.cluster[next].kind == Raftring {
                self.work("one of ours was elected");
            }
            self.cluster[etcd].start();
            self.work("the etcd is back");
            if self.cluster[next].kind == Raftring {
                println!("one of ours was elected at kill {kill} of a leading etcd");
                return;
            }
        }
        panic!("{KILLS_MAX} kills of a leading etcd, and none of ours was elected");
    }
}

/// Goal: one of ours that was away for longer than etcd keeps entries comes back by etcd's snapshot and
/// follows on.
///
/// Method: etcd 3.4 keeps 5,000 entries behind a snapshot, whatever `--snapshot-count` says.
#[test]
#[ignore = "long"]
fn a_member_away_for_longer_than_the_log_comes_back_by_the_snapshot_of_an_etcd() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Etcd, Raftring], &["--snapshot-count", "500"]);
    let ours = 2;
    cluster[2].door().write("before", "the snapshot").expect("it follows");
    let id = cluster.id(ours);
    cluster[ours].kill();
    cluster.wait_for_leader();
    let load = Load::new(7_000);
    let doors = cluster.doors()[..2].iter().map(crate::door::Door::another).collect::<Vec<_>>();
    load::run(&load, 16, &doors, || ());

    cluster[ours].start();
    cluster.wait_for_leader();
    let snapshots = || -> f64 {
        let label = format!("To=\"{id:x}\"");
        let metric = |door| metric(door, "etcd_network_snapshot_send_success", &label);
        doors.iter().map(metric).sum()
    };
    wait_until("etcd to count its snapshot", || snapshots() >= 1.0);
    cluster[ours].door().write("behind", "the snapshot").expect("it follows on");
    assert_eq!(etcdctl::get(&cluster[0], "behind"), Ok("the snapshot".to_owned()));
    let keys = keys::assert_same_on_all(&mut cluster);
    tell(format!("{} snapshots sent by etcd; {keys} keys are on all", snapshots()));

    // What came by the snapshot is on its disk.
    cluster[ours].kill();
    cluster[ours].start();
    cluster.wait_for_leader();
    assert_eq!(keys::assert_same_on_all(&mut cluster), keys);
}

/// The sum of one metric over all lines that contain `label`.
fn metric(door: &crate::door::Door, name: &str, label: &str) -> f64 {
    let text = door.page("/metrics").expect("a member that runs tells its metrics");
    let lines = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Goal: a leader of ours, which cannot build etcd's snapshots, keeps what an etcd follower that is away
/// will need, and the etcd follows on.
///
/// Method: the etcd is away for ten times `--snapshot-count`, under a leader of ours.
#[test]
#[ignore = "long"]
fn an_etcd_away_for_longer_than_the_snapshot_count_follows_a_leader_of_ours() {
    if etcdctl::is_missing() {
        return;
    }
    let cluster = Cluster::start(&[Etcd, Raftring, Raftring], &["--snapshot-count", "200"]);
    let mut scene = Scene { cluster, pairs: 0, leaders: Vec::new() };
    scene.cluster.move_leader(1);
    scene.cluster[0].kill();
    let load = Load::new(2_000);
    let doors = scene.cluster.doors();
    load::run(&load, 8, &doors[1..], || ());
    scene.cluster[0].start();
    scene.work("the etcd is back");
    let keys = keys::assert_same_on_all(&mut scene.cluster);
    tell(format!("the etcd followed on over 2,000 writes; {keys} keys are on all"));
}

/// Goal: a raft_server leader transfers leadership to an etcd member when an etcd follower needs a snapshot,
/// which only etcd can make.
///
/// Method: while an etcd leads and another one is away, both the leader and ours compact their logs past it.
/// Then ours leads, and the one that was away comes back.
#[test]
#[ignore = "long"]
fn a_leader_of_ours_hands_on_to_an_etcd_when_another_one_needs_a_snapshot() {
    if etcdctl::is_missing() {
        return;
    }
    // Were ours elected before its time, it would keep its log.
    let flags = [&PATIENT[..], &["--snapshot-count", "500"]].concat();
    let cluster = Cluster::start(&[Etcd, Etcd, Raftring], &flags);
    let mut scene = Scene { cluster, pairs: 0, leaders: Vec::new() };
    scene.cluster.move_leader(0);
    scene.cluster[1].kill();
    let load = Load::new(7_000);
    load::run(&load, 16, &[scene.cluster[0].door()], || ());
    scene.cluster.move_leader(2);
    let heard = scene.cluster[2].log().len();
    scene.cluster[1].start();
    let handed_on = || {
        let log = scene.cluster[2].log();
        log[heard..]
            .lines()
            .find(|line| line.contains("snapshot that only an etcd can make"))
            .map(str::to_owned)
    };
    println!("{}", wait_for("leadership to be handed on", handed_on));
    scene.work("the etcd is back");
    let keys = keys::assert_same_on_all(&mut scene.cluster);
    tell(format!("led by {:?}; {keys} keys are on all", scene.leaders));
}
