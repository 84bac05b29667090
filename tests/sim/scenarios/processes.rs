//! Which process speaks for a member.

use crate::chance::ms;
use crate::twins::cluster::{Cluster, HOME, Mode, Seen, check_order, senders};
use crate::wire::{Fault, network};

const ELSEWHERE: usize = HOME + 1;

#[test]
pub(super) fn a_clone_neither_disturbs_the_member_nor_reaches_raft() {
    let mut cluster = Cluster::connected(Mode::RaftLinks);
    cluster.start(ELSEWHERE);
    cluster.run(2_000);
    for seen in cluster.take_seen() {
        assert_eq!(senders(&seen), [1]);
        assert!(seen.contains(&Seen::Twins) && !seen.contains(&Seen::Closed));
    }
    assert!(cluster.process(ELSEWHERE).take_seen().contains(&Seen::Refused));
}

/// Starts a clone beside the member, and asserts that the peers keep the member.
fn assert_clone_is_refused(cluster: &mut Cluster) {
    cluster.start(ELSEWHERE);
    cluster.run(4_000);
    for seen in cluster.take_seen() {
        assert_eq!(senders(&seen), [1]);
        assert!(seen.contains(&Seen::Twins) && !seen.contains(&Seen::Closed));
    }
}

#[test]
pub(super) fn a_slow_lookup_lets_no_clone_in() {
    let mut cluster = Cluster::connected(Mode::Engines);
    network(|network| network.lookup_time = ms(60));
    cluster.name_all(&[HOME]);
    assert_clone_is_refused(&mut cluster);
}

#[test]
pub(super) fn a_lookup_that_outlasts_the_claim_lets_no_clone_in() {
    let mut cluster = Cluster::connected(Mode::Engines);
    network(|network| network.lookup_time = ms(2_500));
    cluster.name_all(&[HOME]);
    assert_clone_is_refused(&mut cluster);
}

#[test]
fn a_restart_elsewhere_after_a_power_cut_is_admitted_while_no_lookup_ends() {
    let mut cluster = Cluster::connected(Mode::Engines);
    network(|network| network.lookup_time = ms(60_000));
    cluster.name_all(&[HOME]);
    cluster.kill(HOME, true);
    cluster.start(ELSEWHERE);
    cluster.run(9_000);
    cluster.take_seen();
    cluster.run(500);
    assert_eq!(cluster.senders(), [[2], [2]]);
}

#[test]
pub(super) fn a_slow_answer_lets_no_clone_in() {
    let mut cluster = Cluster::connected(Mode::Engines);
    network(|network| network.distances[HOME] = ms(100));
    assert_clone_is_refused(&mut cluster);
}

#[test]
pub(super) fn a_distant_member_is_kept_before_its_first_echo() {
    let mut cluster = Cluster::new(Mode::Engines);
    network(|network| {
        network.plan.has_slow_connects = true;
        network.distances[HOME] = ms(40);
    });
    cluster.start(HOME);
    cluster.run(600);
    assert_clone_is_refused(&mut cluster);
}

#[test]
pub(super) fn the_restarts_of_a_peer_let_no_near_clone_of_a_distant_member_in() {
    let mut cluster = Cluster::connected(Mode::Engines);
    cluster.name_all(&[HOME]);
    assert_clone_is_refused(&mut cluster);
    for restart in 0..50 {
        network(|network| {
            network.plan.has_slow_connects = restart % 2 == 0;
            network.distances[HOME] = ms(1 + 3 * restart);
            network.lookup_time = ms([0, 60, 2_000][restart as usize % 3]);
        });
        cluster.restart_peer(0, 10 + 20 * restart);
        cluster.run(4_000);
        assert_eq!(cluster.senders(), [[1], [1]], "restart {restart}");
    }
}

