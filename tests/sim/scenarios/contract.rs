//! What an engine's links promise at a stop, beside an application that takes nothing, and with huge messages.

use raftring::{Priority, StreamKind};

use super::{connected, delivered, settle, written};
use crate::application::set_appetite;
use crate::chance::{ms, tally, us};
use crate::ledger::{Awaited, ledger};
use crate::load::Topic;
use crate::plan::Plan;
use crate::wire::{Fault, network};
use crate::world::World;

const BULK: Topic = Topic::Bytes(Priority::Bulk);
const URGENT: Topic = Topic::Bytes(Priority::Urgent);

fn engines() -> Plan {
    Plan { has_engines: true, socket_bytes_max: Some(256 << 10), ..Plan::default() }
}

/// Member 1 has left a message of each priority, and takes nothing. Only its own dials succeed.
fn with_untaken_messages() -> World {
    let world = connected(Plan { undialled: Some(1), ..engines() });
    set_appetite(|member, _| member != 1);
    world.send(0, &[1], BULK, 1, 0);
    world.send(0, &[1], URGENT, 1, 0);
    world.run_for(ms(10));
    world
}

#[test]
pub(super) fn a_stop_delivers_the_whole_queue() {
    let world = connected(engines());
    for topic in [BULK, URGENT] {
        assert_eq!(world.send(0, &[1], topic, 16, 1 << 20), 16);
    }
    // The stopping member refuses each request, and that is a send.
    assert!(world.close(0, None, || _ = world.send(1, &[0], Topic::Request(StreamKind::Msgapp), 1, 0)));
    assert_eq!([BULK, URGENT].map(delivered), [16, 16]);
}

#[test]
fn a_stop_says_so_if_a_link_has_just_broken() {
    let world = connected(engines());
    written(&world, StreamKind::Msgapp).inject(Fault::Pause(ms(10)));
    world.send(0, &[1], BULK, 1, 0);
    written(&world, StreamKind::Msgapp).inject(Fault::Reset);
    world.nodes[0].expect_closes(|_| true);
    // The reader sees the reset in this turn, and the peer learns of the stop in the next one.
    world.on_core(0, || drop(world.nodes[0].transport().stop()));
    assert!(!world.stop(0));
}

#[test]
fn a_stop_says_so_if_its_peer_has_not_read_everything() {
    let world = with_untaken_messages();
    world.send(0, &[1], BULK, 16, 1 << 20);
    assert!(!world.stop(0));
}

#[test]
pub(super) fn a_member_that_is_stopping_too_confirms_nothing() {
    let world = connected(engines());
    // Member 0 leaves an urgent message, so member 1 has no credit for the rest and goes on closing.
    set_appetite(|member, _| member != 0);
    world.send(1, &[0], URGENT, 8, 1 << 20);
    world.run_for(ms(10));
    world.nodes[1].expect_closes(|_| true);
    world.nodes[1].transport().stop();
    assert_eq!(world.send(0, &[1], URGENT, 10, 10), 10);
    assert!(!world.stop(0));
    assert_eq!(delivered(URGENT), 0);
}

#[test]
pub(super) fn a_dead_peer_is_noticed_while_its_messages_wait() {
    let world = with_untaken_messages();
    for kind in StreamKind::ALL {
        written(&world, kind).inject(Fault::Swallow);
    }
    // Member 0 stands still from now on.
    world.nodes[0].member.exit();
    world.run_for(ms(5_300));
    for priority in [Priority::Urgent, Priority::Bulk] {
        assert!(
            ledger(|ledger| ledger.awaited.contains(&([1, 0], priority, Awaited::Connected))),
            "{priority:?}"
        );
    }
}

#[test]
pub(super) fn a_broken_link_is_replaced_while_its_messages_wait() {
    let world = with_untaken_messages();
    for kind in StreamKind::ALL {
        written(&world, kind).inject(Fault::Reset);
    }
    world.run_for(ms(2_000));
    assert!(world.connections().is_some());
    world.send(0, &[1], BULK, 1, 0);
    set_appetite(|_, _| true);
    settle(&world);
    assert_eq!([BULK, URGENT].map(delivered), [2, 1]);
}

#[test]
fn a_new_link_that_is_not_read_lasts_although_the_other_has_long_been_down() {
    let world = with_untaken_messages();
    network(|network| network.is_urgent_blocked = true);
    written(&world, StreamKind::Message).inject(Fault::Reset);
    world.run_for(ms(4_000));
    written(&world, StreamKind::Msgapp).inject(Fault::Reset);
    world.run_for(ms(2_000));
    let link = written(&world, StreamKind::Msgapp);
    world.run_for(ms(2_500));
    assert_eq!(written(&world, StreamKind::Msgapp), link);
    assert!(world.connections_of(&[StreamKind::Message]).is_none());
}

