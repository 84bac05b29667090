//! Random schedules in which the processes of one member restart, freeze, move and are cloned, beside two peers.
//!
//! Some schedules have slow lookups, outdated addresses, and many members at one address. Both peers must end with the process at the
//! member's URL. A clone must not disturb the member, and a restart must not count as a clone.

pub(crate) mod cluster;

use self::cluster::{Cluster, HOME, Mode, Seen, check_order, senders};
use crate::chance::{chance, count, ms, note, one_of, random};
use crate::wire::{Fault, HOSTS, network};

/// What must have happened in the seeds of the long test.
pub(crate) const COVERED: &str = "runs with clones, runs with restarts, runs with undialled twins, runs with everything, kills, \
    vanished hosts, new URLs, names, freezes, slow engines, posts of the member, reports of twins, inputs of restarts";

const STEPS: usize = 10;

/// The peers notice a silent process, and a refused one dials again.
const RECOVERY_MS: u64 = 9_000;

pub(crate) fn run() {
    network(|network| network.plan.delay_max = ms(one_of(&[0, 2, 10])));
    let mode = one_of(&[Mode::Engines, Mode::Engines, Mode::RaftLinks, Mode::RaftStreams]);
    match random(0..5) {
        0 => clones_disturb_nothing(mode),
        1 => restarts_are_no_twins(mode),
        2 => undialled_twins_are_ranked_alike(if mode == Mode::Engines { mode } else { Mode::RaftLinks }),
        _ => the_peers_end_with_the_named_process(mode),
    }
}

fn pause() -> u64 {
    random(0..=one_of(&[5, 100, 2_500]))
}

fn other_host() -> usize {
    random(HOME + 1..HOSTS)
}

/// Starts a process on this host, in the place of the one that runs there.
fn restart(cluster: &mut Cluster, host: usize) {
    if cluster.running().contains(&host) {
        cluster.kill(host, chance(0.3));
        cluster.run(pause() / 4);
    }
    cluster.start(host);
}

fn slow_down_engine(cluster: &mut Cluster) {
    let appetite = one_of(&[0, 1, usize::MAX]);
    count("slow engines", usize::from(appetite != usize::MAX));
    cluster.process(random(0..HOME)).appetite = appetite;
}

/// Ends all freezes, and checks the order of all inputs. Returns what the peers have got, and whose messages they get now.
fn recover(cluster: &mut Cluster, mode: Mode, may_return: bool) -> ([Vec<Seen>; 2], [Vec<u64>; 2]) {
    for host in cluster.running().into_iter().chain(0..HOME) {
        cluster.process(host).is_frozen = false;
        cluster.process(host).appetite = usize::MAX;
    }
    cluster.run(RECOVERY_MS);
    let seen = cluster.take_seen();
    for seen in &seen {
        count("reports of twins", seen.iter().filter(|seen| **seen == Seen::Twins).count());
        count("inputs of restarts", seen.iter().filter(|seen| **seen == Seen::Restarted).count());
        if mode == Mode::Engines {
            check_order(seen, may_return);
        }
    }
    cluster.run(2_500);
    (seen, cluster.senders())
}

fn clones_disturb_nothing(mode: Mode) {
    note("runs with clones", mode);
    let mut cluster = Cluster::connected(mode);
    if chance(0.5) {
        network(|network| network.lookup_time = ms(one_of(&[0, 60, 1_500, 2_500])));
        cluster.name_all(&[HOME]);
    }
    for _ in 0..STEPS {
        restart(&mut cluster, other_host());
        cluster.run(pause());
    }
    let (seen, _) = recover(&mut cluster, mode, false);
    for seen in seen {
        assert_eq!(senders(&seen), [1], "only the member is heard");
        assert!(
            !seen.contains(&Seen::Closed) && !seen.contains(&Seen::Restarted),
            "a clone disturbs the member"
        );
        assert!(seen.contains(&Seen::Twins), "the clones are reported");
    }
    assert!(!cluster.process(HOME).take_seen().contains(&Seen::Refused), "the member is refused");
}

/// One process runs at a time. A frozen peer later finds the dials of several.
fn restarts_are_no_twins(mode: Mode) {
    note("runs with restarts", mode);
    let mut cluster = Cluster::connected(mode);
    let mut host = HOME;
    let mut number = 1;
    for _ in 0..STEPS {
        assert!(!cluster.process(host).take_seen().contains(&Seen::Refused), "a restart is refused");
        cluster.kill(host, chance(0.5));
        cluster.run(pause() / 4);
        host = if chance(0.5) { host } else { random(HOME..HOSTS) };
        number = cluster.start(host);
        match random(0..4) {
            0 => cluster.name(host),
            1 => cluster.process(random(0..HOME)).is_frozen ^= true,
            _ => slow_down_engine(&mut cluster),
        }
        cluster.run(pause());
    }
    let (seen, senders) = recover(&mut cluster, mode, false);
    assert_eq!(senders, [[number], [number]], "the last process is the member");
    // A request for a stream does not show whether its process still runs.
    assert!(
        mode == Mode::RaftStreams || !seen.concat().contains(&Seen::Twins),
        "a restart is reported as a twin"
    );
}

/// No process ever answers at the URL, as behind a NAT.
fn undialled_twins_are_ranked_alike(mode: Mode) {
    note("runs with undialled twins", mode);
    let mut cluster = Cluster::new(mode);
    for _ in 0..STEPS {
        restart(&mut cluster, other_host());
        cluster.process(random(0..HOME)).is_frozen ^= chance(0.3);
        cluster.run(pause());
    }
    let (_, [one, other]) = recover(&mut cluster, mode, true);
    assert!(one.len() == 1 && one == other, "the peers hear {one:?} and {other:?}");
}

fn the_peers_end_with_the_named_process(mode: Mode) {
    note("runs with everything", mode);
    let mut cluster = Cluster::new(mode);
    for _ in 0..2 * STEPS {
        let running = cluster.running();
        let host = random(HOME..HOSTS);
        match random(0..8) {
            0 if running.contains(&host) => cluster.kill(host, chance(0.5)),
            1 => cluster.name(host),
            2 => {
                let frozen = if running.contains(&host) { host } else { random(0..HOME) };
                note("freezes", frozen);
                cluster.process(frozen).is_frozen ^= true;
            }
            3 => slow_down_engine(&mut cluster),
            4 => network(|network| {
                (0..network.connections.len()).for_each(|it| network.inject(it, Fault::Reset))
            }),
            _ => restart(&mut cluster, host),
        }
        cluster.run(pause());
    }
    if !cluster.running().contains(&cluster.named) {
        cluster.start(cluster.named);
    }
    let number = cluster.process(cluster.named).number;
    let (_, senders) = recover(&mut cluster, mode, true);
    assert_eq!(senders, [[number], [number]], "the process at the URL is the member");
}
