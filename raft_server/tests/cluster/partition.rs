//! Members that cannot reach each other.

use std::thread;
use std::time::{Duration, Instant};

use raftring_testkit::wait_for;

use crate::cluster::Cluster;
use crate::door::Door;
use crate::member::Kind;
use crate::network::Network;
use crate::tell::tell;

const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_000);

/// A healing is measured in steps of at least this length.
const STEP: Duration = Duration::from_millis(100);

/// How long the leader is cut off once and a follower once: connections outlive the first, and not the
/// second, for they end after five silent seconds.
const CUTS: [Duration; 2] = [Duration::from_millis(3_500), Duration::from_secs(8)];

/// Requests at a time to the member that is cut off, of each kind.
const ATTEMPTS: usize = 8;

/// The timeout of these requests. The member has noticed long before that it has no followers and no leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes to the majority meanwhile.
const WRITES: usize = 200;

/// How members are partitioned.
enum Knife {
    /// Packets vanish.
    Network(Network),
    /// Transports drop what they would send.
    Faults,
}

impl Knife {
    fn cut(&self, cluster: &Cluster, member: usize) {
        match self {
            Self::Network(network) => network.cut(member),
            Self::Faults => {
                for other in (0..cluster.members.len()).filter(|&other| other != member) {
                    for (at, from) in [(member, other), (other, member)] {
                        let path = format!("/faults/cut/{:x}", cluster.id(from));
                        cluster[at].door().post(&path).expect("faults are enabled");
                    }
                }
            }
        }
    }

    fn mend(&self, cluster: &Cluster, member: usize) {
        match self {
            Self::Network(network) => network.mend(member).expect("the bridge is there"),
            Self::Faults => {
                for door in cluster.doors() {
                    door.post("/faults/mend").expect("faults are enabled");
                }
            }
        }
    }
}

/// Goal: a partitioned member accepts no write and serves no read, the majority continues, and within two
/// election timeouts after the partition heals all members are one cluster again.
///
/// Method: a namespace per member, whose port is removed from the bridge: packets are dropped silently.
#[test]
#[ignore = "long"]
fn a_member_whose_packets_vanish_accepts_nothing_and_is_back_within_two_election_timeouts() {
    let Some(network) = Network::new(3) else { return };
    let mut cluster = Cluster::new(&[Kind::Raftring; 3], &["--pre-vote"]);
    network.adopt(&mut cluster);
    cluster.start_all();
    part_and_mend(&mut cluster, &Knife::Network(network));
}

/// Goal: the same. Method: the transport's own faults; connections live on, messages do not pass.
#[test]
#[ignore = "long"]
fn a_member_whose_messages_are_cut_accepts_nothing_and_is_back_within_two_election_timeouts() {
    let mut cluster = Cluster::start(&[Kind::Raftring; 3], &["--pre-vote", "--enable-faults"]);
    part_and_mend(&mut cluster, &Knife::Faults);
}

fn part_and_mend(cluster: &mut Cluster, knife: &Knife) {
    let mut healing = Vec::new();
    for lasts in CUTS {
        for (role, after_leader) in [("leader", 0), ("follower", 1)] {
            let member = (cluster.wait_for_leader() + after_leader) % cluster.members.len();
            let name = format!("{role}-{}", healing.len());
            let took = cut_off(cluster, knife, member, lasts, &name);
            assert!(took < 2 * ELECTION_TIMEOUT, "{name}: a cut of {lasts:?} has healed after {took:?}");
            healing.push(took);
        }
    }
    cluster.wait_for_leader();
    let applied = cluster.assert_digests_agree();
    healing.sort_unstable();
    tell(format!(
        "{applied} entries; from the mend to a linearizable read through who was cut off: {healing:?}"
    ));
}

/// One partition. Returns the running time from its end until the partitioned member served a read of the last write,
/// for which it must know the leader, reach it, and have caught up. The time that the majority needed for
/// these writes is subtracted, because a slow machine delays catching up by as much.
fn cut_off(cluster: &Cluster, knife: &Knife, member: usize, lasts: Duration, name: &str) -> Duration {
    let others: Vec<_> = (0..cluster.members.len()).filter(|&other| other != member).collect();
    knife.cut(cluster, member);
    let cut = Instant::now();
    let writing = thread::scope(|scope| {
        let minority = scope.spawn(|| accepted(cluster, member, name));
        let leader = cluster.wait_for_leader_among(&others);
        let (door, began) = (cluster[leader].door(), Instant::now());
        for n in 0..WRITES {
            door.write(&format!("{name}-{n}"), "majority").expect("the majority goes on");
        }
        let writing = began.elapsed();
        assert_eq!(minority.join().expect("no panic"), 0, "the minority answered");
        writing
    });
    // The members' own clocks go on: there is nothing to look for.
    thread::sleep(lasts.saturating_sub(cut.elapsed()));
    let door = cluster[member].door();
    let last = format!("{name}-{}", WRITES - 1);
    knife.mend(cluster, member);
    let healed = running_time(cluster, || {
        wait_for("a read at the member that was cut off", || door.get(&last).ok().flatten());
    });
    println!(
        "{name}: {ATTEMPTS} writes and reads refused, {WRITES} writes done in {writing:?}, healed in {healed:?}"
    );
    healed.saturating_sub(writing)
}

/// Returns how long the members have run during `work`. A [`STEP`] counts only after the raft thread of each member has responded,
/// so this clock slows down with the machine, and stands still while a member is stalled.
fn running_time(cluster: &Cluster, work: impl FnOnce() + Send) -> Duration {
    let doors = cluster.doors();
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let mut time = Duration::ZERO;
        loop {
            thread::sleep(STEP);
            for door in &doors {
                door.status().expect("the member runs");
            }
            if work.is_finished() {
                return time;
            }
            time += STEP;
        }
    })
}

/// How many writes and reads this member answered.
fn accepted(cluster: &Cluster, member: usize, name: &str) -> usize {
    let connect = || Door::with_timeout(Kind::Raftring, cluster[member].client, ATTEMPT_TIMEOUT);
    thread::scope(|scope| {
        let requests: Vec<_> = (0..2 * ATTEMPTS)
            .map(|n| {
                let (door, key) = (connect(), format!("lost-{name}-{n}"));
                scope.spawn(move || match n < ATTEMPTS {
                    true => door.put(&key, "minority").is_ok(),
                    false => door.get(&key).is_ok(),
                })
            })
            .collect();
        requests.into_iter().map(|request| usize::from(request.join().expect("no panic"))).sum()
    })
}