#[test]
fn urgent_messages_wait_at_their_sender_for_any_time() {
    let world = with_untaken_messages();
    let connections = world.connections();
    assert_eq!(world.send(0, &[1], URGENT, 100, 100_000), 100);
    world.run_for(ms(60_000));
    assert_eq!(world.stats(0, 1, StreamKind::Message).queued_messages, 58, "the receiver has 4 MiB");
    set_appetite(|_, _| true);
    settle(&world);
    assert_eq!((delivered(URGENT), world.connections()), (101, connections));
}

#[test]
fn two_huge_messages_arrive_one_after_the_other() {
    let world = connected(Plan { has_third_member: true, socket_bytes_max: None, ..engines() });
    // The message that waits for the engine does not keep the memory for large frames.
    set_appetite(|_, topic| topic != BULK);
    for from in [0, 2] {
        world.written(from, 1, StreamKind::Msgapp).expect("it is up").inject(Fault::Pause(ms(10)));
        assert_eq!([65 << 20, 0].map(|bytes| world.send(from, &[1], BULK, 1, bytes)), [1, 1]);
    }
    world.send(0, &[1], URGENT, 1, 0);
    world.run_for(us(100));
    assert_eq!(delivered(URGENT), 1);
    world.run_for(ms(1_000));
    let ends = world.connections().expect("they are up");
    assert!(ends.iter().all(|end| end.with_pipe(|pipe| pipe.unacked < 1 << 20)), "both have arrived");
    set_appetite(|_, _| true);
    settle(&world);
    assert_eq!(delivered(BULK), 4);
}

#[test]
pub(super) fn a_dead_peer_is_noticed_while_its_huge_message_waits_for_that_of_a_slow_one() {
    let world = connected(Plan { has_third_member: true, socket_bytes_max: Some(4 << 20), ..engines() });
    let slow = world.written(2, 1, StreamKind::Msgapp).expect("it is up");
    world.send(2, &[1], BULK, 1, 65 << 20);
    while slow.with_pipe(|pipe| pipe.written) < 16 << 20 {
        world.run_for(us(10));
    }
    slow.inject(Fault::Pause(ms(3_000)));
    world.send(0, &[1], URGENT, 1, 65 << 20);
    world.run_for(ms(10));
    for end in world.nodes[0].open_ends() {
        end.inject(Fault::Swallow);
    }
    world.nodes[0].member.exit();
    // The slow member sends a little more, so that it is not silent.
    world.run_for(ms(2_990) + us(20));
    slow.inject(Fault::Pause(ms(3_000)));
    world.run_for(ms(2_400));
    assert_eq!(delivered(BULK), 0);
    assert!(ledger(|ledger| ledger.awaited.contains(&([1, 0], Priority::Urgent, Awaited::Connected))));
}

#[test]
pub(super) fn a_peer_that_does_not_read_leaves_room_for_another() {
    let world = connected(Plan { has_third_member: true, queued_bytes_max: Some(16 << 20), ..engines() });
    set_appetite(|member, _| member != 1);
    assert!(world.send(0, &[1], BULK, 30, 1 << 20) < 30);
    assert_eq!(world.send(0, &[2], BULK, 7, 1 << 20), 7);
}

#[test]
pub(super) fn the_first_messages_wait_for_the_first_link() {
    let world = World::new(engines());
    assert_eq!([BULK, URGENT].map(|topic| world.send(0, &[1], topic, 3, 10)), [3, 3]);
    settle(&world);
    assert_eq!([BULK, URGENT].map(delivered), [3, 3]);
}

#[test]
fn the_first_messages_are_reported_as_lost_if_no_link_comes() {
    let world = World::new(Plan { refuse: 1.0, calm_at: ms(3_000), ..engines() });
    assert_eq!(world.send(0, &[1], BULK, 3, 10), 3);
    world.run_for(ms(1_100));
    assert!(ledger(|ledger| ledger.awaited.contains(&([0, 1], Priority::Bulk, Awaited::Connected))));
    assert_eq!(world.send(0, &[1], BULK, 1, 10), 0);
}

#[test]
pub(super) fn links_that_die_in_silence_are_replaced_within_a_second() {
    let world = connected(engines());
    let end = written(&world, StreamKind::Msgapp);
    while !end.is_cut() {
        end.inject(Fault::Vanish);
    }
    world.send(0, &[1], BULK, 1, 0);
    world.run_for(ms(1_000));
    world.send(0, &[1], BULK, 1, 0);
    settle(&world);
    assert_eq!([delivered(BULK), tally()["reported gaps"]], [1, 1]);
}

#[test]
pub(super) fn a_link_survives_an_outage() {
    let world = connected(engines());
    written(&world, StreamKind::Msgapp).inject(Fault::Pause(ms(4_000)));
    world.send(0, &[1], BULK, 1, 0);
    world.run_for(ms(4_000));
    settle(&world);
    assert_eq!(delivered(BULK), 1);
}
