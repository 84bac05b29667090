//! Applications that leave messages: what waits where, for how long, and what is dropped.

use raftring::raftpb::MessageType;
use raftring::{Priority, RejectReason, StreamKind};

use super::{APPEND, HEARTBEAT, PROPOSAL, VOTE, connected, delivered, settle};
use crate::application::set_appetite;
use crate::chance::{ms, tally, us};
use crate::ledger::ledger;
use crate::load::Topic;
use crate::node::IDS;
use crate::plan::Plan;
use crate::world::World;

/// The documented capacity of a waiting list.
const WAITING_MAX: usize = 4_096;

fn start() -> World {
    connected(Plan { socket_bytes_max: Some(256 << 10), ..Plan::default() })
}

fn take_all() {
    set_appetite(|_, _| true);
}

fn rejected(reason: RejectReason) -> usize {
    ledger(|ledger| ledger.rejected(|_, other| other == reason))
}

#[test]
pub(super) fn a_new_message_follows_those_that_wait() {
    let world = start();
    for takes in [false, true] {
        set_appetite(move |_, _| takes);
        world.send(0, &[1], VOTE, 1, 0);
        world.run_for(us(100));
    }
    assert_eq!(ledger(|ledger| ledger.delivered(VOTE)), [0, 1]);
}

#[test]
pub(super) fn appends_wait_at_their_sender_while_heartbeats_arrive() {
    let world = start();
    set_appetite(|_, topic| topic != APPEND);
    assert_eq!(world.send(0, &[1], APPEND, 200, 64 << 10), 200);
    for beats in 1..=20 {
        world.send(0, &[1], HEARTBEAT, 1, 0);
        world.run_for(ms(100));
        assert_eq!(delivered(HEARTBEAT), beats);
    }
    assert!(world.stats(0, 1, StreamKind::Msgapp).queued_messages > 100);
    take_all();
    settle(&world);
    assert_eq!(delivered(APPEND), 200);
}

#[test]
pub(super) fn a_long_pause_drops_the_excess_and_keeps_the_connection() {
    let world = start();
    set_appetite(|_, _| false);
    assert_eq!(world.send(0, &[1], APPEND, WAITING_MAX + 1_000, 1_000), WAITING_MAX + 1_000);
    world.run_for(ms(2_900));
    assert_eq!(rejected(RejectReason::HostFull), 0);
    world.run_for(ms(10_000));
    take_all();
    settle(&world);
    assert_eq!([delivered(APPEND), rejected(RejectReason::HostFull)], [WAITING_MAX, 1_000]);
}

#[test]
fn an_application_that_takes_a_few_appends_of_each_offer_gets_them_all() {
    let world = start();
    let mut offered = 0_usize;
    set_appetite(move |_, _| {
        offered += 1;
        !offered.is_multiple_of(4)
    });
    world.send(0, &[1], APPEND, WAITING_MAX + 1_000, 1_000);
    settle(&world);
    assert_eq!(delivered(APPEND), WAITING_MAX + 1_000);
}

#[test]
pub(super) fn proposals_and_heartbeats_do_not_delay_each_other() {
    let world = start();
    for (left, taken) in [(PROPOSAL, HEARTBEAT), (HEARTBEAT, PROPOSAL)] {
        let before = [left, taken].map(delivered);
        set_appetite(move |_, topic| topic != left);
        world.send(0, &[1], left, WAITING_MAX + 100, 8);
        world.send(0, &[1], taken, 10, 8);
        world.run_for(ms(1));
        assert_eq!(delivered(taken) - before[1], 10);
        take_all();
        settle(&world);
        assert_eq!(delivered(left) - before[0], WAITING_MAX);
    }
    assert_eq!(rejected(RejectReason::HostFull), 200);
}

#[test]
fn a_full_waiting_list_drops_acks_and_keeps_votes() {
    let world = start();
    let ack = Topic::Raft(MessageType::MsgAppResp);
    set_appetite(|_, _| false);
    for (topic, count) in [(ack, 5_000), (VOTE, 500)] {
        assert_eq!(world.send(0, &[1], topic, count, 0), count);
        world.run_for(ms(10));
    }
    take_all();
    settle(&world);
    assert_eq!([delivered(ack), delivered(VOTE)], [WAITING_MAX - 500, 500]);
}

#[test]
pub(super) fn groups_that_take_nothing_cost_the_others_nothing() {
    let world = start();
    let topics = [1, 2, 3].map(|group| Topic::Group(group, MessageType::MsgApp));
    set_appetite(move |_, topic| topic == topics[2]);
    for topic in topics {
        for _ in 0..30 {
            world.send(0, &[1], topic, 100, 8);
            world.run_for(us(100));
        }
    }
    assert_eq!(topics.map(delivered), [0, 0, 3_000]);
    assert!(tally()["offers that were left"] < 10, "a timer offers them again, and no arrival does");
    take_all();
    settle(&world);
    assert_eq!(topics.map(delivered), [WAITING_MAX / 2, WAITING_MAX / 4, 3_000]);
}

/// The member could be added again on another core, whose messages would overtake these.
#[test]
pub(super) fn a_removed_peer_delivers_nothing_more() {
    let world = start();
    set_appetite(|_, _| false);
    world.send(0, &[1], APPEND, 100, 0);
    world.run_for(ms(10));
    world.nodes[1].expect_closes(|_| true);
    take_all();
    // The core reads this vote after the call, and before it learns of the removal.
    world.send(0, &[1], VOTE, 1, 0);
    world.on_core(1, || drop(world.nodes[1].transport().remove_peer(IDS[0])));
    world.run_for(ms(100));
    assert_eq!([delivered(APPEND), delivered(VOTE), rejected(RejectReason::Stopped)], [0, 0, 101]);
}

#[test]
fn an_engine_may_pause_for_longer_than_all_timeouts() {
    let plan = Plan {
        has_engines: true,
        queue_messages_max: Some(16),
        socket_bytes_max: Some(256 << 10),
        ..Plan::default()
    };
    let world = connected(plan);
    let [bulk, urgent] = [Priority::Bulk, Priority::Urgent].map(Topic::Bytes);
    set_appetite(move |_, topic| topic != bulk);
    let accepted = world.send(0, &[1], bulk, 200, 64 << 10);
    assert!(accepted < 200, "the queue is full");
    world.run_for(ms(60_000));
    world.send(0, &[1], urgent, 1, 0);
    world.run_for(us(100));
    assert_eq!(delivered(urgent), 1);
    take_all();
    settle(&world);
    assert_eq!(delivered(bulk), accepted);
}
