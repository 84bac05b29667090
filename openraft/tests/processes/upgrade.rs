//! A cluster moves from openraft 0.9 to 0.10, one member at a time, while clients write.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use raftring_testkit::wait_for;

use crate::cluster::Version::{self, V09, V010, V010WithPreVotes};
use crate::cluster::{Cluster, Load};

/// Other seeds than the first one, as `1..=50`.
const SEEDS: &str = "RAFTRING_UPGRADE_SEEDS";

/// Clusters that run at once. They mostly wait.
const CLUSTERS_MAX: usize = 4;

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

/// Starts a member, and waits until it has caught up.
pub(crate) fn start(cluster: &mut Cluster, load: &Load, id: usize, version: Version) {
    cluster.start(id, version);
    load.wait_for_writes();
    let applied = |id| cluster.client.status(id, "applied");
    let goal = wait_for("a status", || applied(cluster.leader()));
    wait_for("it catches up", || applied(id).filter(|applied| *applied >= goal));
    // Without pre-votes its return may have caused an election.
    load.wait_for_writes();
}

/// Replaces the logs of all members that run by snapshots. Returns how many entries these have at least.
pub(crate) fn compact(cluster: &Cluster, load: &Load) -> usize {
    load.wait_for_writes();
    let client = &cluster.client;
    let end = wait_for("a status", || client.status(cluster.leader(), "applied"));
    for id in cluster.members.running() {
        wait_for("the log is purged", || {
            if client.status(id, "snapshot")? < end {
                client.ask(id, "POST /snapshot", "")?;
            }
            client.ask(id, "POST /purge", &end.to_string())?;
            client.status(id, "purged").filter(|purged| *purged >= end)
        });
    }
    end
}

fn upgrade(seed: u64) {
    println!("seed {seed} begins");
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let new = [V010, V010WithPreVotes][random.below(2)];
    let mut leaders = Vec::new();
    let mut cluster = Cluster::new(V09);
    let writes = cluster.under_load(Load::light(), |cluster, load| {
        let first = 1 + random.below(3);
        let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);

        // The first member with 0.10 gets a snapshot from 0.9.
        cluster.kill(first);
        let end = compact(cluster, load);
        start(cluster, load, first, new);
        assert!(cluster.client.status(first, "snapshot") >= Some(end));

        // A leader may be back before an election, or after it.
        let mut restart = |cluster: &mut Cluster, id, version| {
            cluster.kill(id);
            thread::sleep(Duration::from_millis([0, 300, 2000][random.below(3)]));
            start(cluster, load, id, version);
            leaders.push(cluster.versions[&cluster.leader()]);
        };
        restart(cluster, second, new);

        // The last member with 0.9 gets a snapshot from 0.10, and a new member with either version joins.
        cluster.kill(third);
        let end = compact(cluster, load);
        start(cluster, load, third, V09);
        assert!(cluster.client.status(third, "snapshot") >= Some(end));
        cluster.start(4, if seed.is_multiple_of(2) { new } else { V09 });
        cluster.change("PUT /members/4", &cluster.client.address(4));

        // One member is rolled back with its file. Writes continue if a leader with 0.10 transfers leadership
        // to it.
        restart(cluster, second, V09);
        cluster.client.ask(cluster.leader(), &format!("POST /leader/{second}"), "");
        load.wait_for_writes();
        for (id, version) in [(first, new), (second, new), (third, new), (4, new)] {
            restart(cluster, id, version);
        }

        let next = cluster.leader() % 4 + 1;
        wait_for("the leadership is transferred", || {
            cluster.client.ask(cluster.leader(), &format!("POST /leader/{next}"), "");
            load.wait_for_writes();
            (cluster.leader() == next).then_some(())
        });
    });
    (1..=4).for_each(|id| cluster.kill(id));
    let (count, pause) = (writes.keys.len(), writes.longest_pause.as_millis());
    println!("seed {seed}: {count} writes, longest pause {pause} ms, to {new:?}, leaders {leaders:?}");
}

#[test]
#[ignore = "long"]
fn no_acknowledged_write_is_lost_in_an_upgrade() {
    let seeds = std::env::var(SEEDS).unwrap_or_else(|_| "1..=1".to_owned());
    let (first, last) = seeds.split_once("..=").expect("FIRST..=LAST");
    let seeds = Mutex::new(first.parse::<u64>().expect("a number")..=last.parse().expect("a number"));
    let next = || seeds.lock().expect("no panic").next();
    thread::scope(|scope| {
        for _ in 0..CLUSTERS_MAX {
            scope.spawn(|| std::iter::from_fn(next).for_each(upgrade));
        }
    });
}