#[test]
fn a_restart_elsewhere_after_a_power_cut_waits_for_no_lookup() {
    let mut cluster = Cluster::new(Mode::Engines);
    cluster.name_all(&[HOME]);
    cluster.start(HOME);
    cluster.run(4_000);
    cluster.kill(HOME, true);
    network(|network| {
        network.is_silent[HOME] = true;
        network.lookup_time = ms(1_500);
    });
    cluster.start(ELSEWHERE);
    cluster.run(40);
    for seen in cluster.take_seen() {
        assert!(seen.contains(&Seen::Restarted));
    }
}

/// The probe of the second clone waits for that of the first.
#[test]
fn two_clones_that_start_together_disturb_nothing() {
    let mut cluster = Cluster::connected(Mode::RaftStreams);
    network(|network| network.plan.latency = ms(9));
    cluster.start(ELSEWHERE);
    cluster.run(2);
    cluster.start(ELSEWHERE + 1);
    cluster.run(500);
    for seen in cluster.take_seen() {
        assert_eq!(senders(&seen), [1]);
        assert!(seen.contains(&Seen::Twins) && !seen.contains(&Seen::Closed));
    }
}

#[test]
pub(super) fn a_refused_clone_takes_over_only_when_the_peers_get_its_url() {
    let mut cluster = Cluster::connected(Mode::Engines);
    cluster.start(ELSEWHERE);
    cluster.run(500);
    cluster.kill(HOME, false);
    cluster.run(3_000);
    assert_eq!(cluster.senders(), [[1], [1]]);
    cluster.name(ELSEWHERE);
    cluster.run(200);
    assert_eq!(cluster.senders(), [[2], [2]]);
}

#[test]
pub(super) fn the_peers_keep_the_same_of_two_processes_that_they_cannot_dial() {
    let mut cluster = Cluster::new(Mode::Engines);
    cluster.start(ELSEWHERE);
    cluster.start(ELSEWHERE + 1);
    cluster.run(3_000);
    cluster.take_seen();
    cluster.run(3_000);
    let seen = cluster.take_seen();
    assert!(!seen.concat().contains(&Seen::Closed), "the processes displace each other");
    let [one, other] = seen.map(|seen| senders(&seen));
    assert!(one.len() == 1 && one == other, "the peers hear {one:?} and {other:?}");
}

#[test]
pub(super) fn the_late_post_of_a_former_process_displaces_nothing() {
    let mut cluster = Cluster::connected(Mode::RaftLinks);
    cluster.kill(HOME, false);
    cluster.process(0).is_frozen = true;
    cluster.start(ELSEWHERE);
    cluster.run(100);
    cluster.kill(ELSEWHERE, true);
    network(|network| {
        let is_late = |it: &usize| network.connections[*it].members == [ELSEWHERE, 0];
        for connection in Vec::from_iter((0..network.connections.len()).filter(is_late)) {
            network.inject(connection, Fault::Pause(ms(500)));
        }
    });
    cluster.start(ELSEWHERE + 1);
    cluster.process(0).is_frozen = false;
    cluster.run(400);
    cluster.take_seen();
    cluster.run(1_000);
    let [seen, _] = cluster.take_seen();
    assert_eq!(senders(&seen), [3]);
    assert!(!seen.contains(&Seen::Twins) && !seen.contains(&Seen::Closed));
}

#[test]
pub(super) fn restarts_separate_the_messages_that_wait_for_a_blocked_engine() {
    let mut cluster = Cluster::connected(Mode::Engines);
    cluster.process(0).appetite = 0;
    for _ in 0..3 {
        // These fill the engine's queue, so the rest waits at its core.
        for _ in 0..5 {
            (0..1_000).for_each(|_| cluster.process(HOME).send());
            cluster.run(100);
        }
        cluster.kill(HOME, false);
        cluster.start(HOME);
        cluster.run(300);
    }
    cluster.process(0).appetite = 100;
    cluster.run(1_000);
    let [seen, _] = cluster.take_seen();
    check_order(&seen, false);
    assert_eq!(senders(&seen), [1, 2, 3, 4]);
}
