//! What happens when a connection is idle, breaks, stalls or ends in order.

use raftring::internals::simulation::now;
use raftring::{DropReason, StreamKind};

use super::{APPEND, PROPOSAL, VOTE, connected, delivered, settle, written};
use crate::chance::{ms, tally};
use crate::ledger::ledger;
use crate::node::IDS;
use crate::plan::Plan;
use crate::slow::check_links_come_up;
use crate::wire::Fault;
use crate::world::World;

/// Member 0 has links to member 1, and etcd's streams to member 2.
fn start() -> World {
    let lacks_links = [false, false, true];
    connected(Plan {
        has_third_member: true,
        lacks_links,
        socket_bytes_max: Some(64 << 10),
        ..Plan::default()
    })
}

fn lost() -> usize {
    ledger(|ledger| ledger.dropped(|_, reason| reason == DropReason::StreamLost))
}

#[test]
fn heartbeats_keep_their_interval_and_measure_round_trips() {
    let world = start();
    world.run_for(ms(17_000));
    for to in [1, 2] {
        for kind in StreamKind::ALL {
            assert_eq!(world.stats(0, to, kind).writer.heartbeats, 10);
        }
        let round_trips = world.nodes[0].member.stats(IDS[to]).and_then(|stats| stats.round_trips);
        assert_eq!(round_trips.map(|it| it.count()), Some(20));
    }
}

#[test]
fn a_closed_connection_reports_what_was_in_flight_encoded_or_queued() {
    let world = start();
    written(&world, StreamKind::Message).inject(Fault::Pause(ms(1_000)));
    world.send(0, &[1], PROPOSAL, 5, 100);
    world.send(0, &[1], PROPOSAL, 30, 100_000);
    world.run_for(ms(10));
    written(&world, StreamKind::Message).inject(Fault::Reset);
    settle(&world);
    assert_eq!(lost(), 30, "the kernel has accepted the first five");
    assert!(tally()["reports of unreachable peers"] > 0);
}

#[test]
fn a_stalled_write_and_a_silent_stream_close_after_five_seconds() {
    let world = start();
    world.written(0, 2, StreamKind::Msgapp).expect("it is up").inject(Fault::Pause(ms(60_000)));
    world.send(0, &[2], APPEND, 1, 100_000);
    world.run_for(ms(4_700));
    assert!(lost() == 0 && !tally().contains_key("silences"));
    world.run_for(ms(400));
    assert!(lost() == 1 && tally()["silences"] == 1);
}

#[test]
pub(super) fn connections_survive_a_common_pause_from_which_members_resume_one_after_the_other() {
    let world = start();
    let before = world.connections();
    for (node, pause) in world.nodes.iter().zip([6_000, 6_300, 6_600]) {
        node.paused_until.set(now() + ms(pause));
    }
    world.run_for(ms(12_000));
    assert_eq!(world.connections(), before);
    world.send(0, &[1, 2], APPEND, 1, 10);
    settle(&world);
    assert_eq!(delivered(APPEND), 2);
}

#[test]
pub(super) fn a_link_replaces_the_stream_that_follows_a_failed_hello() {
    let world = World::new(Plan { broken_hello: 1.0, calm_at: ms(100), ..Plan::default() });
    world.run_for(ms(10_000));
    assert!(tally().contains_key("streams") && world.connections().is_some());
}

#[test]
fn a_stop_writes_what_is_encoded_and_ends_each_stream_in_order() {
    let world = start();
    world.send(0, &[1, 2], APPEND, 3, 100_000);
    assert!(!world.stop(0), "etcd's streams confirm nothing");
    world.run_for(ms(50));
    assert_eq!([delivered(APPEND), tally()["orderly ends"]], [6, 4]);
}

#[test]
pub(super) fn a_path_that_carries_streams_carries_a_link_at_the_first_attempt() {
    let world = World::new(Plan { latency: ms(450), has_slow_connects: true, ..Plan::default() });
    // Three round trips, and the dials of a URL that is dead.
    world.run_for(ms(3_500));
    assert!(world.connections().is_some());
    check_links_come_up(&world, ms(100));
}

#[test]
pub(super) fn a_handshake_that_misses_its_deadline_gets_more_time() {
    let world = World::new(Plan { latency: ms(750), has_slow_connects: true, ..Plan::default() });
    check_links_come_up(&world, ms(10_000));
}

#[test]
fn a_frame_that_never_ends_closes_its_link_although_heartbeats_arrive() {
    let world = connected(Plan::default());
    written(&world, StreamKind::Message).with_pipe(|pipe| pipe.lengthens_next = true);
    world.send(0, &[1], VOTE, 1, 10);
    world.run_for(ms(35_000));
    assert_eq!(tally().get("slow frames"), Some(&1));
    assert!(world.connections().is_some());
}
