//! Outdated addresses, and many members at one address.

use raftring::{StreamKind, UnreachableReason};

use crate::chance::ms;
use crate::twins::cluster::{Cluster, HOME, Mode, Process, Seen};
use crate::wire::network;

const OUTDATED: usize = HOME + 1;
const CLOSED: usize = HOME + 2;

/// The member runs and cannot dial its peers. Its name also has an outdated address that accepts connections, and a closed one.
fn with_outdated_address() -> Cluster {
    let mut cluster = Cluster::new(Mode::Engines);
    cluster.run(10);
    cluster.start(HOME);
    network(|network| {
        network.refuses[..HOME].fill(true);
        network.refuses[OUTDATED] = false;
    });
    cluster.name_all(&[OUTDATED, CLOSED, HOME]);
    cluster
}

#[test]
pub(super) fn a_member_is_found_behind_an_address_at_which_a_process_hangs() {
    let mut cluster = with_outdated_address();
    cluster.run(2_500);
    assert_eq!(cluster.senders(), [[1], [1]]);
}

#[test]
pub(super) fn a_member_is_found_behind_an_address_of_another_cluster() {
    let mut cluster = with_outdated_address();
    cluster.others.push((OUTDATED, Process::start_in(9, 2, 0, Mode::Engines)));
    cluster.run(500);
    assert_eq!(cluster.senders(), [[1], [1]]);
}

#[test]
fn a_distant_member_is_found_behind_a_near_address_of_another_member() {
    let mut cluster = with_outdated_address();
    network(|network| {
        network.plan.has_slow_connects = true;
        network.distances[HOME] = ms(150);
    });
    cluster.others.push((OUTDATED, Process::start(9, 0, Mode::Engines)));
    cluster.run(3_000);
    assert_eq!(cluster.senders(), [[1], [1]]);
}

#[test]
pub(super) fn a_new_url_does_not_wait_for_the_dial_of_the_old_one() {
    for is_silent in [false, true] {
        let mut cluster = with_outdated_address();
        network(|network| network.is_silent[OUTDATED] = is_silent);
        cluster.name(OUTDATED);
        cluster.run(6_800);
        cluster.name(HOME);
        cluster.run(100);
        assert_eq!(cluster.senders(), [[1], [1]]);
    }
}

/// Members on one host, which cannot be dialled, dial the first peer.
fn with_crowd(ids: impl Iterator<Item = u64>) -> Cluster {
    let mut cluster = Cluster::new(Mode::Engines);
    for id in ids {
        let member = Process::start(id, 0, Mode::Engines);
        member.add_peer(1, 0);
        cluster.others.push((CLOSED, member));
    }
    cluster
}

#[test]
pub(super) fn members_behind_one_address_get_their_links_at_the_first_attempt() {
    let ids = 10..34;
    let mut cluster = with_crowd(ids.clone());
    network(|network| network.distances[CLOSED] = ms(150));
    ids.for_each(|id| cluster.process(0).add_peer(id, CLOSED));
    cluster.run(700);
    for (_, member) in &cluster.others {
        assert!(StreamKind::ALL.into_iter().all(|kind| member.transport().is_linked(1, kind)));
    }
}

#[test]
pub(super) fn each_unknown_member_behind_one_address_is_told_so() {
    let mut cluster = with_crowd(10..16);
    cluster.run(2_000);
    for (_, member) in &cluster.others {
        assert_eq!(member.take_seen(), [Seen::Unreachable(UnreachableReason::NotAdded)]);
    }
}
